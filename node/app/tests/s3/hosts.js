// The SDK for JavaScript, which puts the bucket into the host name by default. Argument: `members`, or `dev` and the console's URL.
"use strict";

// Every name is this machine.
require("dns").lookup = (_, options, done) =>
  setImmediate(() => (options.all ? done(null, [{ address: "127.0.0.1", family: 4 }]) : done(null, "127.0.0.1", 4)));

const { deepEqual, equal, match, ok, rejects } = require("assert/strict");
const http = require("http");
const { text } = require("stream/consumers");
const { GetObjectCommand, PutObjectCommand, S3 } = require("@aws-sdk/client-s3");
const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");

const { port } = new URL(process.env.AWS_ENDPOINT_URL);
const at = (host, options) => new S3({ endpoint: `http://${host}:${port}`, ...options });
const properties = { authSchemes: [{ name: "sigv4", signingName: "s3", signingRegion: "us-east-1", disableDoubleEncoding: true }] };
// By default, the SDK puts a bucket with dots into the path.
const hosted = (host, Bucket) =>
  at(host, Bucket.includes(".") ? { endpointProvider: () => ({ url: new URL(`http://${Bucket}.${host}:${port}`), properties }) } : {});
const direct = at("127.0.0.1");
const read = async (Bucket, Key, s3 = direct) => (await s3.getObject({ Bucket, Key })).Body.transformToString();
const keys = async (Bucket, s3 = direct) => ((await s3.listObjectsV2({ Bucket })).Contents ?? []).map((it) => it.Key);
const send = (url, options = {}, body) =>
  new Promise((done, fail) => http.request(url, options, done).on("error", fail).end(body))
    .then(async (it) => ({ status: it.statusCode, headers: it.headers, text: await text(it) }));
const preflight = (url) => send(url, { method: "OPTIONS", headers: { origin: "http://a.test", "access-control-request-method": "PUT" } });
const CORSConfiguration = { CORSRules: [{ AllowedOrigins: ["http://a.test"], AllowedMethods: ["PUT"] }] };
const Key = "images/cat.png";

async function roundTrip(s3, Bucket, key = Key) {
  const Body = String(Math.random());
  await s3.putObject({ Bucket, Key: key, Body });
  deepEqual([await read(Bucket, key), await read(Bucket, key, s3), await keys(Bucket, s3)], [Body, Body, [key]]);
  await s3.deleteObject({ Bucket, Key: key });
  deepEqual(await keys(Bucket), []);
}

async function served(s3, Bucket) {
  await s3.createBucket({ Bucket });
  await s3.headBucket({ Bucket });
  for (const key of [Key, "images", `${Bucket}/a`, "/a//b/", "Ä +%2F?#"]) await roundTrip(s3, Bucket, key);
  await s3.copyObject({ Bucket, Key, CopySource: "images/cat.png" });
  equal(await read(Bucket, Key), "original");

  const upload = { Bucket, Key, UploadId: (await s3.createMultipartUpload({ Bucket, Key })).UploadId };
  const first = await s3.uploadPart({ ...upload, PartNumber: 1, Body: "a".repeat(5 << 20) });
  const second = await s3.uploadPartCopy({ ...upload, PartNumber: 2, CopySource: "images/cat.png" });
  const Parts = [first, second.CopyPartResult].map(({ ETag }, index) => ({ ETag, PartNumber: index + 1 }));
  await s3.completeMultipartUpload({ ...upload, MultipartUpload: { Parts } });
  equal((await read(Bucket, Key)).slice((5 << 20) - 1), "aoriginal");

  const url = await getSignedUrl(s3, new PutObjectCommand({ Bucket, Key }));
  ok(url.startsWith(`http://${Bucket}.`), url);
  equal((await preflight(url)).status, 403, "the rules of the bucket images do not apply");
  await s3.putBucketCors({ Bucket, CORSConfiguration });
  equal((await preflight(url)).status, 200);
  const put = await send(url, { method: "PUT", headers: { origin: "http://a.test" } }, "signed");
  deepEqual([put.status, put.headers["access-control-allow-origin"]], [200, "http://a.test"], `${url}: ${put.text}`);
  equal((await send(await getSignedUrl(s3, new GetObjectCommand({ Bucket, Key })))).text, "signed");
  equal((await send(url.replace(Bucket, "images"), { method: "PUT" }, "moved")).status, 403);
  await s3.deleteObjects({ Bucket, Delete: { Objects: [{ Key }] } });
  await s3.deleteBucket({ Bucket });
  await rejects(s3.putObject({ Bucket, Key, Body: "" }), { name: "NoSuchBucket" });
}

async function refused(s3, Bucket, exists) {
  const calls = [["createBucket"], ["deleteBucket"], ["listObjectsV2"], ["deleteObject", "files"], ["putObject", "new"], ["putObject", "A_b"]];
  if (exists) calls.push(...["putObject", "getObject", "deleteObject", "createMultipartUpload"].map((call) => [call, Key]));
  for (const [call, key] of calls) await rejects(s3[call]({ Bucket, Key: key, Body: "" }), /s3\.domains/, `${call} ${Bucket}`);
  if (!exists) return;
  const url = await getSignedUrl(s3, new PutObjectCommand({ Bucket, Key }));
  for (const answer of [await send(url, { method: "PUT" }, "wrong"), await preflight(url)]) match(answer.text, /s3\.domains/);
}

async function members() {
  for (const Bucket of ["app", "my.app"]) await served(hosted("s3.example.test", Bucket), Bucket);
  for (const Bucket of ["app", "my.app", "files", "files-0"]) await direct.createBucket({ Bucket });
  const loud = at("s3.example.test");
  const shout = (next) => (call) => {
    call.request.headers.host = "APP.S3.Example.Test";
    return next(call);
  };
  loud.middlewareStack.add(shout, { step: "build" });
  for (const s3 of [loud, at("s3.example.test."), new S3({ endpoint: `https://s3.example.test:${port}` })]) await roundTrip(s3, "app");

  const credentials = { accessKeyId: "limited", secretAccessKey: process.env.AWS_SECRET_ACCESS_KEY };
  const limited = at("s3.example.test", { credentials });
  await roundTrip(limited, "declared");
  await rejects(limited.putObject({ Bucket: "images", Key: "declared/a", Body: "" }), { name: "AccessDenied" });

  for (const host of ["other.test", "localhost", "files.default.svc"]) {
    for (const Bucket of ["app", "my.app", "absent"]) await refused(hosted(host, Bucket), Bucket, Bucket !== "absent");
  }
  const own = ["files", "files.default", "files.default.svc", "files-0.files-members.default.svc.cluster.local"];
  for (const host of [...own, "localhost", "s3.example.test", "storage.other.test"]) await roundTrip(at(host, { forcePathStyle: true }), "files");
  await rejects(at("storage.other.test", { forcePathStyle: true }).createBucket({ Bucket: "storage" }), /s3\.domains/);
  deepEqual((await direct.listBuckets({})).Buckets.map((it) => it.Name), ["app", "declared", "files", "files-0", "images", "my.app"]);
}

async function dev(site) {
  await at("localhost").createBucket({ Bucket: "app" });
  await roundTrip(at("localhost"), "app");
  const [, target] = (await send(`${site}/storage/default/files?bucket=app`)).text.match(/data-upload="(.*?)"/);
  const upload = async (query, body) => (await send(`${site}${target}?${new URLSearchParams(query)}`, { method: "POST" }, body)).status;
  const filename = "images/Ä +%2F?#.txt";
  deepEqual([await upload({ filename }, "one"), await upload({ filename }, "two"), await read("app", filename)], [201, 409, "one"]);
  deepEqual([await upload({ filename, replace: true }, ""), await read("app", filename)], [201, ""]);
  equal(await upload({ filename: "../images/cat.png", replace: true }, "wrong"), 400);
  const object = (method, key) => send(`${site}${target}?${new URLSearchParams({ key })}`, { method });
  await upload({ filename: "images/deep/er" }, "four");
  const { s3 } = JSON.parse((await send(`${site}/api/storage/default/files?bucket=app&folder=images/`)).text);
  deepEqual([s3.folders, s3.objects.at(-1).key, s3.usage.objects], [["images/deep/"], filename, (await keys("app")).length]);
  equal((await object("GET", "images/deep/er")).text, "four");
  for (const key of ["../images/cat.png", "..", "images/x/../deep/er", filename]) equal((await object("DELETE", key)).status, 204);
  deepEqual([(await object("DELETE", "")).status, (await object("GET", filename)).status, await read("app", "images/deep/er")], [400, 404, "four"]);
  deepEqual(JSON.parse((await send(`${site}/api/storage/default/files`)).text).files.files, []);
  const all = (await send(`${site}/api`)).text;
  equal(JSON.stringify(JSON.parse(all)), all, "a key is repeated");
  match(all, /"member_summary":"\d\/3"/);
}

(async () => {
  await direct.createBucket({ Bucket: "images" });
  await direct.putBucketCors({ Bucket: "images", CORSConfiguration });
  await direct.putObject({ Bucket: "images", Key: "cat.png", Body: "original" });
  await { members, dev }[process.argv[2]](process.argv[3]);
  deepEqual([await keys("images"), await read("images", "cat.png")], [["cat.png"], "original"]);
})();
