"""Ordinary work of redis-py with its defaults."""

import sys
from concurrent.futures import ThreadPoolExecutor

import redis

clients = [redis.Redis("127.0.0.1", int(port)) for port in sys.argv[1:]]
first, second, third = clients

sessions = {f"session:{number}".encode() for number in range(10)}
pipeline = first.pipeline()
for key in sessions:
    pipeline.hset(key, mapping={"user": key, "visits": 1}).expire(key, 900)
assert pipeline.execute() == [2, True] * len(sessions)
assert set(second.scan_iter("session:*")) == sessions
assert third.hgetall("session:7") == {b"user": b"session:7", b"visits": b"1"}
assert 0 < third.ttl("session:7") <= 900


def count_visits(client):
    for _ in range(5):
        with client.lock("visits", timeout=60):
            client.hset("session:7", "visits", int(client.hget("session:7", "visits")) + 1)


with ThreadPoolExecutor() as threads:
    list(threads.map(count_visits, clients))
assert first.hget("session:7", "visits") == b"16"

with second.pubsub() as subscriber:
    subscriber.subscribe("news")
    assert subscriber.get_message(timeout=60)["type"] == "subscribe"
    first.publish("news", "hello")
    assert subscriber.get_message(timeout=60)["data"] == b"hello"

assert first.delete(*sessions) == len(sessions) and list(third.scan_iter("session:*")) == []
