#!/usr/bin/env bash
# Blocks that read a row and then write it, as ORMs send them, on 1, 10 and 100 rows. Each server runs at its default level:
# PostgreSQL at READ COMMITTED, which aborts nothing, and Isochrone at SERIALIZABLE. Columns are those of pgbench.sh.
#
#   cargo build --release && bench/hot_rows.sh
set -euo pipefail
SECS=${SECS:-3} CLIENTS=${CLIENTS:-8}
. "$(dirname "$0")/lib_turns.sh"
. "$(dirname "$0")/lib.sh"
cat >script <<'SQL'
\set id random(1, :rows)
BEGIN;
SELECT n FROM hot WHERE id = :id;
UPDATE hot SET n = n + 1 WHERE id = :id;
COMMIT;
SQL

cell() { # clients, rows
  local rate count failed
  sql "CREATE TABLE hot (id int PRIMARY KEY, n int); INSERT INTO hot SELECT i, 0 FROM generate_series(1, $2) i"
  metered pgbench -n -T "$SECS" -j 2 -c "$1" -D "rows=$2" -f script
  read -r rate count failed < <(awk '/actually processed/ { n = $6 } /failed transactions/ { f = $5 } /^tps/ { print $3, n, f }' load.out)
  [ "$(sql 'SELECT sum(n) FROM hot; DROP TABLE hot')" = "$count" ] || fail "the sum of $server does not agree"
  echo "$rate $count $failed"
}
header "read, then write"
for clients in $CLIENTS; do
  for rows in 1 10 100; do row "rows: $rows" "$clients" "$rows"; done
done
