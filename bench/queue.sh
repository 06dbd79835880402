#!/usr/bin/env bash
# What a job costs in a new queue, and after JOBS (a million) were done, at default settings. One queue
# deletes its jobs; the other sets a state column that has a partial index. The million is done in batches of
# BATCH.
#
#   cargo build --release && bench/queue.sh     one node
#   NODES=3 bench/queue.sh                      three nodes; the client uses node 1, wherever the leaders are
#
# Times are medians of SAMPLES jobs in milliseconds: "job" inserts a job and takes it, and "poll" looks for
# one in the empty queue. "Worst" is the slowest job afterwards. Fails if a job then costs more than twice the
# first.
set -euo pipefail
JOBS=${JOBS:-1000000} BATCH=${BATCH:-20000} SAMPLES=${SAMPLES:-500} NODES=${NODES:-1}
# shellcheck source=/dev/null
rival='' . "$(dirname "$0")/lib.sh"
use iso

sql() { psql -qXAt -v ON_ERROR_STOP=1 -c "$1"; }

latency() { # statements; prints the median and the maximum
  printf '%s;\n' "$@" >script
  rm -f pgbench_log.*
  pgbench -n -l -t "$SAMPLES" -f script >pgbench.out 2>&1 || { cat pgbench.out >&2; return 1; }
  sort -nk3 pgbench_log.* | awk '{ ms[NR] = $3 / 1000 } END { print ms[int((NR + 1) / 2)], ms[NR] }'
}

status=0
queue() { # table, the condition of waiting jobs, the statement that finishes jobs
  local poll="SELECT id FROM $1 WHERE $2 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED" times=() n
  local job=("INSERT INTO $1 (note) VALUES ('next')" "$3 WHERE id = ($poll)")
  times+=("$(latency "$poll")")
  times+=("$(latency "${job[@]}")")
  for ((n = 0; n < JOBS; n += BATCH)); do
    sql "INSERT INTO $1 (note) SELECT 'bulk' FROM generate_series(1, $BATCH)"
    sql "$3 WHERE $2"
  done
  times+=("$(latency "${job[@]}")")
  times+=("$(latency "$poll")")
  [ "$(sql "SELECT count(*) FROM $1 WHERE $2")" = 0 ] || { echo "jobs are left in $1" >&2; exit 1; }
  awk '{ printf "| %s | %.2f | %.2f | %.2f | %.2f | %.2f | %.1f |\n", $1, $4, $6, $6 / $4, $2, $8, $7
         exit ($6 > 2 * $4) }' <<<"$1 ${times[*]}" || status=1
}

sql "CREATE TABLE by_deletion (id bigserial PRIMARY KEY, note text)"
sql "CREATE TABLE by_state (id bigserial PRIMARY KEY, state text NOT NULL DEFAULT 'ready', note text)"
sql "CREATE INDEX ON by_state (id) WHERE state = 'ready'"
echo "| nodes: $NODES | job at first | after $JOBS | ratio | poll at first | afterwards | worst |"
echo "|---|--:|--:|--:|--:|--:|--:|"
queue by_deletion true "DELETE FROM by_deletion"
queue by_state "state = 'ready'" "UPDATE by_state SET state = 'done'"
exit "$status"
