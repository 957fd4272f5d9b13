"""Locks that send the same commands as Django's get_or_set, in a flood of such keys. The cache has 1 MiB."""

import pickle, sys

import redis

client = redis.Redis("127.0.0.1", int(sys.argv[1]), socket_timeout=60)
VALUES = [pickle.dumps(True), b"4711", pickle.dumps("worker-1"), pickle.dumps(1767225600.5)]
held = {}
for at in range(400):
    # Long names fill the room sooner.
    name, value = f":1:job:{at:0900}", VALUES[at % len(VALUES)]
    assert client.get(name) is None
    if client.set(name, value, nx=True, ex=3600):
        held[name] = value
    assert client.get(name) == held.get(name)
assert 200 < len(held) < 400, len(held)

for at in range(60):
    client.set(f"page:{at}", "x" * 50_000, ex=3600)
assert client.mget(list(held)) == list(held.values()), "a lock was evicted"
assert client.lock("orders", timeout=60).acquire(blocking=False)
try:
    client.set(name, value, nx=True, get=True)
    sys.exit("nil means success here")
except redis.OutOfMemoryError:
    pass
