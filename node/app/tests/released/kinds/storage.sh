# A StorageCluster: files, and objects of S3. `write` runs this.

url=http://$address:31010
objects=http://$address:31020/data

# put NAME [OPTION…] stores its input as an object.
put() {
  cat >"acknowledged/objects/$1"
  s3 --upload-file "acknowledged/objects/$1" "${@:2}" "$objects/$1"
}

# configure PATH TEXT stores tags or a setting of the bucket.
configure() {
  s3 --request PUT -H "Content-MD5: $(printf %s "$2" | openssl md5 -binary | base64)" --data-binary "$2" "$objects$1"
}

# Writes the items with these numbers.
fill() {
  local n
  for n in "$@"; do
    seq "$n" $((n * n * 10)) | request --data-binary @- "$url/files?filename=file-$n" >>acknowledged/files
    request --request DELETE "$url/files/$(request --data-binary x "$url/files?filename=deleted" | jq -r .file_key)" >/dev/null

    if has s3; then
      echo replaced | put "object-$n"
      seq "$n" $((n * 30)) | put "object-$n" -H "Content-Type: text/x-$n" -H "x-amz-meta-number: $n"
      s3 --request PUT --data-binary x "$objects/deleted-$n"
      s3 --request DELETE "$objects/deleted-$n"
    fi
    if has tags; then
      configure "/object-$n?tagging=" "<Tagging><TagSet><Tag><Key>number</Key><Value>tag-$n</Value></Tag></TagSet></Tagging>"
    fi
  done
}

# All parts but the last have at least 5 MiB.
put_in_parts() {
  local upload part parts=
  upload=$(s3 --request POST "$objects/parts?uploads=" | grep --only-matching --perl-regexp '(?<=<UploadId>)[^<]+')
  { seq 1000; letters $((5 << 20)); } >part-1
  seq 2000 >part-2
  for part in 1 2; do
    parts+="<Part><PartNumber>$part</PartNumber><ETag>$(s3 --upload-file "part-$part" --write-out '%header{etag}' \
      "$objects/parts?partNumber=$part&uploadId=$upload")</ETag></Part>"
  done
  s3 -H 'Content-Type: application/xml' --data-binary "<CompleteMultipartUpload>$parts</CompleteMultipartUpload>" \
    "$objects/parts?uploadId=$upload" | grep --quiet '<ETag>'
  cat part-1 part-2 >acknowledged/objects/parts
}

# A file that is registered again and again leaves nothing in the state.
cause_snapshots() {
  request --data-binary x "$url/files?filename=$(letters 1000)" |
    jq '{file_key, original_filename, size_bytes, checksum_sha256, locations: ["node-1", "node-2"], failed_nodes: []}' >filler
  for _ in $(seq 40); do
    if has_snapshots 1; then break; fi
    repeat 500 "$url/files/register" -H 'Content-Type: application/json'
  done
  has_snapshots 1
  request --request DELETE "$url/files/$(jq -r .file_key filler)" >/dev/null
}

has_all_copies() { request "$url/replication-queue" | jq --exit-status 'all(.items[]; .status == "COMPLETED")'; }

if has backups; then start_bucket storagecluster; fi
echo '{"buckets": ["data"], "keys": [{"accessKeyId": "app", "secretAccessKey": "a-secret-of-the-test"}]}' >s3.json
for member in 0 1 2; do
  options=(--blocks "$address:3104$member")
  if has s3; then options+=(--s3 "$address:3102$member" --s3-settings s3.json); fi
  start_member storage "$member" "${options[@]}"
done
await_members

if has s3; then
  mkdir acknowledged/objects
  await s3 "$objects?list-type=2"
  put empty </dev/null
  put_in_parts
fi
if has tags; then
  rule='<Rule><ID>old-logs</ID><Filter><Prefix>logs/</Prefix></Filter><Status>Enabled</Status><Expiration><Days>30</Days></Expiration></Rule>'
  await configure '?lifecycle=' "<LifecycleConfiguration>$rule</LifecycleConfiguration>"
  touch acknowledged/tags
fi

fill $(seq 10)
cause_snapshots
fill $(seq 11 20)
await has_all_copies

if has backups; then back_up; fi
stop KILL 0 1 2
if has backups; then save_bucket; fi
pack 0 1 2
