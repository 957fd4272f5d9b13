"""What docs/storage-cluster/s3.md promises beyond the generated requests."""

import base64
import hashlib
import io
import json
import os
import re
import subprocess
import sys
import unittest
import zlib
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote
from xml.etree import ElementTree

import urllib3
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from botocore.session import get_session
from clients import B, FILES, MEMBERS, SECRET, client, code, http, read, s3, signed, until, v4


def crc32(content):
    return base64.b64encode(zlib.crc32(content).to_bytes(4, "big")).decode()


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
            "delete_bucket_policy": {}, "delete_bucket_lifecycle": {}, "delete_bucket_tagging": {}, "delete_object_tagging": {"Key": "a"},
            "put_bucket_policy": {"Policy": "{}"}, "put_bucket_lifecycle_configuration": {}, "put_bucket_acl": {"ACL": "private"},
            "put_bucket_tagging": {"Tagging": {"TagSet": []}}, "put_object_tagging": {"Key": "a", "Tagging": {"TagSet": []}},
            "put_bucket_cors": {"CORSConfiguration": {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}},
        }
        reads = {"get_object": {"Key": "a"}, "list_objects": {}, "list_objects_v2": {}, "list_parts": of_upload, "list_multipart_uploads": {}}
        reads |= {"get_bucket_acl": {}, "get_object_acl": {"Key": "a"}, "get_object_tagging": {"Key": "a"}, "get_bucket_policy_status": {}}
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
        options = {"ACL": "public-read", "ServerSideEncryption": "AES256", "StorageClass": "GLACIER", "WriteOffsetBytes": 4,
                   "ObjectLockLegalHoldStatus": "ON", "WebsiteRedirectLocation": "/", "GrantRead": "id=a", "ExpectedBucketOwner": "1"}
        for name, value in options.items():
            self.assertEqual(code(s3.put_object, Bucket=B, Key="kept", Body=b"", **{name: value}), "NotImplemented", name)
        self.assertEqual(code(s3.put_bucket_versioning, Bucket=B, VersioningConfiguration={"Status": "Enabled"}), "NotImplemented")
        self.assertEqual(code(s3.delete_object, Bucket=B, Key="kept", VersionId="1"), "NotImplemented")
        # Every request of the SDK's own list that differs from a supported one only by a parameter.
        supported = {"cors", "delete", "uploads", "location", "versions", "list-type=2", "acl", "policy", "policyStatus", "lifecycle", "tagging"}
        model = get_session().get_service_model("s3")
        for operation in map(model.operation_model, model.operation_names):
            method, (path, _, query) = operation.http["method"], operation.http["requestUri"].partition("?")
            if query and query not in supported and operation.name != "GetBucketVersioning":
                path = path.replace("{Bucket}", B).replace("{Key+}", "kept")
                answer = signed(method, f"{path}?{query}")
                self.assertEqual(answer.status, 501, (operation.name, answer.data))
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
            self.assertEqual(answer["Location"], f"{MEMBERS[0]}/{B}/joined")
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
        answer = signed("PUT", f"/{B}/a", b"a", unsigned={"expect": "100-continue"}, x_amz_storage_class="GLACIER")
        self.assertEqual((answer.status, answer.headers["connection"]), (501, "close"))

    def test_the_aws_cli_gets_the_status_of_an_upload_after_an_empty_one(self):
        # It has its own botocore, which must not replace that of this process.
        script = f"""if True:
            import awscli.clidriver
            s3 = awscli.clidriver.create_clidriver().session.create_client("s3", endpoint_url="{MEMBERS[0]}")
            for body in b"", b"next":
                answer = s3.put_object(Bucket="{B}", Key="after-empty", Body=body)
            print(answer.get("ETag"), answer["ResponseMetadata"]["RetryAttempts"])"""
        printed = subprocess.check_output([sys.executable, "-c", script], text=True)
        self.assertEqual(printed.split(), [f'"{hashlib.md5(b"next").hexdigest()}"', "0"])

    def test_urls_and_forms_may_have_headers_that_are_not_ascii(self):
        name = 'attachment; filename="é.pdf"'
        form = v4.generate_presigned_post(B, "named", {"x-amz-meta-name": name}, [{"x-amz-meta-name": name}])
        self.assertEqual(http.request("POST", form["url"], fields=[*form["fields"].items(), ("file", ("a", b"a"))]).status, 204)
        for presigner in s3, v4:
            url = presigner.generate_presigned_url("get_object", {"Bucket": B, "Key": "named", "ResponseContentDisposition": name})
            answer = http.request("GET", url)
            self.assertEqual((answer.status, answer.data), (200, b"a"))
            for header in "content-disposition", "x-amz-meta-name":
                self.assertEqual(answer.headers[header].encode("latin-1").decode(), name)
            self.assertEqual(http.request("GET", url.replace(".pdf", ".exe")).status, 403)

    def test_the_query_of_a_presigned_upload_may_have_metadata_that_is_not_ascii(self):
        # The SDK for JavaScript moves metadata into the query. boto3 leaves it in headers, and refuses such a value.
        request = AWSRequest("PUT", f"{MEMBERS[0]}/{B}/moved?x-amz-meta-name={quote('é.pdf')}")
        S3SigV4QueryAuth(Credentials("app", SECRET), "s3", "us-east-1").add_auth(request)
        self.assertEqual(http.request("PUT", request.url, body=b"a").status, 200)
        stored = signed("HEAD", f"/{B}/moved").headers["x-amz-meta-name"]
        self.assertEqual(stored.encode("latin-1").decode(), "é.pdf")

    def test_headers_are_returned_as_they_were_sent(self):
        names = ["content-disposition", "expires", "cache-control", "content-type", "content-language", "x-amz-meta-a"]
        values = ['attachment; filename="é.pdf"', "0", "-1", "2030-01-01T00:00:00Z", "=?x?Q?=?="]
        for value, encoding in [(value, "utf-8") for value in values] + [("é", "latin-1")]:
            sent = dict.fromkeys(names, value.encode(encoding))
            self.assertEqual(signed("PUT", f"/{B}/odd", b"odd", unsigned=sent, **dict.fromkeys(names, value)).status, 200, value)
            answer = signed("GET", f"/{B}/odd", range="bytes=0-0,2-2", if_modified_since="0", if_none_match='"a", W/"b"')
            self.assertEqual((answer.data, {name: answer.headers[name].encode("latin-1") for name in names}), (b"odd", sent))
        self.assertEqual(signed("GET", f"/{B}/odd?response-expires=0").headers["expires"], "0")
        self.assertEqual(signed("PUT", f"/{B}/odd", bytes(2 << 20), expires="0").status, 200)
        # Such requests are checked like all others.
        odd = {"Bucket": B, "Key": "odd", "ContentDisposition": "é"}
        self.assertEqual(signed("PUT", f"/{B}/odd", unsigned={"expires": "1"}, expires="0").status, 403)
        self.assertEqual(signed("PUT", f"/{B}/odd", b"a", hashlib.sha256(b"b").hexdigest(), expires="0").status, 400)
        self.assertEqual(signed("PUT", f"/{B}/odd", if_match='"a", "b"').status, 412)
        self.assertEqual(code(client("reader").put_object, **odd), "AccessDenied")
        self.assertEqual(code(s3.copy_object, **odd, CopySource=f"{B}/odd", MetadataDirective="REPLACE"), "ok")
        self.assertEqual(code(s3.create_multipart_upload, **odd), "ok")
        for presigner in s3, v4:
            url = presigner.generate_presigned_url("put_object", {"Bucket": B, "Key": "odd"})
            self.assertEqual(http.request("PUT", url, body=b"a", headers={"expires": "0"}).status, 200)
            twice = urllib3.HTTPHeaderDict([("content-type", "text/html")] * 2)
            self.assertEqual(http.request("PUT", url, body=b"a", headers=twice).status, 400)

    def test_xml_keeps_line_breaks_and_errors_have_the_id_of_their_request(self):
        keys = sorted(f"Icon{end}" for end in ["\r", "\n", "\r\n", "\t", "\x85", "\u2028", "&#13;"])
        for key in keys:
            signed("PUT", f"/{B}/{quote(key)}", b"<\r")
        for query in "", "&list-type=2", "&versions":
            listing = ElementTree.fromstring(signed("GET", f"/{B}?prefix=Icon{query}").data)
            self.assertEqual([key.text for key in listing.findall(".//{*}Key")], keys)
        self.assertEqual(read(keys[0]), b"<\r")
        for answer in signed("GET", f"/{B}/missing"), signed("GET", f"/{B}?website"), http.request("PUT", MEMBERS[0]):
            self.assertEqual(ElementTree.fromstring(answer.data).findtext("RequestId"), answer.headers["x-amz-request-id"])

    def test_tags_follow_their_object(self):
        def tags(key):
            return {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(Bucket=B, Key=key)["TagSet"]}

        s3.put_object(Bucket=B, Key="tagged", Tagging="a+b=%C3%A9%26&c")
        s3.copy_object(Bucket=B, Key="same", CopySource=f"{B}/tagged")
        s3.copy_object(Bucket=B, Key="changed", CopySource=f"{B}/tagged", Tagging="d=e", TaggingDirective="REPLACE")
        self.assertEqual([tags("same"), tags("changed")], [{"a b": "é&", "c": ""}, {"d": "e"}])
        where = {"Bucket": B, "Key": "tagged"}
        upload = {**where, "UploadId": s3.create_multipart_upload(**where, Tagging="f=g")["UploadId"]}
        part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"a")["ETag"]}
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        for wrong in "a=1&a=2", "=a", "a" * 129, "&".join("abcdefghijk"):
            self.assertEqual(code(s3.put_object, **where, Tagging=wrong), "InvalidTag")
        self.assertEqual((tags("tagged"), s3.get_object(**where)["TagCount"]), ({"f": "g"}, 1))
        s3.delete_object_tagging(**where)
        self.assertEqual((tags("tagged"), read("tagged")), ({}, b"a"))
        self.assertEqual(code(s3.get_bucket_tagging, Bucket=B), "NoSuchTagSet")
        s3.put_bucket_tagging(Bucket=B, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        self.assertEqual(s3.get_bucket_tagging(Bucket=B)["TagSet"], [{"Key": "a", "Value": "b"}])

    def test_parameters_of_the_application_are_ignored(self):
        for query in ["v=2", "1700000000", "utm_source=a&x-user=b"]:
            self.assertEqual(signed("PUT", f"/{B}/linked?{query}", query.encode()).status, 200)
            self.assertEqual(signed("DELETE", f"/{B}/linked?{query}").status, 501)
            self.assertEqual(signed("HEAD", f"/{B}/linked?{query}").status, 200)
            self.assertEqual(signed("GET", f"/{B}/linked?{query}").data, query.encode())
        for query in ["uploadid=1", "versionId=1", "x-amz-server-side-encryption=AES256", "append"]:
            self.assertEqual(signed("PUT", f"/{B}/linked?{query}").status, 501, query)

    def test_an_unknown_part_at_any_place_of_a_lifecycle_rule_is_refused(self):
        s3.create_bucket(Bucket="strict")
        valid = (
            '<LifecycleConfiguration xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Rule><ID>a</ID><Status>Enabled</Status><Filter><And>'
            "<Prefix>a&amp;b</Prefix><Tag><Key>k</Key><Value>v</Value></Tag><ObjectSizeLessThan>9</ObjectSizeLessThan></And></Filter>"
            "<Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>"
        )
        for tag in re.finditer("<[^>]*>", valid):
            end, parts = tag.end(), ["<Other/>", "<Other>a</Other>", "<Filter/>", "<![CDATA[a]]>", "<?Prefix a?>"]
            parts += ["a/", "&#97;"] if valid[end : end + 1] in "<" else []
            changed = [valid[:end] + part + valid[end:] for part in parts]
            changed += [valid[: end - 1] + part + valid[end - 1 :] for part in [' Prefix="a/"', " a", ' xmlns:p="b" p:Prefix="a"']]
            for xml in changed:
                self.assertEqual(signed("PUT", "/strict?lifecycle", xml.encode()).status, 400, xml)
        saved = '\ufeff<?xml version="1.0"?>\r\n<!-- a > b -->' + valid.replace("><", ">\r\n  <") + "\r\n"
        for xml in [valid, saved]:
            self.assertEqual(signed("PUT", "/strict?lifecycle", xml.encode()).data, b"")

    def test_lifecycle_rules_delete_only_what_they_name(self):
        def listed():
            return [it["Key"] for it in s3.list_objects_v2(Bucket="aging")["Contents"]]

        s3.create_bucket(Bucket="aging")
        kept = [("and/large", 3, "a=b"), ("and/other", 2, "a=c"), ("and/small", 1, "a=b"), ("days/a", 0, ""), ("off/a", 0, ""), ("tmp", 2, "a=b")]
        for key, size, tags in kept + [("and/due", 2, "a=b&c=d"), ("tag", 0, "e="), ("tmp/a", 0, "")]:
            s3.put_object(Bucket="aging", Key=key, Body=b"a" * size, Tagging=tags)
        past = "<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>"
        filters = ["tmp/", "<prefix>tmp/</prefix>", "<Prefix><![CDATA[tmp/]]></Prefix>", "<Tag/>", "<And><Tags><Key>a</Key></Tags></And>"]
        ends = ["<Days>0</Days>", "<Days>-1</Days>", "<Days>1y</Days>", "<Days>1,000</Days>", "<Date>2020-01-01T01:00:00Z</Date>", "<Date>0001-01-01T00:00:00Z</Date>", ""]
        filters += ["<And/>"]
        ends += [f"{it}<ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>" for it in ["<Days>1</Days>", "<Date>2020-01-01T00:00:00Z</Date>"]]
        for wrong in [f'<Filter Prefix="none/"/>{past}'] + [f"<Filter>{it}</Filter>{past}" for it in filters] + [f"<Expiration>{it}</Expiration>" for it in ends]:
            xml = f"<LifecycleConfiguration><Rule><Status>Enabled</Status>{wrong}</Rule></LifecycleConfiguration>"
            answer = signed("PUT", "/aging?lifecycle", xml.encode())
            self.assertEqual((answer.status, b"</Message>" in answer.data), (400, True), wrong)
        rules = [
            {"Filter": {"Prefix": "days/"}, "Expiration": {"Days": 1}},
            {"Filter": {"Prefix": "off/"}, "Status": "Disabled"},
            {"Filter": {"And": {"Prefix": "and/", "Tags": [{"Key": "a", "Value": "b"}], "ObjectSizeGreaterThan": 1, "ObjectSizeLessThan": 3}}},
            {"Filter": {"Tag": {"Key": "e", "Value": ""}}},
            {"Filter": {}, "Expiration": {"ExpiredObjectDeleteMarker": True}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}},
            {"Prefix": "tmp/"},
        ]
        rules = [{"ID": str(id), "Status": "Enabled", "Expiration": {"Date": "2020-01-01T00:00:00Z"}, **rule} for id, rule in enumerate(rules)]
        s3.put_bucket_lifecycle_configuration(Bucket="aging", LifecycleConfiguration={"Rules": rules})
        self.assertEqual(s3.get_bucket_lifecycle_configuration(Bucket="aging")["Rules"][0], rules[0])
        until("the last object has expired", lambda: "tmp/a" not in listed())
        self.assertEqual(listed(), [key for key, *_ in kept])
        self.assertRegex(s3.head_object(Bucket="aging", Key="days/a")["Expiration"], '00:00:00 GMT", rule-id="0"$')
        s3.delete_bucket_lifecycle(Bucket="aging")
        self.assertEqual(code(s3.get_bucket_lifecycle_configuration, Bucket="aging"), "NoSuchLifecycleConfiguration")

    def test_the_default_region_of_s3cmd_is_corrected(self):
        with self.assertRaises(ClientError) as refused:
            client(region_name="US").list_buckets()
        error = refused.exception.response["Error"]
        self.assertEqual((error["Code"], error["Region"]), ("AuthorizationHeaderMalformed", "us-east-1"))

    def test_objects_are_not_files(self):
        s3.put_object(Bucket=B, Key="object", Body=b"object")
        self.assertEqual(json.loads(http.request("GET", f"{FILES}/files").data)["files"], [])


unittest.main(argv=sys.argv[:1])
