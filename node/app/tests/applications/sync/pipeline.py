"""redis-py writes 3000 durable keys in one of several ways, while other clients read and write some of them."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import redis

way, *ports = sys.argv[1:]
# By default, redis-py waits 5 s for a reply, and then sends its request again.
settings = {"socket_timeout": None} if way == "long-transaction" else {}
writer, reader, other = (redis.Redis("127.0.0.1", int(port), **settings) for port in ports)

values = {f"session:{way}:{number}": b"1" for number in range(3000)}
first, second, *_, last = values
chunks = [dict(list(values.items())[at:at + 500]) for at in range(0, len(values), 500)]


def write():
    if way == "mset":
        return all(map(writer.mset, chunks))
    pipeline = writer.pipeline(transaction=False) if way == "no-transaction" else writer.pipeline()
    for key, value in values.items():
        pipeline.set(key, value)
    return pipeline.execute() == [True] * len(values)


def read():
    if reader.get(first) and way in ("transaction", "long-transaction"):
        assert reader.get(last), "a part of the transaction is visible"


def timed(work):
    began = time.monotonic()
    return work(), time.monotonic() - began


def longest_wait(work):
    """Repeats the work until all keys are written. Any error ends the script."""
    longest = 0
    while not writing.done():
        longest = max(longest, timed(work)[1])
        time.sleep(0.01)
    return longest


works = {
    "GET": read,
    "EXPIRE": lambda: other.expire(second, 900),
    "MULTI": lambda: other.pipeline().expire(first, 900).expire(last, 900).execute(),
}
with ThreadPoolExecutor(1 + len(works)) as threads:
    writing = threads.submit(timed, write)
    waits = dict(zip(works, threads.map(longest_wait, works.values())))

is_written, seconds = writing.result()
assert is_written and all(reader.mget(chunk) == list(chunk.values()) for chunk in chunks)
print(f"{way}: {seconds:.2f} s; longest waits:", ", ".join(f"{name} {wait:.2f} s" for name, wait in waits.items()))
