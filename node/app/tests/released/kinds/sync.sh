# A SyncCluster with locks, queues and durable keys. `write` runs this.

url=http://$address:31010

partitions=2
if has lists; then
  # Lists exist only in a cluster with one partition.
  partitions=1
  echo "$partitions" >acknowledged/partitions
fi

# redis [OPTION…] sends the lines of its input, and prints one line for each reply. It fails if one is an error.
redis() { redis-cli -h "$address" -p 31020 --csv "$@" | awk '{ print } /^ERROR/ { print >"/dev/stderr"; failed = 1 } END { exit failed }'; }

# Writes the items with these numbers.
fill() {
  local n modes=(shared exclusive)
  for n in "$@"; do
    post "$url/lock/acquire" "{\"resource\": \"lock-$n\", \"owner\": \"owner-$n\", \"mode\": \"${modes[n % 2]}\", \"ttl_ms\": 86400000}" \
      >>acknowledged/locks

    if has queues; then
      post "$url/queue/publish" "{\"queue\": \"jobs\", \"body\": \"message $n\", \"dedup_id\": \"id-$n\"}" >>acknowledged/jobs
      # Together, these bodies fill a pack.
      echo "{\"queue\": \"large\", \"body\": \"message $n$(letters 220000)\"}" >message
      post "$url/queue/publish" @message >>acknowledged/large
    fi

    if has redis; then key_writes "$n" | redis >/dev/null; fi
  done
}

# The conditional commands make a key durable. The keys that end in `all` change before and after the snapshot.
key_writes() {
  local n=$1
  echo "SET string:$n \"value $n \\x00\\xff\" NX"
  echo "SET expiring:$n $n NX EX 864000"
  echo "SET deleted:$n $n NX"
  echo "DEL deleted:$((n - 1)) deleted:20"
  echo "SETNX counter:all 0"
  echo "INCRBY counter:all $n"

  if has hashes; then
    echo "HSETNX hash:$n first $n"
    echo "HSET hash:$n second two"
    echo "HSETNX hash:all first 1"
    echo "HSET hash:all $(seq "${n}00" "${n}59" | sed 's/.*/field-& the-value-of-the-field-&/' | xargs)"
    echo "HDEL hash:all field-$((n - 1))00"
  fi

  if has sets; then
    echo "SADD set:$n a $n"
    echo "SADD set:all $(seq --format 'a-member-of-the-large-set-%g' "${n}00" "${n}59" | xargs)"
    echo "SREM set:all a-member-of-the-large-set-$((n - 1))00"
    echo "ZADD sorted:$n NX 1.5 a -$n b"
    echo "ZADD sorted:all NX $(seq "${n}00" "${n}59" | sed 's/.*/&.25 a-member-of-the-sorted-set-&/' | xargs)"
    echo "ZINCRBY sorted:all 1000 a-member-of-the-sorted-set-100"
  fi

  if has transactions; then printf '%s\n' MULTI "SETNX from:$n -$n" "SETNX to:$n $n" EXEC; fi

  if has lists; then
    echo "SET plain:$n $n"
    echo "RPUSH list:$n first $n"
    echo "LPUSH list:all $(seq --format 'an-element-of-the-large-list-%g' "${n}00" "${n}59" | xargs)"
    echo "RPOP list:all"
    echo "LREM list:all 1 an-element-of-the-large-list-${n}30"
  fi
}

# Commands whose replies have the whole content, in an order that no release may change.
key_reads() {
  local n
  echo "GET counter:all"
  for n in $(seq 20); do
    echo "MGET string:$n expiring:$n deleted:$n from:$n to:$n"
    if has hashes; then
      echo "HMGET hash:$n first second"
      echo "HMGET hash:all $(seq --format field-%g "${n}00" "${n}59" | xargs)"
    fi
    if has sets; then
      echo "SMISMEMBER set:$n a $n"
      echo "SMISMEMBER set:all $(seq --format 'a-member-of-the-large-set-%g' "${n}00" "${n}59" | xargs)"
      echo "ZRANGE sorted:$n 0 -1 WITHSCORES"
    fi
    if has lists; then printf '%s\n' "GET plain:$n" "LRANGE list:$n 0 -1"; fi
  done
  if has hashes; then printf '%s\n' DBSIZE 'HLEN hash:all'; fi
  if has sets; then printf '%s\n' 'SCARD set:all' 'ZRANGE sorted:all 0 -1 WITHSCORES'; fi
  if has lists; then echo 'LRANGE list:all 0 -1'; fi
}

# These commands leave nothing in the state. Their names spread them over the partitions.
cause_snapshots() {
  local round name
  for round in $(seq 500); do
    if has_snapshots "$partitions"; then return; fi
    if has queues; then
      echo "{\"queue\": \"filler-$round\", \"body\": \"$(letters 200000)\"}" >filler
      post "$url/queue/publish" @filler >/dev/null
      request --request DELETE "$url/queue?queue=filler-$round" >/dev/null
    else
      name=$round$(letters 500)
      echo "{\"resource\": \"$name\", \"owner\": \"$name\", \"mode\": \"exclusive\"}" >filler
      repeat 500 "$url/lock/acquire" -H 'Content-Type: application/json'
      request --request DELETE "$url/lock/owner/$name" >/dev/null
    fi
  done
  has_snapshots "$partitions"
}

if has backups; then start_bucket synccluster; fi
for member in 0 1 2; do
  options=(--partitions "$partitions")
  if has redis; then options+=(--redis "$address:3102$member"); fi
  if has sets; then options+=(--durable-keys 'set:*'); fi
  start_member sync "$member" "${options[@]}"
done
await_members

# A new cluster needs a moment to raise its level.
if has queues; then
  for queue in jobs large; do await post "$url/queue/consume" "{\"queue\": \"$queue\"}"; done
fi
if has redis; then
  is_durable() { printf '%s\n' 'SETNX probe:'{1..8}' 1' 'DEL probe:'{1..8} | redis; }
  await is_durable
fi

fill $(seq 10)
cause_snapshots
fill $(seq 11 20)
if has packs; then find 0 -name 'pack*' | grep --quiet .; fi
if has redis; then
  key_reads >acknowledged/reads
  redis <acknowledged/reads >acknowledged/replies
fi

if has backups; then back_up; fi
stop KILL 0 1 2
if has backups; then save_bucket; fi
pack 0 1 2
