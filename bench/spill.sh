#!/usr/bin/env bash
# Queries that do not fit in memory, on PostgreSQL and on Isochrone in turns. Results that differ end the run.
#   cargo build --release && bench/spill.sh [ROWS]
set -euo pipefail
rows=${1:-1000000} MEMORY=${MEMORY:-128MB} PG_SETTINGS='max_parallel_workers_per_gather = 0'
. "$(dirname "$0")/lib.sh"
q() { psql -qXAt -v ON_ERROR_STOP=1 "$@"; }
for server in pg iso; do
  use "$server"
  q -c 'CREATE TABLE t (id int PRIMARY KEY, k int, s text)' \
    -c "INSERT INTO t SELECT g, g::int8 * 7919 % ($rows * 7 / 10 + 1), md5(g::text) FROM generate_series(1, $rows) g" \
    -c 'SELECT count(*) FROM t' -c ANALYZE >/dev/null
done
while IFS=: read -r name sql; do
  for server in pg iso; do
    use "$server"
    echo "$name, $server: $(q -o "$server.rows" -c '\timing on' -c "$sql")"
  done
  diff pg.rows iso.rows
done <<'SQL'
ORDER BY:SELECT md5(string_agg(left(s, 1), '')) FROM (SELECT s FROM t ORDER BY s OFFSET 0) q
GROUP BY:SELECT count(*), sum(n * k) FROM (SELECT k, count(*) n FROM t GROUP BY k) q
DISTINCT:SELECT count(*) FROM (SELECT DISTINCT s FROM t) q
hash join:SELECT count(*), sum(a.k - b.id) FROM t a JOIN t b ON a.s = b.s
SQL
grep VmHWM "/proc/$iso/status"
