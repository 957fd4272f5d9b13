# A ShardedDatabase with three routers, and two shards of one instance each. `write` runs this.
#
# The archive also has the settings, as the operator of that release has written them.

database=postgresql://app:app@$address:31020/app
tables=(by_number by_text by_uuid by_range by_list copied unsharded)

write_settings() {
  local topology="[\"$address:31010\", \"$address:31011\", \"$address:31012\"]"
  local sql='CREATE TABLE by_number (key bigint, number int, PRIMARY KEY (key, number));
    CREATE TABLE by_text (key text, number int, PRIMARY KEY (key, number));
    CREATE TABLE by_uuid (key uuid, number int, PRIMARY KEY (key, number));
    CREATE TABLE by_range (key int, number int, PRIMARY KEY (key, number));
    CREATE TABLE by_list (key text, number int, PRIMARY KEY (key, number));
    CREATE TABLE copied (key int, number int, PRIMARY KEY (key, number));
    CREATE TABLE unsharded (key int, number int, PRIMARY KEY (key, number));'

  jq --null-input --argjson topology "$topology" --arg initSql "$sql" '{name: "store", instances: 1, mode: "async", $topology,
    databases: [{name: "app", $initSql}], users: [{name: "app", database: "app"}], parameters: {shared_buffers: "16MB"}}' >database.json
  jq --null-input --argjson topology "$topology" '{shards: 2, $topology, users: ["app"], referenceTables: ["copied"], tables: [
    {table: "by_number", column: "key", hash: {}},
    {table: "by_text", column: "key", hash: {}},
    {table: "by_uuid", column: "key", hash: {}},
    {table: "by_range", column: "key", range: [{shard: 0, to: 10}, {shard: 1, from: 10}]},
    {table: "by_list", column: "key", list: [{shard: 0, values: ["r0", "r1"]}, {shard: 1, values: ["r2"]}]}]}' >sharding.json

  mkdir passwords
  echo app >passwords/app
  echo internal >passwords/quartet
}

# start_instance SHARD. The last digit of the shard's ID gives its ports.
start_instance() {
  local digit=$(($1 % 10))
  local options=(--shard "$1" --id 0 --data "$PWD/shard-$1" --run-dir "$PWD/run-$1" --settings database.json --passwords passwords
    --address "$address:3105$digit" --listen "$address:3105$digit" --http "$address:3106$digit" --admin "$address:3107$digit"
    --admin-token-file token --drain-timeout 1s)
  start "shard-$1" env QUARTET_BACKUPS="$PWD" QUARTET_POSTGRES_BIN=/usr/lib/postgresql/15/bin "$program" postgres "${options[@]}"
}

# Writes the rows with these numbers.
fill() {
  local n index keys
  for n in "$@"; do
    keys=($(((n - 9) * 7777777777)) " clé $n " "$(md5sum <<<"$n" | cut -c-32)" "$n" "r$((n % 3))" "$n" "$n")
    for index in "${!tables[@]}"; do
      echo "INSERT INTO ${tables[index]} (key, number) VALUES ('${keys[index]}', $n);"
      echo "${tables[index]}|${keys[index]}|$n" >>acknowledged/rows
    done
  done | psql --quiet --no-psqlrc --set ON_ERROR_STOP=1 "$database"
}

# A report whose address is too long leaves nothing in the state.
cause_snapshots() {
  { printf '\x2a\xe0\xd4\x03'; letters 60000; } >filler
  repeat 150 "http://$address:31010/topology/report" -H 'Authorization: Bearer token'
  await has_snapshots 1
}

edit_sharding() { jq "$1" sharding.json >next && mv next sharding.json; }
has_moved() { admin 31030 move | tee moves.log | jq --exit-status '.progress.phase == "Done"'; }

# Moves the rows to the shards of generation 1, which have other ranges.
move() {
  local shard
  edit_sharding '.version = "15" | .next = {generation: 1, shards, version, referenceTables, sharding: .tables}
    | .next.sharding[3].range = [{shard: 0, to: 5}, {shard: 1, from: 5}]'
  shards=(256 257)
  for shard in "${shards[@]}"; do start_instance "$shard"; done
  await has_moved

  edit_sharding '.generation = 1 | .tables = .next.sharding | del(.next)'
  stop TERM shard-0 shard-1
}

write_settings
if has differentials; then echo '{"fullEverySeconds": 604800}' >additions.json; fi
for member in 0 1 2; do
  QUARTET_RESTORE_POINT_INTERVAL=5s start_member router "$member" --postgres "$address:3102$member" --settings sharding.json \
    --passwords passwords --topology-token-file token
done
shards=(0 1)
for shard in "${shards[@]}"; do start_instance "$shard"; done
for table in by_number unsharded; do await psql --no-psqlrc "$database" --command "SELECT number FROM $table"; done

fill $(seq 10)
cause_snapshots
# Only one release moves, so that the others have the first generation.
if [ "$commit" = "${FIRST[moves]}" ]; then move; fi
if has backups; then
  # The first segment of WAL is large. It ends before the archive begins.
  for shard in "${shards[@]}"; do
    psql --quiet --no-psqlrc "postgresql://quartet:internal@$address:3105$((shard % 10))/app" --command 'SELECT pg_switch_wal()' \
      --command CHECKPOINT >/dev/null
  done
  start_bucket shardeddatabase
  back_up
fi
fill $(seq 11 15)
if has differentials; then back_up; fi
# A restore has these rows only from the archived WAL.
fill $(seq 16 20)
if has backups; then
  # The first point may have begun before the last write.
  for _ in 1 2; do await is_restorable_after "$(date +%s)"; done
fi

stop TERM "${shards[@]/#/shard-}"
stop KILL 0 1 2
if has backups; then save_bucket; fi
pack 0 1 2 "${shards[@]/#/shard-}" database.json sharding.json passwords
