"""Copies that take longer than their client waits in silence."""

import hashlib
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from clients import B, client, code, read, s3, signed, until

content = os.urandom(4_000_000)
etag = f'"{hashlib.md5(content).hexdigest()}"'
until("the bucket exists", lambda: code(s3.put_object, Bucket=B, Key="source", Body=content) == "ok")
upload = s3.create_multipart_upload(Bucket=B, Key="parts")["UploadId"]
s3.put_object(Bucket=B, Key="small", Body=b"small")
assert "Content-Length" in signed("PUT", f"/{B}/quick", x_amz_copy_source=f"{B}/small").headers

Path("wants-slow").touch()
until("the members are slow", Path("is-slow").exists)
assert signed("PUT", f"/{B}/copy", x_amz_copy_source=f"{B}/missing").status == 404

impatient, source = client(read_timeout=10), {"Bucket": B, "CopySource": f"{B}/source"}
with ThreadPoolExecutor(4) as pool:
    whole = pool.submit(impatient.copy_object, Key="copy", **source)
    part = pool.submit(impatient.upload_part_copy, Key="parts", UploadId=upload, PartNumber=1, **source)
    # Both pass the first check of their condition. One fails at its end.
    rival = lambda _: signed("PUT", f"/{B}/once", x_amz_copy_source=f"{B}/source", if_none_match="*")
    rivals = list(pool.map(rival, range(2)))

assert whole.result()["CopyObjectResult"]["ETag"] == part.result()["CopyPartResult"]["ETag"] == etag
assert all(answer.status == 200 and b"?> " in answer.data for answer in rivals)
assert sorted(b"<Error><Code>PreconditionFailed<" in answer.data for answer in rivals) == [False, True]
assert read("copy") == read("once") == content
