"""Random keys of each line of the rule for durable keys, in a room of 512 KiB."""

import json, os, pickle, random, re, sys, time, urllib.request
from unittest import TestCase

import redis

members = a, b, c = [redis.Redis("127.0.0.1", int(port), socket_timeout=60) for port in sys.argv[1:]]
rng = random.Random(1)
READ_FIRST = "if not redis.call('get', KEYS[1]) then redis.call('set', KEYS[1], ARGV[1]) end"
CONDITIONAL = [
    lambda key, value: a.set(key, value, nx=True),
    lambda key, value: (b.get(key), b.set(key, value, nx=True, ex=3600), b.get(key)),
    lambda key, value: c.msetnx({key: value}),
    lambda key, value: a.eval(READ_FIRST, 1, key, value),
]
PLAIN = [
    lambda key, value: a.set(key, value),
    lambda key, value: b.mset({key: value}),
    lambda key, value: c.append(key, value),
    lambda key, value: (a.set("old", value), a.rename("old", key)),
    lambda key, value: b.eval("redis.call('set', KEYS[1], ARGV[1])", 1, key, value),
]
VALUES = [b"7", b"owner", pickle.dumps("x" * 300), b"x" * 2000, b"x" * 20_000]


def cases(prefixes, ways):
    return {f"{rng.choice(prefixes)}{rng.getrandbits(64):x}": (way, value) for way in ways for value in VALUES}


def write(keys):
    for key, (way, value) in keys.items():
        way(key, value)


def write_with_ttl(keys):
    for key, (way, value) in keys.items():
        way(key, value)
        assert a.expire(key, 3600)


def metrics():
    return "".join(urllib.request.urlopen(url + "/metrics").read().decode() for url in os.environ["MEMBERS"].split())


def durable_bytes():
    return max(map(int, re.findall(r"^cache_durable_bytes (\d+)", metrics(), re.M)))


def warnings():
    return set(re.findall(r'cache_durable_full{pattern="(.*)"} 1', metrics()))


conditional, plain = cases(["", ":1:page:", "lock:", "ä "], CONDITIONAL), cases(["", "page:"], PLAIN)
earlier, sessions = cases(["session:"], PLAIN[:1]), cases(["session:"], PLAIN)
limits, payments = cases(["app:limit:"], CONDITIONAL), {f"payment#{at}": b"r" * 2000 for at in range(10)}
kept = {key: value for key, (_, value) in (conditional | earlier).items()} | payments

if os.environ["STEP"] == "undeclared":
    write(conditional)
    write_with_ttl(earlier)
    assert not warnings()
    with TestCase().assertRaises(redis.OutOfMemoryError):
        for at in range(1000):
            a.set(f"app:limit:{at:0900}", "x" * 900, nx=True)
    assert warnings() == {"app:limit:*"}
    # In the full room, a durable key grows and is renamed, or the write fails.
    for key, result in payments.items():
        assert a.set("new#1", "in progress", nx=True) and b.set("new#1", result) and c.rename("new#1", key)
    TestCase().assertRaises(redis.OutOfMemoryError, a.set, "payment#0", b"x" * 500_000)
    for at in range(20):
        a.eval(READ_FIRST, 1, f"app:limit:counter:{at}", 1)
elif os.environ["STEP"] == "declared":
    # The declarations apply to the existing keys too.
    deadline = time.monotonic() + 60
    while durable_bytes() != sum(2 * len(key.encode()) + len(value) + 256 for key, value in kept.items()):
        assert time.monotonic() < deadline, durable_bytes()
        time.sleep(0.05)
    assert not warnings() and a.keys("app:limit:*")
    assert all(b.set(f"app:limit:new:{at:0900}", "x" * 900, nx=True) for at in range(500))
    write(limits)
    write_with_ttl(sessions | plain)
    assert a.incr("app:limit:kept") and b.sadd("session:set", "a") and c.zadd("ranks", {"a": 1}, nx=True)
    assert redis.Redis("127.0.0.1", int(sys.argv[1]), db=3).set(b"session:\xff", 1)
    urllib.request.urlopen(os.environ["HTTP"] + "/cache/put", json.dumps({"key": "session:http", "value": "1"}).encode())
else:
    kept |= {key: value for key, (_, value) in sessions.items()} | {"app:limit:kept": b"1", "session:http": b"1"}
    assert {key.decode() for key in a.keys()} == {*kept, "session:set", "ranks"}
    assert b.mget(list(kept)) == list(kept.values()) and c.smembers("session:set") == {b"a"}
    assert redis.Redis("127.0.0.1", int(sys.argv[1]), db=3).get(b"session:\xff") == b"1"
