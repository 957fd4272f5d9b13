"""Clients for the scripts. Their arguments: the URL of /files, then those of S3. They run in the folder of the cluster."""

import os
import sys
import time

import boto3
import urllib3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

FILES, *MEMBERS = sys.argv[1:]
B, SECRET = "declared", os.environ["AWS_SECRET_ACCESS_KEY"]
http = urllib3.PoolManager(retries=False)


def client(key="app", member=0, secret=SECRET, **config):
    config = Config(retries={"max_attempts": 0}, **config)
    return boto3.client("s3", endpoint_url=MEMBERS[member], aws_access_key_id=key, aws_secret_access_key=secret, config=config)


s3, v4 = client(), client(signature_version="s3v4")


def code(call, **arguments):
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "ok"


def read(key):
    return s3.get_object(Bucket=B, Key=key)["Body"].read()


def signed(method, path, body=b"", payload=None, unsigned={}, **headers):
    """`payload` replaces the SHA-256 of the body. `unsigned` headers are added after signing."""
    request = AWSRequest(method, MEMBERS[0] + path, {name.replace("_", "-"): value for name, value in headers.items()}, body)
    signer = S3SigV4Auth(Credentials("app", SECRET), "s3", "us-east-1")
    if payload:
        signer.payload = lambda _: payload
    signer.add_auth(request)
    return http.request(method, request.url, body=body, headers={**request.headers, **unsigned})


def until(what, holds):
    deadline = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < deadline, f"timed out until {what}"
        time.sleep(0.1)
