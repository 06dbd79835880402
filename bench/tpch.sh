#!/usr/bin/env bash
# The 22 queries of TPC-H on PostgreSQL and on Isochrone in one run, in turns. A cell is the least of RUNS times; results that differ
# end the run. Data and queries come from DuckDB's tpch extension, which is installed from PyPI. This is not an audited TPC-H result.
# Both servers have the primary keys, indexes on lineitem (l_partkey, l_suppkey) and orders (o_custkey), and statistics.
# DuckDB runs first, on its own tables in memory, with a thread for each core. Its results are not compared.
#
#   cargo build --release && bench/tpch.sh
#   SCALE=1 RUNS=1 QUERIES="1 6" bench/tpch.sh
#   PG_SETTINGS="max_parallel_workers_per_gather = 0" bench/tpch.sh       one core for each server
#   NODES=3 bench/tpch.sh       each node leads a third of each large table; PostgreSQL has two standbys
set -euo pipefail
SCALE=${SCALE:-0.05} QUERIES=${QUERIES:-$(seq 22)}
. "$(dirname "$0")/lib_turns.sh"
. "$(dirname "$0")/lib.sh"
python3 -m venv venv
venv/bin/pip install -q duckdb==1.5.5 duckdb-extension-tpch==1.5.5
venv/bin/python - "$SCALE" "$(nproc)" "$RUNS" $QUERIES >times <<'PY'
import duckdb, duckdb_extension_tpch, pathlib, sys, timeit
scale, threads, runs, *queries = sys.argv[1:]
extension = next(pathlib.Path(duckdb_extension_tpch.__file__).parent.rglob("tpch.duckdb_extension"))
db = duckdb.connect(config={"threads": int(threads), "autoinstall_known_extensions": False})
db.execute("SET enable_progress_bar = false")
db.execute(f"LOAD '{extension}'; CALL dbgen(sf = {float(scale)}); EXPORT DATABASE 'tpch' (HEADER false)")
for number, text in db.execute("FROM tpch_queries()").fetchall():
    pathlib.Path(f"tpch/q{number}.sql").write_text(text)
for number in queries:
    text = pathlib.Path(f"tpch/q{number}.sql").read_text()
    print(number, "duck", min(timeit.repeat(lambda: db.execute(text).fetchall(), number=1, repeat=int(runs))))
PY
{
  cat tpch/schema.sql
  for key in region:r_regionkey nation:n_nationkey supplier:s_suppkey customer:c_custkey part:p_partkey \
    partsupp:ps_partkey,ps_suppkey orders:o_orderkey lineitem:l_orderkey,l_linenumber; do
    echo "ALTER TABLE ${key%:*} ADD PRIMARY KEY (${key#*:});"
    echo "\copy ${key%:*} FROM 'tpch/${key%:*}.csv' CSV"
  done
  echo "CREATE INDEX ON lineitem (l_partkey, l_suppkey); CREATE INDEX ON orders (o_custkey); VACUUM ANALYZE;"
} >load.sql
for server in pg iso; do use "$server"; psql -qX -v ON_ERROR_STOP=1 -f load.sql; done
if [ "${NODES:-1}" != 1 ]; then
  settle
  # Tables that have a key in common are split at the same values, and so their ranges meet at a node.
  for key in supplier:s_suppkey customer:c_custkey part:p_partkey partsupp:ps_partkey orders:o_orderkey lineitem:l_orderkey; do
    psql -qX -v ON_ERROR_STOP=1 <<SQL
SELECT max(${key#*:}) / $NODES + 1 AS step FROM ${key%:*} \gset
SELECT format('ALTER TABLE ${key%:*} SPLIT AT VALUES (%s)', n * :step) FROM generate_series(0, $NODES - 1) n \gexec
SELECT format('ALTER SHARD %s TRANSFER LEADER TO %s', shard, 1 + split_part(start_key, '/', 4)::bigint / :step)
FROM isochrone.shards WHERE start_key LIKE '/${key%:*}/primary/%' \gexec
SQL
  done
  echo "Shards by leader: $(sql 'SELECT leader, count(*) FROM isochrone.shards GROUP BY 1 ORDER BY 1' | tr '|\n' ': ')" >&2
fi
for q in $QUERIES; do
  for run in $(seq "$RUNS"); do
    for server in pg iso; do
      use "$server"
      psql -qXAt -v ON_ERROR_STOP=1 -c "SET statement_timeout = '10min'" -c '\timing on' -f "tpch/q$q.sql" -o "$server.rows" |
        awk -v q="$q" -v server="$server" '/^Time:/ { print q, server, $2 / 1000 }' >>times
    done
    diff pg.rows iso.rows >&2 || { echo "Q$q: the results differ" >&2; exit 1; }
  done
done
echo "| TPC-H, scale $SCALE | PostgreSQL s | Isochrone s | times as long | DuckDB s |"; echo "|---|---|---|---|---|"
awk 'function row(name, pg, iso, duck) { printf "| %s | %.3f | %.3f | %.2f | %.3f |\n", name, pg, iso, iso / pg, duck }
  !seen[$1]++ { order[++n] = $1 }
  !(($1, $2) in least) || $3 < least[$1, $2] { least[$1, $2] = $3 }
  END {
    for (i = 1; i <= n; i++) {
      q = order[i]; row("Q" q, least[q, "pg"], least[q, "iso"], least[q, "duck"])
      pg += least[q, "pg"]; iso += least[q, "iso"]; duck += least[q, "duck"]
    }
    row("all", pg, iso, duck)
  }' times
