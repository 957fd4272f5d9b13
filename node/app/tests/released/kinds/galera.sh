# A GaleraCluster with one member. `write` runs this.
#
# The archive also has the settings, as the operator of that release has written them.

sql() { mariadb --no-defaults --host "$address" --user app --password=app --default-character-set utf8mb4 --batch --skip-column-names "$@" shop; }
is_in_state() { admin 31030 member | tee acknowledged/report | jq --exit-status ".state == \"$1\""; }

# Writes the rows with these numbers.
fill() {
  local n
  for n in "$@"; do
    echo "INSERT INTO items VALUES ($n, 'clé $n'), (-$n, 'deleted'); DELETE FROM items WHERE id = -$n;"
    echo "CREATE TABLE t$n (id INT PRIMARY KEY); INSERT INTO t$n VALUES ($n); DROP TABLE IF EXISTS t$((n - 1));"
  done | sql
}

# The archive gets a new point only after a write.
is_archived_after() { sql --execute 'UPDATE ticks SET count = count + 1' && is_restorable_after "$1"; }

jq --null-input --arg address "$address" '{name: "shop", namespace: "default", clusterName: "shop", members: [$address],
  sst: "mariabackup", schema: "1", users: [{name: "app", database: "shop"}], proxy: {balance: "roundrobin"}, databases: [{name: "shop",
  initSql: "CREATE TABLE items (id INT PRIMARY KEY, name TEXT) CHARSET utf8mb4; CREATE TABLE ticks (count INT PRIMARY KEY)"}]}' >settings.json
mkdir passwords run
printf app >passwords/app
printf 1 | tee passwords/quartet.revision >passwords/quartet.schema

if has backups; then start_bucket galeracluster; fi
if has zstd; then jq '{backup: {target: ., options: {zstd: true}}}' backup.json >backup-options.json; fi
if has binlogs; then export QUARTET_RESTORE_POINT_INTERVAL=1s; fi
touch server.cnf
if has gtids; then echo 'wsrep_gtid_mode = ON' >server.cnf; fi
export QUARTET_SERVER_CONFIG=$(<server.cnf)

# The manager loads the time zones of this machine. All of them would take megabytes.
mkdir zones
cp /usr/share/zoneinfo/Europe/Berlin zones/

# As in a pod, the manager is the first process, and its user has the name `mysql`. Its server listens only on this address.
provider="pc.recovery=no;gcache.size=16M;ist.recv_addr=$address:4568;gmcast.listen_addr=tcp://$address:4567"
start manager env QUARTET_BACKUPS="$PWD" TMPDIR="$PWD/run" \
  unshare --mount sh -c 'mount --bind zones /usr/share/zoneinfo && exec "$@"' sh \
  unshare --user --map-user=mysql --map-group=mysql --pid --mount-proc --kill-child=TERM \
  "$program" galera --id 0 --pod-ip "$address" --data "$PWD/0" --run-dir "$PWD/run" --settings settings.json \
  --passwords passwords --admin-token-file token --http "$address:31010" --admin "$address:31030" --drain-timeout 1s \
  --server-option "bind_address=$address,innodb_log_file_size=16M,wsrep_provider_options=\"$provider\""
await is_in_state Empty
admin 31030 bootstrap --data "$(jq '{operation: .run, incarnation, run}' acknowledged/report)" >/dev/null
await is_in_state Synced
await sql --execute 'INSERT IGNORE INTO ticks VALUES (0)'

fill $(seq 10)
# A restore has the other rows only from the archived binary logs.
if has binlogs; then back_up; fi
fill $(seq 11 20)
if has binlogs; then
  for _ in 1 2; do await is_archived_after $(($(date +%s) + 1)); done
elif has backups; then
  back_up
fi
await test -e 0/manager/history.json
await is_in_state Synced

# `unshare` ends when the manager has stopped its server.
kill -TERM "$(pgrep --parent "${running[manager]}")"
wait "${running[manager]}"
unset 'running[manager]'
if has backups; then save_bucket; fi
pack 0 settings.json server.cnf passwords
