"""What docs/s3.md promises beyond the generated requests. Arguments: the URL of /files, then those of S3."""

import base64
import hashlib
import io
import json
import os
import sys
import unittest
import zlib
from concurrent.futures import ThreadPoolExecutor

import boto3
import urllib3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from botocore.session import get_session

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


def crc32(content):
    return base64.b64encode(zlib.crc32(content).to_bytes(4, "big")).decode()


def signed(method, path, body=b"", payload=None, unsigned={}, **headers):
    """`payload` replaces the SHA-256 of the body. `unsigned` headers are added after signing."""
    request = AWSRequest(method, MEMBERS[0] + path, {name.replace("_", "-"): value for name, value in headers.items()}, body)
    signer = S3SigV4Auth(Credentials("app", SECRET), "s3", "us-east-1")
    if payload:
        signer.payload = lambda _: payload
    signer.add_auth(request)
    return http.request(method, request.url, body=body, headers={**request.headers, **unsigned})


class Promises(unittest.TestCase):
    def test_requests_need_a_signature_that_covers_them(self):
        s3.put_object(Bucket=B, Key="private", Body=b"private")
        for method, path in [("GET", "/"), ("GET", f"/{B}"), ("GET", f"/{B}/private"), ("PUT", f"/{B}/new"), ("DELETE", f"/{B}/private")]:
            self.assertEqual(http.request(method, MEMBERS[0] + path).status, 403)
        self.assertEqual(code(client(secret="wrong").list_buckets), "SignatureDoesNotMatch")
        self.assertEqual(code(client("unknown").list_buckets), "InvalidAccessKeyId")
        copy = {"x-amz-copy-source": f"{B}/private"}
        self.assertEqual(signed("PUT", f"/{B}/presigned", unsigned=copy).status, 403)
        for presigner in s3, v4:
            url = presigner.generate_presigned_url("put_object", {"Bucket": B, "Key": "presigned"})
            self.assertEqual(http.request("PUT", url, headers=copy).status, 403)
            self.assertEqual(http.request("PUT", url + "&tagging&tagging").status, 400)
            self.assertEqual(http.request("GET", url).status, 403)
            self.assertEqual(http.request("PUT", url, body=b"mine").status, 200)
            where = {"Bucket": B, "Key": "presigned", "ResponseContentType": "a/b"}
            answer = http.request("GET", presigner.generate_presigned_url("get_object", where))
            self.assertEqual((answer.data, answer.headers["content-type"]), (b"mine", "a/b"))
            self.assertEqual(http.request("GET", presigner.generate_presigned_url("get_object", where, ExpiresIn=-9)).status, 403)

    def test_keys_are_limited_to_reading_and_to_their_buckets(self):
        reader, limited = client("reader"), client("limited")
        s3.create_bucket(Bucket="other")
        s3.put_object(Bucket="other", Key="a", Body=b"a")
        upload = s3.create_multipart_upload(Bucket="other", Key="a")["UploadId"]
        of_upload = {"Key": "a", "UploadId": upload}
        writes = {
            "put_object": {"Key": "a"}, "delete_object": {"Key": "a"}, "create_multipart_upload": {"Key": "a"},
            "copy_object": {"Key": "b", "CopySource": "other/a"}, "delete_objects": {"Delete": {"Objects": [{"Key": "a"}]}},
            "upload_part": {**of_upload, "PartNumber": 1}, "upload_part_copy": {**of_upload, "PartNumber": 1, "CopySource": "other/a"},
            "complete_multipart_upload": of_upload, "abort_multipart_upload": of_upload,
            "create_bucket": {}, "delete_bucket": {}, "delete_bucket_cors": {},
            "put_bucket_cors": {"CORSConfiguration": {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}},
        }
        reads = {"get_object": {"Key": "a"}, "list_objects": {}, "list_objects_v2": {}, "list_parts": of_upload, "list_multipart_uploads": {}}
        for name, arguments in {**writes, **reads}.items():
            self.assertEqual(code(getattr(limited, name), Bucket="other", **arguments), "AccessDenied", name)
            self.assertEqual(code(getattr(reader, name), Bucket="other", **arguments), "ok" if name in reads else "AccessDenied", name)
        self.assertEqual([bucket["Name"] for bucket in limited.list_buckets()["Buckets"]], [B])
        self.assertEqual(code(limited.copy_object, Bucket=B, Key="a", CopySource="other/a"), "AccessDenied")
        own = {"Bucket": B, "Key": "a", "UploadId": limited.create_multipart_upload(Bucket=B, Key="a")["UploadId"]}
        self.assertEqual(code(limited.upload_part_copy, **own, PartNumber=1, CopySource="other/a"), "AccessDenied")
        self.assertEqual(code(limited.list_parts, Bucket=B, **of_upload), "NoSuchUpload")

    def test_every_other_operation_and_option_is_not_implemented(self):
        s3.put_object(Bucket=B, Key="kept", Body=b"kept")
        options = {"ACL": "public-read", "ServerSideEncryption": "AES256", "StorageClass": "GLACIER", "Tagging": "a=b", "WriteOffsetBytes": 4,
                   "ObjectLockLegalHoldStatus": "ON", "WebsiteRedirectLocation": "/", "GrantRead": "id=a", "ExpectedBucketOwner": "1"}
        for name, value in options.items():
            self.assertEqual(code(s3.put_object, Bucket=B, Key="kept", Body=b"", **{name: value}), "NotImplemented", name)
        self.assertEqual(code(s3.put_bucket_versioning, Bucket=B, VersioningConfiguration={"Status": "Enabled"}), "NotImplemented")
        self.assertEqual(code(s3.delete_object, Bucket=B, Key="kept", VersionId="1"), "NotImplemented")
        # Every request of the SDK's own list that differs from a supported one only by a parameter.
        supported = {"cors", "delete", "uploads", "location", "versions", "list-type=2"}
        model = get_session().get_service_model("s3")
        for operation in map(model.operation_model, model.operation_names):
            method, (path, _, query) = operation.http["method"], operation.http["requestUri"].partition("?")
            if query and query not in supported and operation.name not in ("GetBucketVersioning", "GetObjectTagging"):
                path = path.replace("{Bucket}", B).replace("{Key+}", "kept")
                answer = signed(method, f"{path}?{query}")
                self.assertEqual(answer.status, 501, (operation.name, answer.data))
        form = s3.generate_presigned_post(B, "kept")
        self.assertEqual(http.request("POST", form["url"], fields={**form["fields"], "file": ("a", b"")}).status, 501)
        self.assertEqual(read("kept"), b"kept")

    def test_if_none_match_has_one_winner_and_readers_see_whole_objects(self):
        clients = [client(member=number % len(MEMBERS)) for number in range(9)]
        bodies = [bytes([number]) * (1 + 40_000 * number) for number in range(9)]
        with ThreadPoolExecutor(9) as pool:
            for key in ["race-1", "race-2", "race-3"]:
                codes = list(pool.map(lambda it, body: code(it.put_object, Bucket=B, Key=key, Body=body, IfNoneMatch="*"), clients, bodies))
                self.assertEqual(sorted(codes), ["PreconditionFailed"] * 8 + ["ok"])
                self.assertEqual(read(key), bodies[codes.index("ok")])

            def overwrite(it, body):
                for _ in range(5):
                    it.put_object(Bucket=B, Key="race-1", Body=body)
                    self.assertIn(it.get_object(Bucket=B, Key="race-1")["Body"].read(), bodies)

            list(pool.map(overwrite, clients, bodies))

    def test_a_body_that_differs_from_its_checksum_is_not_stored(self):
        content = os.urandom(5 << 20)

        def streamed(trailer, length=len(content)):
            body = b"%x\r\n%s\r\n0\r\n%s\r\n" % (len(content), content, trailer and f"x-amz-checksum-crc32:{trailer}\r\n".encode())
            return signed("PUT", f"/{B}/checked", body, "STREAMING-UNSIGNED-PAYLOAD-TRAILER", content_encoding="aws-chunked",
                          x_amz_trailer="x-amz-checksum-crc32", x_amz_decoded_content_length=str(length)).status

        self.assertEqual([streamed(crc32(b"")), streamed(b""), streamed(crc32(content), len(content) + 1)], [400] * 3)
        self.assertEqual(signed("PUT", f"/{B}/checked", b"a", hashlib.sha256(b"b").hexdigest()).status, 400)
        md5 = base64.b64encode(hashlib.md5(b"b").digest()).decode()
        for wrong in {"ContentMD5": md5}, {"ChecksumCRC32": crc32(b"b")}:
            self.assertEqual(code(s3.put_object, Bucket=B, Key="checked", Body=b"a", **wrong), "BadDigest")
        self.assertEqual(code(s3.get_object, Bucket=B, Key="checked"), "NoSuchKey")
        self.assertEqual(streamed(crc32(content)), 200)
        self.assertEqual(signed("POST", f"/{B}?delete", b"<Delete><Object><Key>checked</Key></Object></Delete>", content_md5=md5).status, 400)
        answer = s3.get_object(Bucket=B, Key="checked", ChecksumMode="ENABLED")
        self.assertEqual((answer["Body"].read() == content, answer["ChecksumCRC32"], answer.get("ContentEncoding")), (True, crc32(content), None))
        for algorithm in "SHA1", "SHA256":
            answer = s3.put_object(Bucket=B, Key="checked", Body=b"a", ChecksumAlgorithm=algorithm)
            self.assertEqual(base64.b64decode(answer[f"Checksum{algorithm}"]), hashlib.new(algorithm, b"a").digest())

    def test_parts_become_one_object(self):
        parts = [os.urandom(5 << 20), b"end"]
        s3.upload_fileobj(io.BytesIO(b"ab" + parts[0]), B, "source")
        where = {"Bucket": B, "Key": "joined"}
        where["UploadId"] = s3.create_multipart_upload(**where, ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT")["UploadId"]
        first = s3.upload_part_copy(**where, PartNumber=3, CopySource=f"{B}/source", CopySourceRange=f"bytes=2-{len(parts[0]) + 1}")
        last = s3.upload_part(**where, PartNumber=7, Body=parts[1])
        listed = {"Parts": [{"PartNumber": 3, "ETag": first["CopyPartResult"]["ETag"]}, {"PartNumber": 7, "ETag": last["ETag"]}]}
        self.assertEqual(code(s3.complete_multipart_upload, **where, MultipartUpload=listed, ChecksumCRC32=crc32(b"")), "BadDigest")
        etag = hashlib.md5(b"".join(hashlib.md5(part).digest() for part in parts)).hexdigest()
        for _ in range(2):
            answer = s3.complete_multipart_upload(**where, MultipartUpload=listed, ChecksumCRC32=crc32(b"".join(parts)), IfNoneMatch="*")
            self.assertEqual(answer["ETag"], f'"{etag}-2"')
        self.assertTrue(read("joined") == b"".join(parts))
        self.assertEqual(s3.get_object(Bucket=B, Key="joined", Range="bytes=-5")["Body"].read(), parts[0][-2:] + b"end")
        self.assertEqual(s3.get_object(Bucket=B, Key="joined", PartNumber=2)["Body"].read(), b"end")

    def test_pages_of_other_origins_follow_the_rules_of_the_bucket(self):
        def preflight(origin, method="PUT", headers="X-Amz-Meta-A"):
            asked = {"origin": origin, "access-control-request-method": method, "access-control-request-headers": headers}
            answer = http.request("OPTIONS", f"{MEMBERS[1]}/{B}/a", headers=asked)
            return answer.status, answer.headers.get("access-control-allow-origin")

        page = "https://app.example.com"
        self.assertEqual(preflight(page), (403, None))
        rules = [{"AllowedMethods": ["GET", "PUT"], "AllowedOrigins": ["https://*.example.com"], "AllowedHeaders": ["x-amz-*"], "ExposeHeaders": ["ETag"]}]
        s3.put_bucket_cors(Bucket=B, CORSConfiguration={"CORSRules": rules})
        self.assertEqual(s3.get_bucket_cors(Bucket=B)["CORSRules"], rules)
        self.assertEqual(preflight(page), (200, page))
        self.assertEqual([preflight("https://example.org"), preflight(page, "DELETE"), preflight(page, headers="a")], [(403, None)] * 3)
        self.assertEqual(signed("PUT", f"/{B}/page", origin=page).headers["access-control-expose-headers"], "ETag")
        s3.delete_bucket_cors(Bucket=B)
        self.assertEqual(preflight(page), (403, None))

    def test_a_client_that_waits_to_send_its_body_must_reconnect_after_a_refusal(self):
        answer = signed("PUT", f"/{B}/a", b"a", unsigned={"expect": "100-continue"}, x_amz_tagging="a=b")
        self.assertEqual((answer.status, answer.headers["connection"]), (501, "close"))

    def test_objects_are_not_files(self):
        s3.put_object(Bucket=B, Key="object", Body=b"object")
        self.assertEqual(json.loads(http.request("GET", f"{FILES}/files").data)["files"], [])


unittest.main(argv=sys.argv[:1])
