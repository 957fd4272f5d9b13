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
    assert next(status for status, _ in map(request, itertools.count()) if status != 200) == 429


sqs("CreateQueue", QueueName="q.fifo", Attributes={"FifoQueue": "true", "ContentBasedDeduplication": "true"})
first = requests("first")
assert {status for status, _ in first} == {200}, first
for count in [100, 1]:
    until_refused(lambda at: publish(messages=[{"body": "", "group": f"{count} {at} {id}"} for id in range(count)]))
until_refused(lambda at: post("/lock/acquire", {"resource": str(at), "owner": "me", "mode": "shared", "ttl_ms": 3600_000}))
assert requests("first") == first
assert [publish(key=f"new-{at}", body="a", dedup_id="first") for at in range(4)] == first[:1] * 4
assert {status for status, _ in requests("second")} == {403, 429}
