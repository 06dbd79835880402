#!/usr/bin/env bash
# INSERT .. SELECT, UPDATE, DELETE and COPY of a million rows, each in one statement, on PostgreSQL and on Isochrone in one run.
# The table has a second index and a foreign key. Each statement is followed by two scans of table and index.
# The first should take at most three times the second, although the rows are still being resolved.
# Meanwhile 8 other clients run pgbench's simple-update, 200 transactions a second in all. Any error ends the run.
#
#   cargo build --release && bench/bulk.sh       one node
#   ROWS=10000000 MEMORY=1GB bench/bulk.sh       needs about 15 GB of disk
#   STEPS="copy scan new insert" bench/bulk.sh   other steps; `new` goes on with a new table
#   STEPS="copy scan pause scan" bench/bulk.sh   `pause` waits PAUSE seconds, for the resolution
#   NODES=3 bench/bulk.sh                        three nodes, against two synchronous standbys
#   NODES=3 GATEWAY=via bench/bulk.sh            through a node that does not lead the shard
set -euo pipefail
ROWS=${ROWS:-1000000} NODES=${NODES:-1} GATEWAY=${GATEWAY:-iso}
STEPS=${STEPS:-insert scan update scan delete scan copy scan}
. "$(dirname "$0")/lib.sh"
seq "$ROWS" | awk '{ printf "%d\t%d\t%040d\n", $1, $1 % 1000, 0 }' >rows
statements() {
  local tables=0 t
  for step in new $STEPS; do
    case $step in
      new) t=t$((tables += 1))
        printf '%s\n' '\timing off' "CREATE TABLE $t (id int8 PRIMARY KEY, g int4 REFERENCES p, pad text); CREATE INDEX ON $t (g);" '\timing on' ;;
      insert) echo "INSERT INTO $t SELECT i, i % 1000, repeat('x', 40) FROM generate_series(1, $ROWS) i;" ;;
      update) echo "UPDATE $t SET g = g + 1;" ;;
      delete) echo "DELETE FROM $t;" ;;
      copy) echo "\copy $t FROM rows" ;;
      # Divides by zero if table and index differ.
      scan)
        for name in scan rescan; do
          echo "SELECT repeat('$name', 1 / (count(pad) = (SELECT count(*) FROM $t WHERE g BETWEEN 0 AND 1000))::int) FROM $t;"
        done ;;
      pause)
        printf '%s\n' '\timing off' "SELECT pg_sleep(${PAUSE:-60}) WHERE current_database() = 'isochrone';"
        printf '%s\n' '\timing on' ;;
      *) echo "no such step: $step" >&2; exit 2 ;;
    esac
  done
}
statements >steps.sql
for server in pg "$GATEWAY"; do
  use "$server"
  pgbench -i -q >/dev/null 2>&1
  [ "$server" = pg ] || psql -qX -c "ALTER SHARD 2 TRANSFER LEADER TO 1" >/dev/null
  psql -qX -c "CREATE TABLE p (id int4 PRIMARY KEY)" -c "INSERT INTO p SELECT generate_series(0, 1000)"
  pgbench -n -N -c 8 -R 200 -T 3600 --max-tries 10 >/dev/null &
  others=$!
  psql -XAt -v ON_ERROR_STOP=1 -f steps.sql | tee "$server.out" | awk '/^Time:/ { print tag, $2 / 1000 } { tag = $1 }' >"$server.times"
  kill "$others"
done
echo "| $ROWS rows | PostgreSQL s | Isochrone s | times as long | first scan to second |"; echo "|---|---|---|---|---|"
paste pg.times "$GATEWAY.times" | awk '{
  printf "| %s | %.2f | %.2f | %.1f | %s |\n", $1, $2, $4, $4 / $2, $1 == "rescan" ? sprintf("%.1f", first / $4) : ""
  first = $4
}'
[ "$NODES" != 1 ] || awk '/^VmHWM/ { printf "\nIsochrone held at most %d MiB.\n", $2 / 1024 }' "/proc/$iso/status"
