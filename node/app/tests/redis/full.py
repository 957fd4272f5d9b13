"""Repeats of messages, when the cluster has no room for messages, locks or idempotency keys."""

import http.client, itertools, json, os

connection = http.client.HTTPConnection(os.environ["HTTP"].removeprefix("http://"), timeout=60)


def post(path, body, headers={}):
    connection.request("POST", path, json.dumps(body), headers)
    response = connection.getresponse()
    return response.status, json.load(response)


def publish(key=None, **body):
    return post("/queue/publish", {"queue": "q", **body}, {"Idempotency-Key": key} if key else {})


def sqs(action, **body):
    return post("/", {"QueueUrl": "q.fifo", **body}, {"X-Amz-Target": f"AmazonSQS.{action}"})


def requests(name):
    return [
        publish(body="a", dedup_id=name),
        publish(messages=[{"body": "a", "dedup_id": "first"}, {"body": "b", "dedup_id": name + "2"}]),
        *[publish(key=f"{name}-{at}", body="a") for at in range(4)],
        sqs("SendMessage", MessageBody="a", MessageGroupId="g", MessageDeduplicationId=name),
        sqs("SendMessageBatch", Entries=[{"Id": "a", "MessageBody": name, "MessageGroupId": "g"}]),
    ]


def until_refused(request):
    refusal = next(answer for answer in map(request, numbers) if answer[0] != 200)
    assert refusal[0] == 429, refusal


def is_full():
    return {status for status, _ in requests(f"new-{next(numbers)}-")} == {403, 429}


numbers = itertools.count()
sqs("CreateQueue", QueueName="q.fifo", Attributes={"FifoQueue": "true", "ContentBasedDeduplication": "true"})
first = requests("first")
assert {status for status, _ in first} == {200}, first
# One refusal does not prove that the cluster stays full: bodies move to disk in the background, and the leader of one
# partition learns late what the other has applied.
for _ in range(20):
    for count in [100, 1]:
        until_refused(lambda at: publish(messages=[{"body": "", "group": f"{at} {id}"} for id in range(count)]))
    until_refused(lambda at: post("/lock/acquire", {"resource": str(at), "owner": "me", "mode": "shared", "ttl_ms": 3600_000}))
    was_full = is_full()
    repeats = requests("first") + [publish(key=f"other-{next(numbers)}", body="a", dedup_id="first") for _ in range(4)]
    assert repeats == first + first[:1] * 4, repeats
    if was_full and is_full():
        break
else:
    raise AssertionError("the cluster still accepts new messages")
