"""Slow clients, and the limits of a member. The pauses are the speed of the clients."""

import hashlib
import os
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

from clients import B, code, http, read, s3, until, v4

READERS = 256 if os.environ["LONG"] else 16
where, hurry = {"Bucket": B, "Key": "video"}, threading.Event()


def send(method, operation, **headers):
    url = urlsplit(v4.generate_presigned_url(operation, where))
    connection = HTTPConnection(url.netloc)
    connection.sock = socket.socket()
    # As on a real network. On loopback, a slow reader would acknowledge nothing for long.
    connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
    connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
    connection.sock.connect((url.hostname, url.port))
    connection.request(method, f"{url.path}?{url.query}", headers=headers)
    return connection.getresponse()


def watch(answer):
    md5 = hashlib.md5()
    while piece := answer.read(1 << 20 if hurry.wait(0.2) else 4096):
        md5.update(piece)
    return answer.status, md5.digest()


def blocks():
    return set(Path().glob("*/blocks/??/*"))


parts = [os.urandom(5 << 20), os.urandom(300_000)]
upload = {**where, "UploadId": s3.create_multipart_upload(**where)["UploadId"]}
listed = [{"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=part)["ETag"]} for number, part in enumerate(parts, 1)]
s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": listed})
old = {block.name for block in blocks()}
assert len(old) == 2, old
with ThreadPoolExecutor(READERS) as pool:
    try:
        readers = [pool.submit(watch, send("GET", "get_object")) for _ in range(READERS)]
        assert code(s3.get_object, **where) == "SlowDown"
        # When the later blocks are gone, the members have also decided about the old ones.
        for content in [b"later"] * 12 + [b""]:
            s3.put_object(**where, Body=content)
            assert read("video") == content
        until("the blocks without readers are deleted", lambda: {block.name for block in blocks()} <= old)
    finally:
        hurry.set()
    assert {reader.result() for reader in readers} == {(200, hashlib.md5(b"".join(parts)).digest())}
until("the old blocks are deleted", lambda: not blocks())

full = send("PUT", "put_object", **{"content-length": str(1 << 50), "expect": "100-continue"})
assert (full.status, b"<Code>StorageFull<" in full.read()) == (507, True)

if os.environ["LONG"]:

    def trickle(key):
        body = (time.sleep(1) or b"a" * (6 << 10) for _ in range(100))
        url = v4.generate_presigned_url("put_object", {"Bucket": B, "Key": key})
        return http.request("PUT", url, body=body, headers={"content-length": str(600 << 10)}).status, len(read(key))

    # Several, so that some go to other members.
    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(trickle, "abcdefgh")) == {(200, 600 << 10)}
