"""Takes locks through all members until its input ends. Answers each line after more locks were taken and refused."""

import itertools, os, random, sys, threading, time, traceback

import redis
from redis.backoff import NoBackoff
from redis.exceptions import LockNotOwnedError, RedisError
from redis.retry import Retry

# Without retries, so that each INCR is sent once.
members = [redis.Redis("127.0.0.1", int(port), retry=Retry(NoBackoff(), 0)) for port in sys.argv[1:]]
LONG = 3600
ended, holder = threading.Event(), threading.Lock()
counts = {"taken": 0, "refused": 0, "unknown": 0}
sums = []


def fail(error):
    traceback.print_exception(error.exc_value)
    os._exit(1)


def retried(request):
    deadline = time.monotonic() + 60
    while True:
        try:
            return request(random.choice(members))
        except RedisError:
            assert time.monotonic() < deadline, "no member answers"
            time.sleep(0.01)


def release(member, token):
    try:
        member.lock("busy").do_release(token)
    except LockNotOwnedError:
        pass


def work(name):
    for attempt in itertools.count():
        if ended.is_set():
            return
        member, token = random.choice(members), f"{name}-{attempt}".encode()
        try:
            if not member.lock("busy", timeout=LONG).acquire(blocking=False, token=token):
                # An attempt that failed may have taken it.
                if (owner := member.get("busy")) and owner.startswith(name.encode()):
                    release(member, owner)
                time.sleep(0.002)
                continue
        except RedisError:
            time.sleep(0.01)
            continue
        assert holder.acquire(blocking=False), "two holders"
        assert retried(lambda member: member.get("busy")) == token, "the lock was lost"
        counts["taken"] += 1
        holder.release()
        retried(lambda member: release(member, token))


def contend():
    while not ended.wait(0.005):
        assert not retried(lambda member: member.lock("kept", timeout=LONG).acquire(blocking=False)), "two holders"
        counts["refused"] += 1


def count():
    while not ended.wait(0.005):
        try:
            sums.append(random.choice(members).incr("sum"))
        except RedisError:
            counts["unknown"] += 1


threading.excepthook = fail
kept = members[0].lock("kept", timeout=LONG)
assert kept.acquire(blocking=False) and members[1].set("sum", 0, nx=True)
threads = [threading.Thread(target=work, args=[name], daemon=True) for name in "abc"]
threads += [threading.Thread(target=target, daemon=True) for target in (contend, count)]
for thread in threads:
    thread.start()
for _ in sys.stdin:
    before, deadline = dict(counts), time.monotonic() + 60
    wanted = random.randint(5, 25)
    while counts["taken"] < before["taken"] + wanted or counts["refused"] < before["refused"] + 3:
        assert time.monotonic() < deadline, f"no progress: {before} {counts}"
        time.sleep(0.01)
    assert retried(lambda _: kept.reacquire())
    print("progress", flush=True)
ended.set()
for thread in threads:
    thread.join()
assert sums and sums == sorted(set(sums)), "an increment was lost"
assert sums[-1] <= len(sums) + counts["unknown"], "an increment was applied twice"
kept.release()
assert members[2].lock("kept").acquire(blocking=False)
print(counts, len(sums), "increments", file=sys.stderr)
