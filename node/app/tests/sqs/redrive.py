"""Turns messages into dead letters until there is a file `enough`. Each must arrive once in its dead-letter queue."""

import json
import os
import time
from collections import Counter
from pathlib import Path

import boto3
from botocore.config import Config

sqs = boto3.client("sqs", endpoint_url=os.environ["AWS_ENDPOINT_URL"], config=Config(retries={"max_attempts": 8}))
# With eight queues in four partitions, most are not in the partition of their dead-letter queue.
sources, targets = [], []
for ending, more in [("", {}), (".fifo", {"FifoQueue": "true", "ContentBasedDeduplication": "true"})]:
    targets.append(sqs.create_queue(QueueName=f"dead{ending}", Attributes=more)["QueueUrl"])
    arn = sqs.get_queue_attributes(QueueUrl=targets[-1], AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
    more = {**more, "RedrivePolicy": json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": 1})}
    sources += [sqs.create_queue(QueueName=f"source-{number}{ending}", Attributes=more)["QueueUrl"] for number in range(4)]


def fail(url):
    sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10, VisibilityTimeout=0)


def count(url):
    numbers = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
    return int(numbers["ApproximateNumberOfMessages"]) + int(numbers["ApproximateNumberOfMessagesNotVisible"])


sent = {}
with open("redrive", "a", buffering=1) as progress:
    while not Path("enough").exists():
        number = len(sent)
        url = sources[number % len(sources)]
        attributes = {"number": {"DataType": "Number", "StringValue": str(number)}}
        answer = sqs.send_message(QueueUrl=url, MessageBody=str(number), MessageGroupId=url[-13:], MessageAttributes=attributes)
        sent[answer["MessageId"]] = (str(number), answer["MD5OfMessageAttributes"], url.split("/")[-1])
        fail(url)
        progress.write(f"{number}\n")

arrived, deadline = [], time.monotonic() + 60
while missing := sent.keys() - {message["MessageId"] for message in arrived}:
    assert time.monotonic() < deadline, f"lost: {[sent[id] for id in missing]}"
    for url in sources:
        if count(url):
            fail(url)
    for url in targets:
        while messages := sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10, VisibilityTimeout=600, AttributeNames=["All"],
                                              MessageAttributeNames=["All"]).get("Messages"):
            arrived += messages
            entries = [{"Id": str(at), "ReceiptHandle": it["ReceiptHandle"]} for at, it in enumerate(messages)]
            sqs.delete_message_batch(QueueUrl=url, Entries=entries)

assert max(Counter(message["MessageId"] for message in arrived).values()) == 1, "a message was moved twice"
bodies = {}
for message in arrived:
    # A send that was repeated may have stored another copy, whose ID is not known.
    if message["MessageId"] in sent:
        source = message["Attributes"]["DeadLetterQueueSourceArn"].split(":")[-1]
        assert (message["Body"], message["MD5OfMessageAttributes"], source) == sent[message["MessageId"]], message
        bodies.setdefault(source, []).append(int(message["Body"]))
assert all(numbers == sorted(numbers) for source, numbers in bodies.items() if source.endswith(".fifo")), bodies
print(f"{len(sent)} dead letters")
