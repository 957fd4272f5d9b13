"""Sends the same random requests to us and to moto, another implementation of SQS, and compares the answers.

QUARTET_SQS_SEED and QUARTET_SQS_REQUESTS choose other runs. Left out is what moto does unlike SQS: old receipt handles,
duplicates of deleted messages, and the order of several groups in one answer. No timeout ends during a run.
"""

import logging
import os
import random
import sys
from collections import Counter

import boto3
from botocore.exceptions import ClientError
from moto.server import ThreadedMotoServer

SEED = int(os.environ.get("QUARTET_SQS_SEED", 1))
REQUESTS = int(os.environ["QUARTET_SQS_REQUESTS"])
COMPARED = {
    "Messages", "Body", "MD5OfBody", "MD5OfMessageBody", "MD5OfMessageAttributes", "MessageAttributes", "Attributes", "Tags",
    "Successful", "Failed", "Id", "Code", "SenderFault", "QueueUrl", "QueueUrls",
}
QUEUES = ["a", "a-b", "c_1", "d.fifo", "e.fifo"]
COUNTS = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible", "ApproximateNumberOfMessagesDelayed"]
rng = random.Random(SEED)
members = [boto3.client("sqs", endpoint_url=url) for url in sys.argv[1:]]
# We allow more than one purge in a minute.
os.environ["MOTO_SQS_ENFORCE_STRICT_QUEUE_PURGE_BEHAVIOUR"] = "false"
logging.getLogger("werkzeug").setLevel(logging.ERROR)
moto = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
moto.start()
oracle = boto3.client("sqs", endpoint_url=f"http://127.0.0.1:{moto.get_host_and_port()[1]}")
# The receipt handles, here and there, of the messages in flight.
held, outcomes = {queue: [] for queue in QUEUES}, Counter()


class Both(tuple):
    """A value that differs between us and moto."""


def side(value, index):
    if isinstance(value, Both):
        return value[index]
    if isinstance(value, dict):
        return {name: side(it, index) for name, it in value.items()}
    return [side(it, index) for it in value] if isinstance(value, list) else value


def compared(value, name=None):
    if name in ("MessageAttributes", "Attributes", "Tags"):
        return value
    if name == "QueueUrl":
        return value.split("/")[-1]
    if name == "QueueUrls":
        return sorted(url.split("/")[-1] for url in value)
    if isinstance(value, dict):
        return {name: compared(it, name) for name, it in value.items() if name in COMPARED and it not in ([], {})}
    return [compared(it) for it in value] if isinstance(value, list) else value


def ask(action, **arguments):
    answers = []
    for index, client in enumerate([rng.choice(members), oracle]):
        try:
            answers.append(getattr(client, action)(**side(arguments, index)))
        except ClientError as error:
            answers.append({"Code": error.response["Error"]["Code"]})
    ours, theirs = map(compared, answers)
    assert ours == theirs, f"seed {SEED}: {action} {arguments}\n ours: {ours}\n moto: {theirs}"
    outcomes[action, ours.get("Code", "messages" if "Messages" in ours else "ok")] += 1
    return answers


def text():
    return "".join(rng.choices(["a", "b", " ", "\n", "\t", "<", "&", '"', "\\", "ü", "€", "😀"], k=rng.randint(1, 12)))


def maybe(share, **arguments):
    return arguments if rng.random() < share else {}


def attribute():
    label = rng.choice(["", "", ".label"])
    return rng.choice([
        {"DataType": f"String{label}", "StringValue": text()},
        {"DataType": f"Number{label}", "StringValue": str(rng.randint(-999, 999))},
        {"DataType": f"Binary{label}", "BinaryValue": rng.randbytes(rng.randint(1, 9))},
    ])


def message(queue):
    names = rng.sample(["a", "B", "a.b", "Z_1", "z-2"], rng.randint(1, 4))
    given = {"MessageBody": text(), **maybe(0.5, MessageAttributes={name: attribute() for name in names})}
    if queue.endswith(".fifo"):
        return {**given, "MessageGroupId": rng.choice("xyz" if queue == "d.fifo" else "x"), "MessageDeduplicationId": rng.randbytes(8).hex()}
    return {**given, **maybe(0.1, DelaySeconds=rng.choice([0, 900, 901]))}


def entries(each):
    return [{"Id": f"id-{at}", **entry} for at, entry in enumerate(each)]


def handles(queue, most):
    rng.shuffle(held[queue])
    taken, held[queue] = held[queue][:most], held[queue][most:]
    return taken


def step(queue):
    to, choice = {"QueueUrl": queue}, rng.random()
    if choice < 0.08:
        fifo = {"FifoQueue": "true"} if queue.endswith(".fifo") else {}
        ask("create_queue", QueueName=queue, Attributes={"VisibilityTimeout": rng.choice(["3600", "7200"]), **fifo})
    elif choice < 0.09:
        ask(rng.choice(["delete_queue", "purge_queue"]), **to)
        held[queue] = []
    elif choice < 0.12:
        ask("list_queues", **maybe(0.5, QueueNamePrefix=rng.choice(["a", "a-", "x"])))
        ask("get_queue_url", QueueName=queue)
    elif choice < 0.15:
        ask("tag_queue", **to, Tags={rng.choice("klm"): text()})
        ask("untag_queue", **to, TagKeys=[rng.choice("klm")])
        ask("list_queue_tags", **to)
    elif choice < 0.18:
        ask("set_queue_attributes", **to, Attributes={"MaximumMessageSize": str(rng.randint(1024, 9999))})
    elif choice < 0.28:
        ask("get_queue_attributes", **to, AttributeNames=[*COUNTS, "VisibilityTimeout", "MaximumMessageSize", "DelaySeconds"])
    elif choice < 0.43:
        given = message(queue)
        for _ in range(rng.randint(1, 2)):
            ask("send_message", **to, **given)
    elif choice < 0.50:
        # A request with two mistakes could get either error.
        sizes = [1, 2, 3, 4, 10] + [11] * ("QueueUrl" in ask("get_queue_url", QueueName=queue)[0])
        ask("send_message_batch", **to, Entries=entries(message(queue) for _ in range(rng.choice(sizes))))
    elif choice < 0.75:
        most = 1 if queue == "d.fifo" else rng.randint(1, 10)
        system = ["ApproximateReceiveCount", *(["MessageGroupId", "MessageDeduplicationId"] if queue.endswith(".fifo") else [])]
        answers = ask("receive_message", **to, MaxNumberOfMessages=most, MessageSystemAttributeNames=system, MessageAttributeNames=["All"])
        held[queue] += map(Both, zip(*([it["ReceiptHandle"] for it in answer.get("Messages", [])] for answer in answers)))
    elif held[queue] and choice < 0.82:
        ask("delete_message", **to, ReceiptHandle=rng.choice([*handles(queue, 1), "wrong"]))
    elif held[queue] and choice < 0.90:
        ask("delete_message_batch", **to, Entries=entries({"ReceiptHandle": it} for it in [*handles(queue, 9), "wrong"]))
    elif held[queue] and choice < 0.94:
        ask("change_message_visibility", **to, ReceiptHandle=rng.choice(held[queue]), VisibilityTimeout=1800)
    elif held[queue]:
        changes = ({"ReceiptHandle": it, "VisibilityTimeout": 0} for it in ["wrong", *handles(queue, 9)])
        ask("change_message_visibility_batch", **to, Entries=entries(changes))


while outcomes.total() < REQUESTS:
    step(rng.choice(QUEUES))
print(outcomes)
assert outcomes["receive_message", "messages"] > REQUESTS / 40
