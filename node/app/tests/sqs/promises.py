"""Checks docs/synccluster/sqs.md against a cluster that requires TLS and has tokens. The argument is the file of its CA."""

import datetime
import json
import os
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import boto3
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

os.environ["AWS_CA_BUNDLE"] = sys.argv[1]
ENDPOINT, SECRET = os.environ["AWS_ENDPOINT_URL"], os.environ["AWS_SECRET_ACCESS_KEY"]
FIFO = {"FifoQueue": "true"}
sqs = boto3.client("sqs", endpoint_url=ENDPOINT)


def fails(code, action, **arguments):
    try:
        action(**arguments)
    except ClientError as error:
        assert error.response["Error"]["Code"].split(".")[-1] == code, (code, error)
        return error
    raise AssertionError(f"no {code}: {str(arguments)[:200]}")


def create(name, **attributes):
    return {"QueueUrl": sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]}


def receive(queue, **more):
    more = {"MaxNumberOfMessages": 10, "MessageSystemAttributeNames": ["All"], **more}
    return sqs.receive_message(**queue, **more).get("Messages", [])


def bodies(messages):
    return [message["Body"] for message in messages]


def release(queue, message):
    sqs.change_message_visibility(**queue, ReceiptHandle=message["ReceiptHandle"], VisibilityTimeout=0)


def http(path, body=None, headers=None):
    request = urllib.request.Request(ENDPOINT + path, body, headers or {"Authorization": f"Bearer {SECRET}"})
    try:
        return json.load(urllib.request.urlopen(request, context=ssl.create_default_context(cafile=sys.argv[1])))
    except urllib.error.HTTPError as error:
        return json.load(error)


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def the_cli_works_with_the_endpoint_alone():
    def aws(*words):
        # For SQS, version 1 ignores AWS_ENDPOINT_URL.
        return json.loads(subprocess.check_output([sys.executable, "-m", "awscli", "--endpoint-url", ENDPOINT, "sqs", *words]) or "{}")
    url = aws("create-queue", "--queue-name", "cli")["QueueUrl"]
    assert url == f"{ENDPOINT}/000000000000/cli"
    aws("send-message", "--queue-url", url, "--message-body", "grüß dich")
    assert bodies(aws("receive-message", "--queue-url", url)["Messages"]) == ["grüß dich"]


def only_signed_requests_are_accepted():
    queue = create("guarded")
    def client(key, secret, endpoint=ENDPOINT):
        return boto3.client("sqs", aws_access_key_id=key, aws_secret_access_key=secret, endpoint_url=endpoint)
    fails("InvalidClientTokenId", client("other", SECRET).list_queues)
    fails("SignatureDoesNotMatch", client("app", "reads").list_queues)
    fails("InvalidSecurity", client("app", SECRET, ENDPOINT.replace("https", "http")).list_queues)
    reader = client("reader", "reads")
    assert reader.get_queue_url(QueueName="guarded")["QueueUrl"] == queue["QueueUrl"]
    body = json.dumps(queue).encode()

    def signed(action, key=("app", SECRET), service="sqs", path="/", **headers):
        request = AWSRequest("POST", ENDPOINT + path, {**({"X-Amz-Target": f"AmazonSQS.{action}"} if action else {}), **headers}, body)
        SigV4Auth(Credentials(*key), service, "any-region").add_auth(request)
        return dict(request.headers)

    def code(headers, body=body, path="/"):
        return http(path, body, headers).get("__type", "ok").split("#")[-1]
    for action in sqs.meta.service_model.operation_names:
        is_read = action.startswith(("Get", "List")) and "MoveTask" not in action
        assert (code(signed(action, ("reader", "reads"))) != "AccessDenied") == is_read, action
    purge, good = {"X-Amz-Target": "AmazonSQS.PurgeQueue"}, signed("ListQueueTags", Spaced="a   b")
    assert code(good) == "ok"
    assert code(signed("ListQueueTags", path="/000000000000/guarded"), path="/000000000000/guarded") == "ok"
    assert code(good, body + b" ") == code({**good, **purge}) == code(signed("PurgeQueue", service="s3")) == "SignatureDoesNotMatch"
    assert code({**signed(None), **purge}) == "IncompleteSignature"
    assert code(purge) == code({**purge, "Authorization": f"Bearer {SECRET}"}) == "MissingAuthenticationToken"
    with mock.patch("botocore.auth.get_current_datetime", lambda: datetime.datetime.now(datetime.UTC) - datetime.timedelta(minutes=16)):
        assert code(signed("PurgeQueue")) == "RequestExpired"
    # The header does not open the other routes.
    for path, content in [("/status", None), ("/queue/publish", b'{"queue": "guarded", "body": "x"}')]:
        assert http(path, content, purge)["error"]["code"] == "no_such_path"


def queues_exist_while_empty_and_keep_their_settings():
    urls = [create(f"page-{number}", DelaySeconds="5")["QueueUrl"] for number in range(5)]
    pages = sqs.get_paginator("list_queues").paginate(QueueNamePrefix="page-", PaginationConfig={"PageSize": 2})
    assert [page["QueueUrls"] for page in pages] == [urls[:2], urls[2:4], urls[4:]]
    assert create("page-0") == create("page-0", DelaySeconds="5", VisibilityTimeout="30") == {"QueueUrl": urls[0]}
    assert isinstance(fails("QueueAlreadyExists", create, name="page-0", DelaySeconds="6"), sqs.exceptions.QueueNameExists)
    sqs.delete_queue(QueueUrl=urls[0])
    assert isinstance(fails("NonExistentQueue", sqs.send_message, QueueUrl=urls[0], MessageBody="x"), sqs.exceptions.QueueDoesNotExist)
    for name in ["", "a b", "a.dlq", "a.fifo", "a" * 81]:
        fails("InvalidParameterValue", create, name=name)
    for wrong in [{"VisibilityTimeout": "43201"}, {"DelaySeconds": "-1"}, {"KmsMasterKeyId": "key"}, {"Policy": "{}"}]:
        fails("InvalidAttributeValue", create, name="wrong", **wrong)
    fails("InvalidAttributeName", create, name="wrong", ContentBasedDeduplication="true")
    fails("UnsupportedOperation", sqs.start_message_move_task, SourceArn="arn")
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda key: sqs.tag_queue(QueueUrl=urls[1], Tags={key: "x"}), "abcdef"))
    assert sorted(sqs.list_queue_tags(QueueUrl=urls[1])["Tags"]) == list("abcdef")


def messages_are_checked_one_by_one():
    queue, text = create("checked"), {"DataType": "String", "StringValue": "x"}
    largest = "ü" * (1 << 19)
    sqs.send_message(**queue, MessageBody=largest)
    assert bodies(receive(queue)) == [largest]
    fails("InvalidParameterValue", sqs.send_message, **queue, MessageBody=largest, MessageAttributes={"a": text})
    fails("BatchRequestTooLong", sqs.send_message_batch, **queue, Entries=[{"Id": id, "MessageBody": "x" * 600_000} for id in "ab"])
    fails("BatchEntryIdsNotDistinct", sqs.send_message_batch, **queue, Entries=[{"Id": "a", "MessageBody": "x"}] * 2)
    fails("EmptyBatchRequest", sqs.send_message_batch, **queue, Entries=[])
    wrong = [{"AWS.a": text}, {"a..b": text}, {"a": {**text, "DataType": "Number"}}, {str(it): text for it in range(11)}]
    good = {"MessageAttributes": {"a.b": text, "c": text}, "MessageSystemAttributes": {"AWSTraceHeader": text}}
    entries = [{"MessageBody": "\0"}, {"MessageBody": "good", **good}, *({"MessageBody": "x", "MessageAttributes": it} for it in wrong)]
    answer = sqs.send_message_batch(**queue, Entries=[{"Id": str(at), **entry} for at, entry in enumerate(entries)])
    assert [it["Code"] for it in answer["Failed"]] == ["InvalidMessageContents"] + ["InvalidParameterValue"] * 4
    [message] = receive(queue, MessageAttributeNames=["a.*"])
    assert [(it["Id"], it["MessageId"]) for it in answer["Successful"]] == [("1", message["MessageId"])]
    assert (list(message["MessageAttributes"]), message["Attributes"]["AWSTraceHeader"]) == (["a.b"], "x")
    fails("ReceiptHandleIsInvalid", sqs.delete_message, **create("other"), ReceiptHandle=message["ReceiptHandle"])


def a_long_poll_gets_a_message_and_http_sees_the_same_queue():
    queue = create("both", ReceiveMessageWaitTimeSeconds="20", VisibilityTimeout="1")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(receive, queue)
        until(lambda: http("/queue?queue=both")["waiting"] == 1)
        http("/queue/publish", b'{"queue": "both", "body": "from HTTP"}')
        [first] = waiting.result()
    [second] = receive(queue, VisibilityTimeout=600)
    assert (second["Body"], second["MessageId"], second["Attributes"]["ApproximateReceiveCount"]) == ("from HTTP", first["MessageId"], "2")
    fails("MessageNotInflight", release, queue=queue, message=first)
    sqs.delete_message(**queue, ReceiptHandle=first["ReceiptHandle"])
    assert http("/queue?queue=both")["in_flight"] == 1
    sqs.send_message(**queue, MessageBody="from SQS", MessageAttributes={"a": {"DataType": "Binary", "BinaryValue": b"\xff"}})
    assert http("/queue/consume", b'{"queue": "both"}')["messages"][0]["body"] == "from SQS"


def fifo_queues_keep_order_and_drop_duplicates():
    queue = create("ordered.fifo", **FIFO, ContentBasedDeduplication="true")
    ids = [sqs.send_message(**queue, MessageBody=body, MessageGroupId=body[0])["MessageId"] for body in ["a1", "b1", "a2", "a1", "a3"]]
    assert ids[0] == ids[3] and len(set(ids)) == 4
    taken = receive(queue, MaxNumberOfMessages=2)
    assert (bodies(taken), bodies(receive(queue))) == (["a1", "a2"], ["b1"])
    sqs.delete_message(**queue, ReceiptHandle=taken[0]["ReceiptHandle"])
    sqs.send_message(**queue, MessageBody="a1", MessageGroupId="a")
    release(queue, taken[1])
    assert bodies(receive(queue)) == ["a2", "a3"]
    fails("MissingParameter", sqs.send_message, **queue, MessageBody="x")
    queue = create("scoped.fifo", **FIFO, DeduplicationScope="messageGroup")
    fails("InvalidParameterValue", sqs.send_message, **queue, MessageBody="x", MessageGroupId="a")
    for group in "aba":
        sqs.send_message(**queue, MessageBody=group, MessageGroupId=group, MessageDeduplicationId="same")
    assert bodies(receive(queue)) == ["a", "b"]


def only_a_redrive_policy_makes_dead_letters():
    queue, policy = create("failing"), json.dumps({"deadLetterTargetArn": "arn:aws:sqs:eu-west-1:000000000000:failed", "maxReceiveCount": "21"})
    sent = sqs.send_message(**queue, MessageBody="x")
    # More often than the cluster's maxDeliveries.
    assert all(bodies(receive(queue, VisibilityTimeout=0)) == ["x"] for _ in range(20))
    fails("InvalidParameterValue", sqs.set_queue_attributes, **queue, Attributes={"RedrivePolicy": policy})
    dead = create("failed")
    sqs.set_queue_attributes(**queue, Attributes={"RedrivePolicy": policy})
    assert sqs.list_dead_letter_source_queues(**dead)["queueUrls"] == [queue["QueueUrl"]]
    # It waits while its target is missing.
    sqs.delete_queue(**dead)
    [last] = receive(queue)
    release(queue, last)
    assert receive(queue) == [] and http("/queue?queue=failing")["dead_lettered"] == 1
    [letter] = receive(create("failed"), WaitTimeSeconds=20)
    assert (letter["MessageId"], letter["Attributes"]["SentTimestamp"]) == (sent["MessageId"], last["Attributes"]["SentTimestamp"])
    until(lambda: http("/queue?queue=failing")["dead_lettered"] == 0)


the_cli_works_with_the_endpoint_alone()
only_signed_requests_are_accepted()
queues_exist_while_empty_and_keep_their_settings()
messages_are_checked_one_by_one()
a_long_poll_gets_a_message_and_http_sees_the_same_queue()
fifo_queues_keep_order_and_drop_duplicates()
only_a_redrive_policy_makes_dead_letters()
