#!/usr/bin/env bash
# Single-row writes and linearizable reads on three members of etcd and on three nodes of Isochrone, in turns, all with fsync on.
#
#   cargo build --release && bench/etcd.sh              (about 2 minutes)
#   SECS=2 RUNS=1 NODE_CLIENTS="5 21" bench/etcd.sh     a quick look, with other numbers of clients at each node
#
# Keys are uniformly random, values have 256 bytes. A put is an upsert that counts the row's versions, as etcd does for a key.
# Isochrone's load comes from pgbench, etcd's from etcd_load.py over gRPC. Turns and columns are those of pgbench.sh. At the end
# the versions must add up to the acknowledged puts. Needs etcd and etcdctl (Debian: etcd-server, etcd-client) and PostgreSQL.
set -euo pipefail
SECS=${SECS:-5} NODE_CLIENTS=${NODE_CLIENTS:-64} KEYS=${KEYS:-10000}
bench=$(realpath "$(dirname "$0")")
. "$bench/lib_turns.sh"
hash etcd etcdctl
. "$bench/lib_cluster.sh"
turns="etcd iso" members=() value=$(head -c 192 /dev/urandom | base64 -w 0)
trap 'nodes+=("${members[@]}"); cleanup' EXIT
for i in 1 2 3; do
  etcd --name e$i --data-dir e$i --listen-client-urls http://127.0.0.1:574$i --advertise-client-urls http://127.0.0.1:574$i \
    --listen-peer-urls http://127.0.0.1:774$i --initial-advertise-peer-urls http://127.0.0.1:774$i --quota-backend-bytes $((8 << 30)) \
    --initial-cluster e1=http://127.0.0.1:7741,e2=http://127.0.0.1:7742,e3=http://127.0.0.1:7743 >e$i.log 2>&1 &
  members+=($!)
done
export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=127.0.0.1:5741,127.0.0.1:5742,127.0.0.1:5743
etcdctl --dial-timeout 60s --command-timeout 60s endpoint health >health 2>&1 || { tail health e?.log >&2; fail "etcd does not start"; }

etcd_load() { python3 "$bench/etcd_load.py" --endpoints "$ETCDCTL_ENDPOINTS" --keys "$KEYS" --value="$value" "$@"; }
etcd_load fill >/dev/null
use iso
sql "CREATE TABLE kv (key int PRIMARY KEY, value text, version int8)"
sql "INSERT INTO kv SELECT i, '$value', 1 FROM generate_series(1, $KEYS) i"
echo "\set key random(1, $KEYS)" | tee put >get
echo 'INSERT INTO kv VALUES (:key, :value, 1) ON CONFLICT (key) DO UPDATE SET value = excluded.value, version = kv.version + 1' >>put
echo 'SELECT value, version FROM kv WHERE key = :key \gset' >>get

pgbench_at_each_node() { # clients at a node, script
  local i pids=()
  for i in 1 2 3; do
    pgbench -n -M prepared -T "$SECS" -p 564$i -c "$1" -f "$2" -D value="$value" >node$i.out &
    pids+=($!)
  done
  for i in "${pids[@]}"; do wait "$i" || return; done
  awk '/actually processed/ { n = $6; count += n } /failed transactions/ { failed += $5 }
    /^tps/ && n && n / $3 > seconds { seconds = n / $3 } END { print count / seconds, count, failed }' node?.out
}

cell() { # clients, put or get
  if [ "$server" = etcd ]; then
    servers=("${members[@]}")
    metered etcd_load "$2" --clients $(($1 / 3)) --seconds "$SECS"
  else
    metered pgbench_at_each_node $(($1 / 3)) "$2"
  fi
  tee -a "$server.$2" <load.out
}

settle
header "one row, three nodes" etcd
for clients in $NODE_CLIENTS; do
  for operation in put get; do row $operation $((3 * clients)) $operation; done
done
for server in $turns; do
  if [ "$server" = etcd ]; then
    versions=$(etcdctl get --prefix '' -w fields | awk '/^"Version"/ { n += $3 } END { print n }')
  else
    versions=$(sql "SELECT sum(version) FROM kv")
  fi
  puts=$(awk -v n="$KEYS" '{ n += $2 } END { print n }' "$server.put")
  [ "$versions" = "$puts" ] || fail "$server has $versions versions after $puts puts"
done
echo; echo "The sums agree. $(etcd --version | sed -n 1p)."
