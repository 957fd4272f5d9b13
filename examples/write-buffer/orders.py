"""Usage: orders.py accept ID=ITEM... | orders.py store"""

import json, os, sys, time

import boto3, psycopg
from botocore.exceptions import BotoCoreError, ClientError

sqs = boto3.client("sqs", endpoint_url=os.environ["QUEUE_ENDPOINT"])
queue = sqs.create_queue(QueueName="orders")["QueueUrl"]


def accept(id, item):
    """Needs no database. When it returns, the order is on the disks of a majority of members."""
    sqs.send_message(QueueUrl=queue, MessageBody=json.dumps({"id": int(id), "item": item}))


def store():
    # Connects first, so that no message is taken while the database is down.
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as database:
        while True:
            received = sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10, WaitTimeSeconds=5, VisibilityTimeout=10)
            for message in received.get("Messages", []):
                try:
                    # A message can arrive twice. The primary key stores its order once.
                    insert = "INSERT INTO orders (id, item) VALUES (%(id)s, %(item)s) ON CONFLICT (id) DO NOTHING"
                    database.execute(insert, json.loads(message["Body"]))
                    sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])
                except psycopg.DataError as error:
                    print("an invalid order stays in the queue:", error, file=sys.stderr)


match sys.argv[1:]:
    case ["accept", *orders]:
        for order in orders:
            accept(*order.split("=", 1))
    case ["store"]:
        while True:
            try:
                store()
            except (psycopg.Error, BotoCoreError, ClientError) as error:
                print("trying again:", error, file=sys.stderr)
                time.sleep(1)
    case _:
        sys.exit(__doc__)
