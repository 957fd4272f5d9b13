"""redis-py and Django, with a cache of 8 MiB."""

import json, os, socket, sys, time, urllib.request
from concurrent.futures import ThreadPoolExecutor
from unittest import TestCase

import redis
from django.conf import settings
from django.core.cache import cache

PORTS = [int(port) for port in sys.argv[1:]]
members = a, b, c = [redis.Redis("127.0.0.1", port) for port in PORTS]
refused = TestCase().assertRaisesRegex


def http(path, body=None, key=None):
    headers = {"Idempotency-Key": key} if key else {}
    request = urllib.request.Request(os.environ["HTTP"] + path, body and json.dumps(body).encode(), headers)
    return json.load(urllib.request.urlopen(request))


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


# HTTP sees database 0, durable keys too.
assert a.set("käse", "gouda", nx=True) and http("/cache/get?key=k%C3%A4se")["value"] == "gouda"
first = http("/cache/put", {"key": "käse", "value": "brie", "ttl_ms": 1000000}, "once")
assert b.get("käse") == b"brie" and 0 < c.ttl("käse") <= 1000 and b.append("käse", "!") == 5
assert http("/cache/put", {"key": "käse", "value": "brie", "ttl_ms": 1000000}, "once") == first
assert a.get("käse") == b"brie!" and redis.Redis("127.0.0.1", PORTS[0], db=1).get("käse") is None
assert http("/cache/delete", {"key": "käse"})["deleted"] and c.get("käse") is None

# Locks, and keys that expire.
with a.lock("lock", timeout=600) as lock:
    assert lock.extend(600) and 600 < b.ttl("lock") <= 1200 and not b.lock("lock").acquire(blocking=False)
sent = time.monotonic()
assert a.lock("lock", timeout=0.3).acquire(blocking=False) and a.set("short", 1, px=300)
assert b.lock("lock", sleep=0.005).acquire(blocking_timeout=60)
assert time.monotonic() - sent >= 0.3, "the lock expired early"
until(lambda: c.get("short") is None)

# Commands, transactions and scripts are atomic for their key, whichever member gets them.
add = a.register_script("local n = redis.call('get', KEYS[1]) + 1 redis.call('set', KEYS[1], n) return n")
for key, is_durable in [("sum", False), ("durable sum", True)]:
    a.set(key, 0, nx=is_durable)

    def count(number):
        member = members[number % 3]
        if number % 4 == 0:
            return add([key], client=member)
        if number % 4 == 1:
            return member.pipeline().incrby(key, 1000).decrby(key, 999).execute()[1]
        if number % 4 == 2:
            return member.pipeline().incrby(key, 1000).incr("other").decrby(key, 999).execute()[2]
        return member.incr(key)

    with ThreadPoolExecutor(9) as pool:
        assert sorted(pool.map(count, range(120))) == list(range(1, 121))
        assert [value for value in pool.map(lambda member: member.getdel(key), members * 3) if value] == [b"120"]

# Sliding windows admit exactly their limit: one as a script with the server's time, and one as a transaction.
WINDOW = """local time = redis.call('time') local now = time[1] * 1e6 + time[2]
redis.call('zremrangebyscore', KEYS[1], 0, now - 3600e6)
return redis.call('zcard', KEYS[1]) < 10 and redis.call('zadd', KEYS[1], now, ARGV[1]) or 0"""


def enter(at):
    pipeline = members[at % 3].pipeline().zremrangebyscore("log", 0, time.time() - 3600).zadd("log", {at: time.time()})
    return members[at % 3].eval(WINDOW, 1, "window", at), pipeline.expire("log", 3600).zcard("log").execute()[3] <= 10


assert a.zadd("window", {"old": 1}) and a.zadd("log", {"old": 1})
with ThreadPoolExecutor(9) as pool:
    assert list(map(sum, zip(*pool.map(enter, range(30))))) == [10, 10]
assert abs(a.zpopmax("window")[0][1] / 1e6 - time.time()) < 3600
assert a.sadd("set", *range(9)) and {a.spop("set"), *b.spop("set", 3)} ^ c.smembers("set") == {b"%d" % at for at in range(9)}

# A pipeline whose replies are read only after all of it was sent.
name, value = "p" * 1000, os.urandom(1000)
a.set(name, value)
pipeline = b.pipeline(transaction=False)
for _ in range(12000):
    pipeline.get(name)
assert pipeline.execute() == [value] * 12000

# Large values with NX are evictable once they have filled the room, and a durable key is not.
large = b"x" * 300_000
assert a.set("kept", "v", nx=True, ex=600) and a.set("evicted", "v")
for number in range(80):
    assert a.set(f"filler {number}", large, nx=True)
assert "evicted".encode() not in set(a.scan_iter()) and b"kept" in set(a.scan_iter())
assert c.get("kept") == b"v" and 0 < b.ttl("kept") <= 600 and not b.set("kept", "other", nx=True)
assert b.flushdb() and [member.mget("kept", "evicted", "filler 79") for member in members] == [[None] * 3] * 3

# A command whose reply needs a share of the memory takes effect once.
for member in members:
    assert member.set("large", large) and member.pipeline().append("large", "!").get("large").execute()[1] == large + b"!"
    assert member.eval("return ARGV[1]", 0, large) == large and member.getdel("large") == large + b"!"

# Large hashes, and large replies among the small ones of a pipeline.
fields = {b"%d" % number: b"v" * 100 for number in range(3000)}
assert a.hset("hash", mapping=fields) == 3000 and a.set("large", large) and a.rename("hash", "renamed")
for member in members:
    pipeline = member.pipeline(transaction=False).set("n", 1).get("large").incr("n").hget("renamed", 7).hgetall("renamed")
    assert pipeline.get("n").delete("n").get("n").execute() == [True, large, 2, fields[b"7"], fields, b"2", 1, None]
assert a.hrandfield("renamed") in fields and len(a.hrandfield("renamed", -5)) == 5
with refused(urllib.error.HTTPError, "400"):
    http("/cache/get?key=renamed")

# Limits.
patient = redis.Redis("127.0.0.1", PORTS[0], socket_timeout=60)
SLOW = "redis.call('set', KEYS[1], 1) local text = ('x'):rep(2^16) while true do text:upper() end"
for message, request in [
    ("at most 1048576 bytes", lambda: a.set("k", b"x" * (2**20 + 1))),
    ("at most 1048576 bytes", lambda: a.set("k", b"x" * 2**20) and a.append("k", "x")),
    ("at most 1048576 bytes", lambda: a.setrange("k", 2**40, "x")),
    ("half of cache.maxBytes", lambda: a.hset("h", mapping=dict.fromkeys("abcdefghijklmn", large))),
    ("at most 1048576 bytes", lambda: a.publish("c", b"x" * (2**20 + 1))),
    ("at most 8 MiB", lambda: a.mget(["k"] * 9)),
    ("at most 1024 bytes", lambda: a.get("k" * 1025)),
    ("UNSUPPORTED a script may have at most one key", lambda: a.eval("return 1", 2, "a", "b")),
    ("at most 16 MiB", lambda: a.eval("return ('x'):rep(2^25)", 1, "k")),
    ("steps and 2 s", lambda: patient.eval(SLOW, 1, "slow")),
    ("unknown command 'XADD'", lambda: a.xadd("k", {"a": 1})),
    ("partitions: 1", lambda: a.eval("return 1", 2, "a", "b")),
    ("partitions: 1", lambda: a.eval("return redis.call('lpush', KEYS[1], 1)", 1, "list")),
    ("partitions: 1", lambda: a.lpush("list", 1)),
    ("partitions: 1", lambda: a.brpop("list")),
    ("partitions: 1", lambda: a.pipeline().watch("k")),
    ("partitions: 1", lambda: a.bitfield("k").get("u8", 0).execute()),
]:
    with refused(redis.ResponseError, message):
        request()
assert a.get("slow") is None
with socket.create_connection(("127.0.0.1", PORTS[0]), timeout=60) as raw:
    raw.sendall(2 * b"".join(redis.Connection().pack_command("EVAL", SLOW, 1, "slow")))
    replies = raw.makefile("rb")
    assert replies.read1().count(b"steps and 2 s") == 1, "a reply has waited for the rest of its pipeline"
    assert b"steps and 2 s" in replies.readline()
for request in [b"*1\r\n$9000000\r\n", b"*70000\r\n", b"*1\r\n:1\r\n", b"POST / HTTP/1.1\r\n\r\nPING\r\n"]:
    with socket.create_connection(("127.0.0.1", PORTS[0]), timeout=60) as raw:
        raw.sendall(request)
        [reply] = raw.makefile("rb").readlines()
        assert reply.startswith(b"-ERR Protocol error"), reply
assert a.info()["role"] == "master" and a.command()["mset"]["step_count"] == 2
assert redis.Redis("127.0.0.1", PORTS[0], protocol=3).command()["get"]["arity"] == 2

backend = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": f"redis://127.0.0.1:{PORTS[1]}/2"}
settings.configure(CACHES={"default": backend})
cache.set("a", {"x": [1]})
assert cache.get("a") == {"x": [1]} and not cache.add("a", 2) and cache.add("n", 1) and cache.incr("n", 4) == 5
assert cache.decr("n") == 4 and cache.get_or_set("made", lambda: "value") == "value"
assert cache.set_many({"b": 1, "c": b"\xff"}) == [] and cache.get_many(["b", "c", "d"]) == {"b": 1, "c": b"\xff"}
assert cache.touch("a", 100) and cache.touch("a", None) and not cache.touch("d") and cache.has_key("a")
cache.delete_many(["b", "c"])
assert cache.delete("a") and not cache.delete("b") and cache.clear() and cache.get("n") is None
assert a.exists("k") == 1, "another database was cleared"
