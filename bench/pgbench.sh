#!/usr/bin/env bash
# pgbench against Isochrone and PostgreSQL, cell by cell in one run on this machine, both with fsync on.
#
#   cargo build --release && bench/pgbench.sh           (about 12 minutes)
#   SECS=2 RUNS=1 CLIENTS="8" bench/pgbench.sh          a quick look
#
# The servers take turns, RUNS times a cell. Prints the median run of each: transactions per second, and server CPU (user +
# system, all server processes) per transaction; and the failed transactions of all runs. Load generator and servers share the
# cores, so tx/s depend on their number; CPU per transaction much less so. At the end the balances must agree with the history.
# Needs pgbench, psql, initdb, pg_ctl (Debian: postgresql). Removes everything it started.
set -euo pipefail
SECS=${SECS:-3} RUNS=${RUNS:-3} SCALE=${SCALE:-10} CLIENTS=${CLIENTS:-1 8 32}
. "$(dirname "$0")/lib.sh"
for s in pg iso; do use $s; pgbench -i -q -s "$SCALE" >/dev/null 2>&1; done
# Adding the primary keys has rewritten the tables. Isochrone keeps the old rows for a minute, and then removes them.
sleep 65
while before=$(cpu_us "$iso") && sleep 2 && [ $(($(cpu_us "$iso") - before)) -gt 100000 ]; do :; done

cell() { # server, pgbench arguments
  local s=$1 pid before after out n; shift
  use "$s"; pid=$([ "$s" = pg ] && echo "$pg" || echo "$iso")
  before=$(cpu_us "$pid"); out=$(pgbench -n -T "$SECS" -j 2 "$@" 2>&1)
  sleep 0.3 # the last of PostgreSQL's backends is counted when it was reaped
  after=$(cpu_us "$pid")
  n=$(awk '/actually processed/ { split($6, a, "/"); print a[1] }' <<<"$out")
  awk -v n="$n" -v c=$((after - before)) \
    '/failed transactions/ { f = $5 } /^tps/ { t = $3 } END { printf "%.0f %s %.0f\n", t, f, n ? c / n : 0 }' <<<"$out"
}
median() { sort -n "$1" | awk '{ t[NR] = $1; failed += $2; c[NR] = $3 } END { m = int((NR + 1) / 2); print t[m], failed, c[m] }'; }
echo "| workload | clients | PostgreSQL tx/s | Isochrone tx/s | ratio | PostgreSQL us/tx | Isochrone us/tx | failed |"
echo "|---|---|---|---|---|---|---|---|"
row() { # name, clients, pgbench arguments
  local name=$1 clients=$2; shift 2
  rm -f {pg,iso}.cells
  for _ in $(seq "$RUNS"); do for s in pg iso; do cell $s -c "$clients" "$@" >>$s.cells; done; done
  read -r pt pf pc < <(median pg.cells)
  read -r it if ic < <(median iso.cells)
  awk -v n="$name" -v c="$clients" -v pt="$pt" -v it="$it" -v pc="$pc" -v ic="$ic" -v f="$pf/$if" \
    'BEGIN { printf "| %s | %s | %s | %s | %.2f | %s | %s | %s |\n", n, c, pt, it, pt ? it / pt : 0, pc, ic, f }'
}
for c in $CLIENTS; do
  for m in simple extended prepared; do row "select-only, $m" "$c" -S -M $m; done
  for m in simple extended prepared; do row "simple-update, $m" "$c" -N -M $m; done
  for m in simple extended prepared; do row "tpcb-like, $m" "$c" -M $m; done
done
sums="SELECT (SELECT sum(abalance) FROM pgbench_accounts) = (SELECT sum(delta) FROM pgbench_history)
  AND (SELECT sum(tbalance) FROM pgbench_tellers) = (SELECT sum(bbalance) FROM pgbench_branches)"
for s in pg iso; do use $s; [ "$(psql -XAtc "$sums")" = t ] || { echo "the sums of $s do not agree" >&2; exit 1; }; done
echo; echo "The sums agree. Isochrone has $(psql -XAtc 'SELECT count(*) - 1 FROM isochrone.shards') shards of tables."
