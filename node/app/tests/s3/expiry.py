"""An upload is aborted after its expiry, and its part is deleted from all members."""

import json
import sys
from urllib.request import urlopen

import boto3
from clients import until

s3 = boto3.client("s3")
upload = s3.create_multipart_upload(Bucket="declared", Key="left")["UploadId"]
s3.upload_part(Bucket="declared", Key="left", UploadId=upload, PartNumber=1, Body=b"part")
until("the upload has expired", lambda: "Uploads" not in s3.list_multipart_uploads(Bucket="declared"))
assert [node["copies"] for node in json.load(urlopen(f"{sys.argv[1]}/nodes"))["nodes"]] == [0, 0, 0]
