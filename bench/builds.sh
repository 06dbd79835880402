#!/usr/bin/env bash
# Two builds of Isochrone in turns: pgbench, inserts, and index reads after a write, at SERIALIZABLE and READ COMMITTED.
#
#   BEFORE=/path/to/isochrone bench/builds.sh           one node each (about 4 minutes)
#   BEFORE=/path/to/isochrone NODES=3 bench/builds.sh   three nodes each; clients use node 1, then node 2
#
# BIN is the newer build. Node 1 leads every shard. Turns and columns are those of pgbench.sh. Needs pgbench and psql.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$0")/lib_turns.sh"
SECS=${SECS:-3} SCALE=${SCALE:-5} CLIENTS=${CLIENTS:-8} NODES=${NODES:-1}
BIN=$(realpath "${BIN:-${CARGO_TARGET_DIR:-target}/release/isochrone}") BEFORE=$(realpath "${BEFORE:?names the older build}")
export PGHOST=127.0.0.1 PGUSER=root PGDATABASE=isochrone PGSSLMODE=disable turns="before iso"
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill -KILL; wait 2>/dev/null; rm -rf "$work"' EXIT
cd "$work"

declare -A pids base=([before]=65 [iso]=66)
gateway=1
use() {
  export PGPORT=5${base[$1]}$gateway
  # shellcheck disable=SC2034 # `metered` reads it.
  read -ra servers <<<"${pids[$1]}"
}
cpu_us() { for pid in "$@"; do cat "/proc/$pid/stat"; done | awk '{ s += $14 + $15 } END { printf "%.0f\n", s * 10000 }'; }

start() { # server, binary
  local at=${base[$1]} join=() i
  [ "$NODES" = 1 ] || join=(--join "$(seq -s, -f "127.0.0.1:7$at%g" "$NODES")")
  for i in $(seq "$NODES"); do
    ISOCHRONE_LOG=warn "$2" start --data "$1$i" --sql "127.0.0.1:5$at$i" --http "127.0.0.1:8$at$i" \
      --cluster "127.0.0.1:7$at$i" --locality "zone=n$i" "${join[@]}" >"$1$i.log" 2>&1 &
    pids[$1]+="$! "
  done
  [ "$NODES" = 1 ] || "$2" init --cluster "127.0.0.1:7${at}1" >/dev/null
  for i in $(seq "$NODES"); do timeout 30 grep -q -m1 ^ready <(tail -n +1 -F --pid=$$ "$1$i.log"); done
  use "$1"
  sql "SET CLUSTER SETTING lease_preferences = '[[+zone=n1]]'"
  metered pgbench -i -I dtpG -q -s "$SCALE"
  sql "CREATE TABLE events (id bigserial PRIMARY KEY, body text)"
  sql "CREATE TABLE orders (id bigserial PRIMARY KEY, code bigserial UNIQUE)"
  for _ in $(seq 120); do
    [ "$(sql 'SELECT count(*) FROM isochrone.shards WHERE leader IS DISTINCT FROM 1 AND shard > 1')" = 0 ] && return
    sleep 0.5
  done
  fail "node 1 does not lead every shard"
}

cell() { # clients, level, pgbench's option for the script
  PGOPTIONS="-c default_transaction_isolation=${2// /\\ }" metered pgbench -n -T "$SECS" -j 2 -c "$1" -M prepared "$3"
  awk '/actually processed/ { n = $6 } /failed transactions/ { f = $5 } /^tps/ { print $3, n, f }' load.out
}

echo "INSERT INTO events (body) VALUES ('an event');" >insert.sql
cat >lookup.sql <<'SQL'
BEGIN;
INSERT INTO orders DEFAULT VALUES RETURNING code \gset
SELECT id FROM orders WHERE code = :code;
COMMIT;
SQL
sed 's/WHERE code = :code/ORDER BY code DESC LIMIT 5/' lookup.sql >newest.sql
start before "$BEFORE"
start iso "$BIN"
settle
header "pgbench -s $SCALE, nodes: $NODES" before
for gateway in $(seq $((NODES > 1 ? 2 : 1))); do
  row "select-only, node $gateway" "$CLIENTS" serializable -bselect-only
  row "serial insert, node $gateway" "$CLIENTS" serializable -finsert.sql
  row "insert and look up, serializable, node $gateway" "$CLIENTS" serializable -flookup.sql
  row "insert and read the newest, read committed, node $gateway" "$CLIENTS" "read committed" -fnewest.sql
  for level in serializable "read committed"; do
    for script in simple-update tpcb-like; do row "$script, $level, node $gateway" "$CLIENTS" "$level" "-b$script"; done
  done
done
