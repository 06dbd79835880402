#!/usr/bin/env bash
# INSERT .. SELECT, UPDATE, DELETE and COPY of a million rows, each in one statement, on PostgreSQL and on Isochrone in one run.
# Meanwhile 8 other clients run pgbench's simple-update, 200 transactions a second in all. Any error ends the run.
#
#   cargo build --release && bench/bulk.sh       one node
#   NODES=3 bench/bulk.sh                        three nodes, against two synchronous standbys
#   NODES=3 GATEWAY=via bench/bulk.sh            through a node that does not lead the shard
set -euo pipefail
ROWS=${ROWS:-1000000} NODES=${NODES:-1} GATEWAY=${GATEWAY:-iso}
if [ "$NODES" = 1 ]; then . "$(dirname "$0")/lib.sh"; else . "$(dirname "$0")/lib_cluster.sh"; fi
seq "$ROWS" | awk '{ printf "%d\t%d\t%040d\n", $1, $1 % 1000, 0 }' >rows
for server in pg "$GATEWAY"; do
  use "$server"
  pgbench -i -q >/dev/null 2>&1
  [ "$server" = pg ] || psql -qX -c "ALTER SHARD 2 TRANSFER LEADER TO 1" >/dev/null
  psql -qX -c "CREATE TABLE t (id int8 PRIMARY KEY, g int4, pad text)"
  pgbench -n -N -c 8 -R 200 -T 3600 --max-tries 10 >/dev/null &
  others=$!
  psql -X -v ON_ERROR_STOP=1 <<SQL | awk '/^Time:/ { print tag, $2 / 1000 } { tag = $1 }' >"$server.times"
\timing on
INSERT INTO t SELECT i, i % 1000, repeat('x', 40) FROM generate_series(1, $ROWS) i;
UPDATE t SET g = g + 1;
DELETE FROM t;
\copy t FROM rows
SQL
  kill "$others"
done
echo "| $ROWS rows | PostgreSQL s | Isochrone s | times as long |"; echo "|---|---|---|---|"
paste pg.times "$GATEWAY.times" | awk '{ printf "| %s | %.1f | %.1f | %.1f |\n", $1, $2, $4, $4 / $2 }'
