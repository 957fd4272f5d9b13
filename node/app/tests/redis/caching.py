"""Caching with SET NX beside locks, in one partition. STEP=fill has a cache of 4 MiB, and the later steps 1 MiB."""

import base64, os, pickle, sys, uuid
from concurrent.futures import ThreadPoolExecutor

import redis
from django.conf import settings
from django.core.cache import cache

a, b, c = [redis.Redis("127.0.0.1", int(port), socket_timeout=60) for port in sys.argv[1:]]
settings.configure(CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": f"redis://127.0.0.1:{sys.argv[1]}"}})
TOKEN = uuid.uuid5(uuid.NAMESPACE_OID, "token")
# In the manner of redis-py, redlock, redsync, ShedLock, Django's add, and of locks without a library.
LOCKS = {
    "orders": (TOKEN.hex.encode(), {}),
    "locks:account": (TOKEN.hex.encode(), {"px": 3600_000}),
    "billing": (base64.b64encode(TOKEN.bytes), {"ex": 3600}),
    "job-lock:default:report": (b"ADDED:2026-01-02T03:04:05.678Z@host", {"px": 3600_000}),
    ":1:import": (pickle.dumps(True), {"ex": 3600}),
    ":1:page:refresh-lock": (pickle.dumps("true"), {}),
    "cron": (b"1", {}),
    "owner": (b"o" * 1024, {"ex": 3600}),
}
ROUNDS = ["start", "large", "small", "full"]


def take_locks(suffix):
    for name, (value, options) in LOCKS.items():
        name += ":" + suffix
        assert b.get(name) is None and b.set(name, value, nx=True, **options) and b.get(name) == value, name
    with c.lock("short", timeout=60, blocking_timeout=60) as lock:
        assert lock.extend(60)


def each(count, work):
    with ThreadPoolExecutor(8) as pool:
        return list(pool.map(work, range(count)))


def fill(prefix, count, value):
    assert all(each(count, lambda at: cache.get_or_set(f"{prefix}:{at}", value, 3600) == value))
    assert cache.get_or_set(f"{prefix}:last", value) == value == cache.get(f"{prefix}:last"), "it is not cached"
    assert len(list(a.scan_iter(f":1:{prefix}:*"))) < count, "nothing was evicted"


def add(at):
    try:
        return cache.add(f"seen:{at}", "x" * 500, [None, 3600][at % 2])
    except redis.OutOfMemoryError:
        return False


if os.environ["STEP"] == "fill":
    assert all(cache.add(f"old:{at}", "x" * 5000, None) for at in range(120))
elif os.environ["STEP"] == "flood":
    take_locks("start")
    fill("report", int(os.environ["REPORTS"]), "x" * 50_000)
    assert all(each(300, lambda at: cache.add(f"row:{at}", "x" * 2000, 3600)))
    take_locks("large")
    fill("page", 1300, "x" * 800)
    take_locks("small")
    # Each of these could be a lock.
    added = sum(each(800, add))
    assert 400 < added < 800, added
    take_locks("full")
    assert a.set("added", added, nx=True)
    assert all(each(400, lambda at: cache.get_or_set(f"count:{at}", at, None) == at))
    fill("report", 40, "x" * 50_000)
else:
    for name, (value, _) in LOCKS.items():
        assert a.mget([f"{name}:{suffix}" for suffix in ROUNDS]) == [value] * len(ROUNDS), name
    assert len(list(a.scan_iter(":1:seen:*"))) == int(a.get("added"))
