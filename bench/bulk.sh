#!/usr/bin/env bash
# INSERT .. SELECT, UPDATE, DELETE and COPY of a million rows, each in one statement, on PostgreSQL and on Isochrone in one run.
# The table has a second index and a foreign key. A scan after each statement waits until its rows are resolved, and is timed apart.
# Meanwhile 8 other clients run pgbench's simple-update, 200 transactions a second in all. Any error ends the run.
#
#   cargo build --release && bench/bulk.sh       one node
#   ROWS=10000000 bench/bulk.sh                  needs about 15 GB of disk
#   NODES=3 bench/bulk.sh                        three nodes, against two synchronous standbys
#   NODES=3 GATEWAY=via bench/bulk.sh            through a node that does not lead the shard
set -euo pipefail
ROWS=${ROWS:-1000000} NODES=${NODES:-1} GATEWAY=${GATEWAY:-iso}
if [ "$NODES" = 1 ]; then . "$(dirname "$0")/lib.sh"; else . "$(dirname "$0")/lib_cluster.sh"; fi
seq "$ROWS" | awk '{ printf "%d\t%d\t%040d\n", $1, $1 % 1000, 0 }' >rows
scan="SELECT 'scan' FROM (SELECT count(pad) FROM t) a, (SELECT count(*) FROM t WHERE g BETWEEN 0 AND 1000) b WHERE a.count = b.count;"
for server in pg "$GATEWAY"; do
  use "$server"
  pgbench -i -q >/dev/null 2>&1
  [ "$server" = pg ] || psql -qX -c "ALTER SHARD 2 TRANSFER LEADER TO 1" >/dev/null
  psql -qX -c "CREATE TABLE p (id int4 PRIMARY KEY)" -c "INSERT INTO p SELECT generate_series(0, 1000)" \
    -c "CREATE TABLE t (id int8 PRIMARY KEY, g int4 REFERENCES p, pad text)" -c "CREATE INDEX ON t (g)"
  pgbench -n -N -c 8 -R 200 -T 3600 --max-tries 10 >/dev/null &
  others=$!
  psql -XAt -v ON_ERROR_STOP=1 <<SQL | awk '/^Time:/ { print tag, $2 / 1000 } { tag = $1 }' >"$server.times"
\timing on
INSERT INTO t SELECT i, i % 1000, repeat('x', 40) FROM generate_series(1, $ROWS) i;
$scan
UPDATE t SET g = g + 1;
$scan
DELETE FROM t;
$scan
\copy t FROM rows
$scan
SQL
  kill "$others"
done
echo "| $ROWS rows | PostgreSQL s | Isochrone s | times as long |"; echo "|---|---|---|---|"
paste pg.times "$GATEWAY.times" | awk '{ printf "| %s | %.1f | %.1f | %.1f |\n", $1, $2, $4, $4 / $2 }'
[ "$NODES" != 1 ] || awk '/^VmHWM/ { printf "\nIsochrone held at most %d MiB.\n", $2 / 1024 }' "/proc/$iso/status"
