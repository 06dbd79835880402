#!/usr/bin/env bash
# COPY, index builds and a DELETE on PostgreSQL and on Isochrone, step by step in turns. The first steps are those of a dump's restore.
# The secondary keys are scattered. At the end Isochrone's indexes must agree with their tables.
#
#   cargo build --release && bench/loads.sh      one node, 2 million rows
#   NODES=3 GATEWAY=via ROWS=200000 bench/loads.sh     three nodes, through one that leads nothing
set -euo pipefail
ROWS=${ROWS:-2000000} NODES=${NODES:-1} GATEWAY=${GATEWAY:-iso}
. "$(dirname "$0")/lib_turns.sh"
. "$(dirname "$0")/lib.sh"
lead_at_node_1
seq "$ROWS" | awk '{ printf "%d\t%d\t%d\t%040d\n", $1, $1 * 7919 % 1000, $1 * 48271 % 2147483647, $1 }' >rows

step() { # title, commands of psql
  local server began
  printf '| %s |' "$1"; shift
  for server in pg "$GATEWAY"; do
    use "$server"; began=$EPOCHREALTIME
    psql -qX -v ON_ERROR_STOP=1 "${@/#/--command=}" >/dev/null
    awk "BEGIN { printf \" %.2f |\", $EPOCHREALTIME - $began }"
  done
  echo; settle
}

keys="(id int8 PRIMARY KEY, g int, u int UNIQUE, pad text)"
echo "| Seconds for $ROWS rows | PostgreSQL | Isochrone |"; echo "|---|---|---|"
step "COPY without keys, and a scan" "CREATE TABLE a (id int8, g int, u int, pad text)" '\copy a FROM rows' "SELECT count(*) FROM a"
step "ADD PRIMARY KEY" "ALTER TABLE a ADD PRIMARY KEY (id)"
step "ADD UNIQUE" "ALTER TABLE a ADD UNIQUE (u)"
step "CREATE INDEX" "CREATE INDEX ON a (g)"
step "CREATE UNIQUE INDEX" "CREATE UNIQUE INDEX ON a (u)"
step "COPY with two keys, and a scan" "CREATE TABLE b $keys" '\copy b FROM rows' "SELECT count(*) FROM b"
step "COPY with two keys, in the transaction that makes the table" BEGIN "CREATE TABLE c $keys" '\copy c FROM rows' COMMIT
for table in a b c; do [ "$(sql "SELECT count(*) FROM $table")" = "$ROWS" ] || fail "$table lacks rows"; done
step "pgbench -i" "\\! pgbench -i -q -s $(((ROWS + 99999) / 100000)) 2>/dev/null"
step "A scan of a table with two keys" "SELECT count(pad) FROM b"
step "DELETE of every second row" "DELETE FROM b WHERE g % 2 = 0"
step "The scan after it" "SELECT count(pad) FROM b"
[ "$(sql 'SELECT count(*) FROM pgbench_accounts')" -ge "$ROWS" ] || fail "pgbench has failed"
[ "$(sql 'SELECT count(*) FROM isochrone.index_faults')" = 0 ] || fail "an index does not agree with its table"
