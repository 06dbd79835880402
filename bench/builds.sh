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
export turns="before iso"
# shellcheck source=/dev/null
rival=--before=${BEFORE:?names the older build} . "$(dirname "$0")/lib.sh"

load() { # server
  lead_at_node_1 "$1"
  metered pgbench -i -I dtpG -q -s "$SCALE"
  sql "CREATE TABLE events (id bigserial PRIMARY KEY, body text)"
  sql "CREATE TABLE orders (id bigserial PRIMARY KEY, code bigserial UNIQUE)"
  lead_at_node_1 "$1"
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
load before
load iso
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
