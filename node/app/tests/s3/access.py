"""Generated policies and forms, compared with a model of who may do what."""

import json
import os
import random
import sys
import unittest
from fnmatch import fnmatchcase
from pathlib import Path
from urllib.parse import quote

from botocore.session import get_session
from clients import B, MEMBERS, SECRET, client, code, http, read, s3, until, v4

random.seed(os.environ["SEED"])
ROUNDS = 300 if os.environ["LONG"] else 5
SETTINGS = Path(os.environ["SETTINGS"])
USUAL = json.loads(SETTINGS.read_text("utf-8-sig"))
KEYS = ["a", "ab", "A", "a/", "a/b", "a/../b", "/a", "b", "b/é +%"]
publisher = client("publisher")


def stranger(path, method="GET", member=None, **headers):
    return http.request(method, f"{member or random.choice(MEMBERS)}/{path}", headers=headers)


def configure(is_on):
    key = {"accessKeyId": "publisher", "secretAccessKey": SECRET, "canPublish": is_on}
    SETTINGS.write_text(json.dumps({**USUAL, "keys": [*USUAL["keys"], key], "buckets": [B, {"name": "site", "publicRead": is_on}]}))
    for member in MEMBERS:
        until("the member has the settings", lambda: stranger("site/missing", member=member).status == (404 if is_on else 403))


def allow(action, resource="", **more):
    everyone = random.choice(["*", {"AWS": "*"}, {"AWS": ["*"]}])
    return {"Effect": "Allow", "Principal": everyone, "Action": [f"s3:{action}"], "Resource": f"arn:aws:s3:::media{resource}", **more}


def publish(statements, by=publisher):
    return code(by.put_bucket_policy, Bucket="media", Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))


def post(form, content=b"file", url=None, name="C:\\dir\\é.txt", **changed):
    fields = [it for it in {**form["fields"], **changed}.items() if it[1] is not None]
    return http.request("POST", url or form["url"], fields=[*fields, ("file", (name, content)), ("key", "ignored")], redirect=False)


def setUpModule():
    configure(True)
    for each in [client("publisher", member) for member in range(len(MEMBERS))]:
        until("the member knows the key", lambda: code(each.list_buckets) == "ok")
    for bucket in "site", "media", "media2":
        s3.create_bucket(Bucket=bucket)
        for key in KEYS:
            s3.put_object(Bucket=bucket, Key=key, Body=key.encode())


class Access(unittest.TestCase):
    def test_a_stranger_reads_what_the_policy_names(self):
        def some():
            return [random.choice(KEYS + [""]) + random.choice(["", "*", "*"]) for _ in range(random.randrange(4))]

        for _ in range(ROUNDS):
            objects, listings = some(), [(random.choice(["StringEquals", "StringLike"]), it) for it in some()]
            statements = [allow("ListBucket", Condition={how: {"s3:prefix": [it]}}) for how, it in listings]
            self.assertEqual(publish(statements + [allow("GetObject", f"/{it}") for it in objects]), "ok")
            for key in KEYS + ["a/missing"]:
                bucket = random.choice(["media"] * 6 + ["site", "media2", "none"])
                case, odd = (bucket, key, objects, listings), random.choice([{}, {"if-modified-since": "0"}])
                is_public = bucket == "site" or bucket == "media" and any(fnmatchcase(key, it) for it in objects)
                answer = stranger(f"{bucket}/{quote(key, safe='')}{random.choice(['', '?v=1&v=2'])}", **odd)
                self.assertEqual(answer.status, (200 if key in KEYS else 404) if is_public else 403, case)
                self.assertEqual(answer.data == key.encode(), answer.status == 200, case)
                if key in KEYS and bucket != "none":
                    acl = random.choice(["private", "public-read"])
                    self.assertEqual(code(s3.put_object_acl, Bucket=bucket, Key=key, ACL=acl) == "ok", is_public != (acl == "private"), case)
                prefix = key[: random.randrange(4)]
                is_listed = bucket == "media" and any(fnmatchcase(prefix, it) if how == "StringLike" else prefix == it for how, it in listings)
                answer = stranger(f"{bucket}?prefix={quote(prefix)}{random.choice(['', '&list-type=2'])}", **odd)
                self.assertEqual(answer.status, 200 if is_listed else 403, (prefix, case))

    def test_a_stranger_can_do_nothing_else(self):
        self.assertEqual(publish([allow("GetObject", "/*"), allow("ListBucket"), allow("GetBucketLocation")]), "ok")
        model, listing = get_session().get_service_model("s3"), stranger("media").data
        for operation in map(model.operation_model, model.operation_names):
            path = operation.http["requestUri"][1:].replace("{Bucket}", "media").replace("{Key+}", "a")
            answer = stranger(path + ("?uploadId=1" if operation.name == "ListParts" else ""), operation.http["method"])
            if operation.name in ["GetObject", "HeadObject", "ListObjects", "ListObjectsV2", "HeadBucket", "GetBucketLocation"]:
                self.assertEqual(answer.status, 200, operation.name)
            # An operation that is unknown here is a plain read with a parameter.
            elif answer.data not in (listing, b"a"):
                self.assertEqual(answer.status, 403, operation.name)
        self.assertEqual(stranger("media/a?response-content-type=text/html").status, 403)
        self.assertEqual(stranger("media/a", host="media2.example.org").status, 403)
        self.assertEqual(stranger("a", host="media.s3.example.test").data, b"a")
        self.assertEqual(code(client(secret="wrong").get_object, Bucket="media", Key="a"), "SignatureDoesNotMatch")
        self.assertEqual(http.request("POST", f"{MEMBERS[0]}/media", fields={"key": "a", "file": ("a", b"")}).status, 403)

    def test_only_the_settings_allow_publishing_and_other_policies_are_refused(self):
        publisher.delete_bucket_policy(Bucket="media")
        good = allow("GetObject", "/*")
        self.assertEqual(publish(good, by=s3), "AccessDenied")
        wrong = {
            "Effect": ["Deny", None], "Principal": [{"AWS": "app"}, {"AWS": []}, {"AWS": "*", "Service": "a"}], "NotResource": ["a"],
            "Action": ["s3:*", "s3:Get*", ["s3:GetObject", "s3:PutObject"]],
            "Resource": ["*", *(f"arn:aws:s3:::media{it}" for it in ["", "*", "2/*", "/*.png", "/?", "/${aws:username}/*"])],
            "Condition": [{"StringLike": {"aws:Referer": "a"}}, {"StringEquals": {"s3:prefix": "a"}}, {"Bool": {"aws:SecureTransport": "true"}}],
        }
        for field, values in wrong.items():
            for value in values:
                self.assertEqual(publish([good, {**good, field: value}]), "MalformedPolicy", value)
        self.assertEqual((stranger("media/a").status, code(s3.get_bucket_policy, Bucket="media")), (403, "NoSuchBucketPolicy"))
        self.assertEqual([len(s3.get_bucket_acl(Bucket=it)["Grants"]) for it in ("media", "site")], [1, 2])
        self.assertEqual(code(s3.get_bucket_acl, Bucket="none"), "NoSuchBucket")
        self.assertEqual((publish(good), code(s3.put_object, Bucket="media", Key="a", Body=b"a", ACL="public-read")), ("ok", "ok"))
        self.assertEqual(code(s3.delete_bucket_policy, Bucket="media"), "AccessDenied")
        self.addCleanup(configure, True)
        configure(False)
        self.assertEqual((stranger("media/a").status, publish(good)), (403, "AccessDenied"))

    def test_a_form_is_stored_if_it_meets_all_conditions(self):
        names, texts, outcomes = ["Content-Type", "x-amz-meta-a", "Cache-Control", "other"], ["a", "ab", "A", "a,b"], set()
        for round in range(10 * ROUNDS):
            asked = {name: (random.choice(["eq", "starts-with"]), random.choice(texts[:3])) for name in random.sample(names, 2)}
            conditions = [{name: it} if how == "eq" and round % 2 else [how, f"${name.upper()}", it] for name, (how, it) in asked.items()]
            ranges = [["content-length-range", random.randrange(3), random.randrange(5, 8)] for _ in range(random.randrange(3))]
            form = random.choice([s3, v4]).generate_presigned_post(B, f"{round}/${{filename}}", Conditions=conditions + ranges)
            fields, size = {name: it for name, (_, it) in asked.items()}, random.randrange(8)
            fields |= {random.choice(names): random.choice(texts + [None]) for _ in range(random.randrange(2))}

            def holds(name, value):
                if value is None or name not in asked:
                    return value is None and name not in asked
                how, wanted = asked[name]
                parts = value.split(",") if name == "Content-Type" else [value]
                return value == wanted if how == "eq" else all(it.startswith(wanted) for it in parts)

            status = 403 if not all(holds(*it) for it in fields.items()) else 204 if all(low <= size <= high for _, low, high in ranges) else 400
            self.assertEqual(post(form, b"x" * size, **fields).status, status, (asked, ranges, fields, size))
            self.assertEqual(code(s3.head_object, Bucket=B, Key=f"{round}/é.txt") == "ok", status == 204)
            outcomes.add(status)
        self.assertLessEqual({204, 403}, outcomes)

    def test_a_form_is_bound_to_its_key_bucket_and_time(self):
        for version in "s3", "s3v4":
            form, other = (client(signature_version=version).generate_presigned_post(B, key) for key in ("form", "other"))
            refused = [post(form, key="other"), post(form, key="other", policy=other["fields"]["policy"]), post(form, policy=None)]
            refused += [post(form, url=f"{MEMBERS[0]}/site", bucket=bucket) for bucket in (None, B, "site")]
            for key, seconds in ("app", -9), ("reader", 900), ("limited", 900), ("unknown", 900):
                refused.append(post(client(key, signature_version=version).generate_presigned_post("site", "form", ExpiresIn=seconds)))
            self.assertEqual({(answer.status, answer.headers["connection"]) for answer in refused}, {(403, "close")})
        self.assertEqual([post(form, KEY="other").status, post(form, **{"x-ignore-a": "a" * (1 << 20)}).status], [400, 400])
        parts = [f'--b\r\ncontent-disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in {**form["fields"], "file": "cut"}.items()]
        self.assertEqual(http.request("POST", form["url"], body="".join(parts), headers={"content-type": "multipart/form-data; boundary=b"}).status, 400)
        self.assertEqual(code(s3.head_object, Bucket=B, Key="form"), "404")

    def test_a_form_sets_headers_and_chooses_its_answer(self):
        def form(**fields):
            return v4.generate_presigned_post(B, "a b", fields, [{name: value} for name, value in fields.items()])

        answer = post(form(success_action_redirect="https://example.test/?a=b"))
        self.assertEqual((answer.status, answer.headers["location"].split("&etag")[0]), (303, f"https://example.test/?a=b&bucket={B}&key=a+b"))
        self.assertEqual(post(form(acl="public-read")).status, 501)
        content, tagging = os.urandom(3 << 20), "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
        answer = post(form(success_action_status="201", tagging=tagging, **{"Content-Type": "a/b"}), content)
        self.assertIn(f"<Location>{MEMBERS[0]}/{B}/a%20b</Location>".encode(), answer.data)
        head = s3.head_object(Bucket=B, Key="a b")
        self.assertEqual((answer.status, head["ContentType"], head["TagCount"], read("a b") == content), (201, "a/b", 1, True))


unittest.main(argv=sys.argv[:1])
