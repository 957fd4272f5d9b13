"""Sends the same random requests to us and to moto, another implementation of S3, and compares the answers.

QUARTET_S3_SEED and QUARTET_S3_REQUESTS choose other runs.
"""

import os
import random
import sys
from collections import Counter

import boto3
from botocore.exceptions import ClientError
from moto import mock_aws

SEED, REQUESTS = int(os.environ.get("QUARTET_S3_SEED", 1)), int(os.environ.get("QUARTET_S3_REQUESTS", 700))
COMPARED = {
    "Body", "ETag", "ContentLength", "ContentRange", "ContentType", "CacheControl", "ContentDisposition", "Metadata", "Contents",
    "Key", "Size", "CommonPrefixes", "Prefix", "Deleted", "CopyObjectResult", "Parts", "PartNumber", "Uploads",
}
rng = random.Random(SEED)
members = [boto3.client("s3", endpoint_url=url) for url in sys.argv[2:]]
del os.environ["AWS_ENDPOINT_URL"]
mock_aws().start()
oracle = boto3.client("s3", region_name="us-east-1")
# The ID of each upload here and there, with its key.
uploads, keys, etags, outcomes = [], ["a"], ['"0"'], Counter()


def text(most):
    return "".join(rng.choices(["a", "a", "b", "/", "/", "-", " ", "+", "%41", "ü", "&", "?", "😀"], k=rng.randint(0, most)))


def key():
    if rng.random() < 0.3:
        keys.append(rng.choice("ab") + text(4))
    return rng.choice(keys[-25:])


def maybe(share, **arguments):
    return arguments if rng.random() < share else {}


def body():
    return rng.randbytes(rng.choice([0, 1, 100, 100, 20_000, 65_536, 65_537, 262_144, 600_000]))


def described():
    return {
        **maybe(0.5, ContentType=rng.choice(["text/plain; charset=utf-8", "image/png"])),
        **maybe(0.2, CacheControl="max-age=5", ContentDisposition='attachment; filename="a b"'),
        **maybe(0.5, Metadata={rng.choice(["one", "two-2"]): rng.choice(["x", "a b, c=d", "1:2"])}),
    }


def brief(value):
    if hasattr(value, "read"):
        return value.read()
    if isinstance(value, list):
        return [brief(item) for item in value]
    if isinstance(value, dict):
        return {name: item if name == "Metadata" else brief(item) for name, item in value.items() if name in COMPARED}
    return value


def ask(client, operation, arguments):
    """A listing is read to its end."""
    try:
        if operation.startswith("list_objects"):
            pages = [brief(page) for page in client.get_paginator(operation).paginate(**arguments)]
            limit = arguments["PaginationConfig"]["PageSize"]
            assert client is oracle or all(len(it.get("Contents", []) + it.get("CommonPrefixes", [])) <= limit for it in pages)
            return {name: [item for page in pages for item in page.get(name, [])] for name in ("Contents", "CommonPrefixes")}
        return brief(getattr(client, operation)(**arguments))
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]


def compare(operation, upload=None, **arguments):
    arguments["Bucket"] = "generated"
    ids = [{"UploadId": id, "Key": upload[2]} for id in upload[:2]] if upload else [{}, {}]
    ours = ask(rng.choice(members), operation, {**arguments, **ids[0]})
    if operation.startswith("list_objects"):
        # One page of version 2 is the reference for all pages of both versions. moto does not encode the prefixes of version 1.
        renamed = {name.replace("Marker", "StartAfter"): value for name, value in arguments.items()}
        theirs = ask(oracle, "list_objects_v2", {**renamed, "PaginationConfig": {"PageSize": 1000}})
    else:
        theirs = ask(oracle, operation, {**arguments, **ids[1]})
    if operation in ("put_object", "upload_part", "delete_objects", "complete_multipart_upload", "list_parts") and isinstance(theirs, dict):
        # Headers that only one of them adds.
        ours, theirs = ({name: it for name, it in answer.items() if name not in ("Size", "Key")} if isinstance(answer, dict) else answer for answer in (ours, theirs))
    assert ours == theirs, f"seed {SEED}: {operation} {str(arguments)[:500]}\nwe:   {str(ours)[:1500]}\nmoto: {str(theirs)[:1500]}"
    outcomes[operation, ours if isinstance(ours, int) else 200] += 1
    if isinstance(ours, dict) and "ETag" in ours:
        etags.append(ours["ETag"])
    return ours


def put():
    condition = rng.choice([{}, {}, {}, {"IfNoneMatch": "*"}, {"IfMatch": rng.choice(etags[-3:])}])
    compare("put_object", Key=key(), Body=body(), **described(), **condition)


def get():
    first, name = rng.choice([0, 1, 99, 100, 262_143, 262_144]), key()
    ranges = [f"bytes={first}-", f"bytes={first}-{first + rng.choice([0, 1, 300_000])}", f"bytes=-{first + 1}"]
    conditions = [{name: rng.choice(etags[-3:])} for name in ("IfMatch", "IfNoneMatch")]
    size = compare("head_object", Key=name)
    # moto sends a range of an empty object, which S3 refuses.
    asked = {"Range": rng.choice(ranges)} if isinstance(size, dict) and size["ContentLength"] else {}
    compare("get_object", Key=name, **rng.choice([{}, asked, asked, *conditions]))


def copy():
    source, target = key(), key()
    if source != target:
        compare("copy_object", Key=target, CopySource={"Bucket": "generated", "Key": source}, **maybe(0.5, MetadataDirective="REPLACE", **described()))


def delete():
    if rng.random() < 0.7:
        compare("delete_object", Key=key())
    else:
        compare("delete_objects", Delete={"Objects": [{"Key": name} for name in sorted({key(), key()})]})


def listing():
    operation, start = rng.choice([("list_objects", "Marker"), ("list_objects_v2", "StartAfter")])
    # moto does not apply a start to common prefixes as S3 does.
    asked = rng.choice([{}, {start: key()}, {"Delimiter": "/"}, {"Delimiter": rng.choice(["a", "-", "ü", "a/"])}])
    compare(operation, Prefix=key()[: rng.randint(0, 3)], PaginationConfig={"PageSize": rng.choice([1, 2, 7, 1000])}, **asked)


def multipart():
    if len(uploads) < 2:
        where = {"Bucket": "generated", "Key": key(), **described()}
        uploads.append([*(it.create_multipart_upload(**where)["UploadId"] for it in (members[0], oracle)), where["Key"]])
    upload, step = rng.choice(uploads), rng.random()
    if step < 0.7:
        compare("upload_part", upload, PartNumber=rng.choice([1, 2, 9]), Body=rng.randbytes(5 << 20) if step < 0.15 else body())
        return
    parts = [{"PartNumber": it["PartNumber"], "ETag": it["ETag"]} for it in compare("list_parts", upload).get("Parts", []) if rng.random() < 0.7]
    # moto forgets an upload whose completion fails, so that is its last request.
    if step > 0.95 or not parts:
        compare("abort_multipart_upload", upload)
    else:
        compare("complete_multipart_upload", upload, MultipartUpload={"Parts": parts})
        keys.append(upload[2])
    uploads.remove(upload)


for it in members[0], oracle:
    it.create_bucket(Bucket="generated")
while sum(outcomes.values()) < REQUESTS:
    rng.choice([put, put, put, get, get, get, copy, delete, listing, listing, multipart, multipart])()
for listed in compare("list_objects_v2", PaginationConfig={"PageSize": 1000})["Contents"]:
    compare("get_object", Key=listed["Key"])
print(sorted(outcomes.items()))
