"""Copies the folder `in` to a new bucket, and from there to another folder."""

import sys
from pathlib import Path

import boto3

bucket, out = boto3.resource("s3").Bucket(sys.argv[1].removeprefix("s3://")), Path(sys.argv[2])
bucket.create()
for path in filter(Path.is_file, Path("in").rglob("*")):
    bucket.upload_file(str(path), str(path.relative_to("in")))
for listed in bucket.objects.all():
    (out / listed.key).parent.mkdir(parents=True, exist_ok=True)
    bucket.download_file(listed.key, str(out / listed.key))
