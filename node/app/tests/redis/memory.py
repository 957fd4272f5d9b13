"""Large requests and answers of all protocols from many clients at once, while locks are taken."""

import http.client, json, os, socket, sys, threading, time
from concurrent.futures import ThreadPoolExecutor

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

CLIENTS = 60 if os.environ["STEP"] == "mget" else 150
HTTP = ("127.0.0.1", int(os.environ["HTTP"].rsplit(":", 1)[1]))
members = [redis.Redis("127.0.0.1", int(port), socket_timeout=120, max_connections=1000, retry=Retry(NoBackoff(), 0)) for port in sys.argv[1:]]
VALUES = {f"k{at}": bytes([97 + at]) * 250_000 for at in range(20)}
BODY, first, ended = "m" * 250_000, members[0], threading.Event()


def ask(path, body=None, headers={}):
    """Repeats a request that was refused for lack of memory."""
    deadline = time.monotonic() + 240
    while True:
        connection = http.client.HTTPConnection(*HTTP, timeout=120)
        connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
        response = connection.getresponse()
        answer = json.load(response)
        if response.status == 200:
            return answer
        assert "too many large requests" in str(answer) and "/lock" not in path and time.monotonic() < deadline, answer


def sqs(action, **body):
    return ask("/", body, {"X-Amz-Target": f"AmazonSQS.{action}"})


def take_locks():
    count, slowest = 0, 0
    while not ended.wait(0.05):
        began = time.monotonic()
        with first.lock("lock", timeout=600, blocking_timeout=0) as lock:
            assert lock.owned()
        ask("/lock/acquire", {"resource": "lock", "owner": "me", "mode": "exclusive"})
        count, slowest = count + 1, max(slowest, time.monotonic() - began)
    print(f"{count} rounds of locks, the slowest in {slowest:.1f} s")
    return count


def are_values(found):
    """A change of leader on a busy machine drops values."""
    return any(found) and all(value in (None, right) for value, right in zip(found, VALUES.values(), strict=True))


def mget(_):
    return are_values(first.mget(list(VALUES)))


def mixed(at):
    member, kind = members[at % 3], at // 3 % 6
    if kind == 0:
        return member.mset(VALUES)
    if kind == 1:
        return member.eval("local v = ('x'):rep(250000) return {v, v, v, v}", 1, f"s{at}") == [b"x" * 250_000] * 4
    if kind == 2:
        return ask("/cache/put", {"key": f"h{at}", "value": BODY}) and ask(f"/cache/get?key=h{at}")["value"] == BODY
    pipeline = member.pipeline(transaction=kind == 3)
    for name, value in VALUES.items():
        pipeline.set(name, value, get=True) if kind == 5 else pipeline.get(name)
    # A transaction that lacks memory begins again, and must write only once.
    *found, count = pipeline.incr(f"n{at}").execute()
    return are_values(found) and count == 1


def send(at):
    entries = [{"Id": str(id), "MessageBody": BODY} for id in range(4)]
    return len(sqs("SendMessageBatch", QueueUrl=f"q{at % 3}", Entries=entries)["Successful"]) == 4


def receive(at):
    messages = sqs("ReceiveMessage", QueueUrl=f"q{at % 3}", MaxNumberOfMessages=10, VisibilityTimeout=3600, WaitTimeSeconds=1).get("Messages", [])
    assert all(message["Body"] == BODY for message in messages)
    return [message["MessageId"] for message in messages]


def together(work):
    began, gate = time.monotonic(), threading.Barrier(CLIENTS)
    with ThreadPoolExecutor(CLIENTS) as pool:
        results = list(pool.map(lambda at: (gate.wait(), work(at))[1], range(CLIENTS)))
    print(f"{work.__name__}: {time.monotonic() - began:.1f} s", flush=True)
    return results


def stalled(address, request):
    connection = socket.create_connection(address)
    connection.sendall(request)
    return connection


def load():
    address, request = ("127.0.0.1", int(sys.argv[1])), f"MGET {' '.join(VALUES)}\r\n".encode()
    assert first.mset(VALUES) and all(together(mget))
    if os.environ["STEP"] == "mget":
        return
    assert all(together(mixed))
    for queue in range(3):
        sqs("CreateQueue", QueueName=f"q{queue}")
    assert all(together(send))
    # Clients that stop reading or sending, and want more than the whole budget.
    stuck = [stalled(HTTP, b"GET /queue/peek?queue=q0 HTTP/1.1\r\nHost: a\r\n\r\n") for _ in range(2)]
    stuck += [stalled(HTTP, b"POST /cache/put HTTP/1.1\r\nHost: a\r\nContent-Length: 4000000\r\n\r\n{")]
    stuck += [stalled(address, sent) for sent in [request] * 4 + [b"*2\r\n$4\r\nECHO\r\n$8000000\r\nx"]]
    assert first.mset(VALUES) and mget(0)
    ids = sum(together(receive), [])
    assert len(ids) == len(set(ids)) == 4 * CLIENTS
    stuck += [stalled(address, request) for _ in range(CLIENTS)]
    assert all(first.set(f"small {at}", b"x" * 50_000) and first.strlen(f"small {at}") for at in range(200))


with ThreadPoolExecutor(1) as background:
    locks = background.submit(take_locks)
    try:
        load()
    finally:
        ended.set()
    assert locks.result() > 0
