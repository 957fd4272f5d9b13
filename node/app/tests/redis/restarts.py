"""Values, counters and subscribers while members restart. Each line of input names the keys that may be lost by now."""

import itertools, os, random, sys, threading, time, traceback

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

members = [redis.Redis("127.0.0.1", int(port), socket_timeout=60, retry=Retry(NoBackoff(), 0)) for port in sys.argv[1:]]
VALUES = {str(at): b"%01000d" % at for at in range(int(os.environ["KEYS"]))}
stopped, published, received = threading.Event(), [0], [0] * len(members)


def fail(error):
    traceback.print_exception(error.exc_value)
    os._exit(1)


def until(request):
    deadline = time.monotonic() + 60
    while True:
        try:
            if result := request(random.choice(members)):
                return result
        except redis.RedisError:
            pass
        assert time.monotonic() < deadline
        time.sleep(0.01)


def in_pipelines(command):
    def send(member, keys):
        pipeline = member.pipeline(transaction=False)
        for key in keys:
            command(pipeline, key)
        return pipeline.execute()

    keys = list(VALUES)
    return [reply for at in range(0, len(keys), 500) for reply in until(lambda member: send(member, keys[at : at + 500]))]


def count():
    sums, attempts = [0] * 12, [0] * 12
    while not stopped.wait(0.005):
        at = random.randrange(len(sums))
        try:
            assert int(random.choice(members).hget(f"sum {at}", "n") or 0) >= sums[at], "a stale read or a lost value"
            attempts[at] += 1
            now = random.choice(members).hincrby(f"sum {at}", "n")
            assert sums[at] < now <= attempts[at], (sums[at], now, attempts[at])
            sums[at] = now
        except redis.RedisError:
            pass


def publish():
    """Each message names the last one that was acknowledged."""
    for number in itertools.count(1):
        time.sleep(0.02)
        try:
            random.choice(members).publish("numbers", f"{number} {published[-1]}")
            published.append(number)
        except redis.RedisError:
            pass


def subscribe(at):
    while True:
        connection, seen = redis.Connection("127.0.0.1", int(sys.argv[1 + at]), protocol=2, socket_timeout=60), set()
        try:
            connection.send_command("SUBSCRIBE", "numbers")
            connection.read_response()
            # At most one of the later acknowledgments is for a message that was sent before this.
            first = len(published) + 1
            while True:
                number, before = map(int, connection.read_response()[2].split())
                assert number not in seen and (before in seen or before not in published[first:]), "a missed or repeated message"
                seen.add(number)
                received[at] = number
        except redis.RedisError:
            connection.disconnect()
            time.sleep(0.05)


threading.excepthook = fail
in_pipelines(lambda pipeline, key: pipeline.set(key, VALUES[key], ex=3600))
counter = threading.Thread(target=count, daemon=True)
counter.start()
for target, *arguments in [(publish,), *((subscribe, at) for at in range(len(members)))]:
    threading.Thread(target=target, args=arguments, daemon=True).start()
for line in sys.stdin:
    if line == "stop\n":
        stopped.set()
        counter.join()
    else:
        may_be_lost, latest = set(line.split()), published[-1]
        found = zip(VALUES, in_pipelines(lambda pipeline, key: pipeline.get(key)), strict=True)
        wrong = [key for key, value in found if value != VALUES[key] and (value or key not in may_be_lost)]
        assert not wrong, f"{len(wrong)} of {len(VALUES)} values are lost or wrong"
        assert "0" in may_be_lost or 0 < until(lambda member: member.ttl("0")) <= 3600
        until(lambda _: min(received) > latest)
    print("progress", flush=True)
os._exit(0)
