"""The order of eviction, in a cache of 2 MiB with one partition, whose home uses all of it."""

import functools, os, random, sys

import redis

*members, real = [redis.Redis("127.0.0.1", int(port), socket_timeout=60) for port in [*sys.argv[1:], os.environ["REDIS"]]]
VALUE = b"x" * 10_000

# Keys that are only read through copies stay, while unread pages fill the cache twice.
for reader in members:
    sessions = {f"session:{at}": "ada" for at in range(100)}
    assert all(reader.set(key, value, ex=3600) for key, value in sessions.items())
    for at in range(45):
        assert all(reader.mget(list(sessions))) and reader.set(f"page:{at}", VALUE * 10, ex=3600)
    assert len(reader.keys("session:*")) == 100 and len(reader.keys("page:*")) < 25
    reader.flushall()

# Zipf's distribution over ten times as many keys as fit.
CAPACITY = 2**21 // (len(VALUE) + 132)
keys = range(1, 10 * CAPACITY)
reads = random.Random(1).choices(keys, [1 / key for key in keys], k=int(os.environ["READS"]))


def hit_rate(clients):
    misses = 0
    for at, key in enumerate(reads):
        client = clients[at % len(clients)]
        if client.get(key) is None:
            misses += client.set(key, VALUE, ex=3600)
    return 1 - misses / len(reads)


assert all(real.set(key, VALUE, ex=3600) for key in range(CAPACITY))
real.config_set("maxmemory", real.info()["used_memory"], "maxmemory-policy", "allkeys-lru")
real.flushall()
exact = functools.lru_cache(CAPACITY)(str)
list(map(exact, reads))
rates = {"Quartet": hit_rate(members), "Redis": hit_rate([real]), "exact LRU": exact.cache_info().hits / len(reads)}
print("hit rates:", rates, "keys:", members[0].dbsize(), real.dbsize())
assert rates["Quartet"] > max(rates.values()) - 0.02, rates
