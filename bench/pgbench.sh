#!/usr/bin/env bash
# pgbench against Isochrone and PostgreSQL, cell by cell in one run on this machine, both with fsync on.
#
#   cargo build --release && bench/pgbench.sh           (about 12 minutes)
#   SECS=2 RUNS=1 CLIENTS="8" bench/pgbench.sh          a quick look
#   NODES=3 PROTOCOLS=prepared bench/pgbench.sh         three nodes, against two synchronous standbys (ANY 1 of 2)
#   NODES=3 SHARD_BYTES=64MB bench/pgbench.sh           several shards, so that commits have two phases
#
# Node 1 leads every shard, as PostgreSQL's clients talk to the primary. Rows "via another node" use one that leads nothing.
#
# The servers take turns, RUNS times a cell. Prints the median run of each: transactions per second, and server CPU (user +
# system, all server processes) per transaction; and the share of failed transactions in all runs. Load generator and servers share
# the cores, so tx/s depend on their number; CPU per transaction much less so. At the end the balances must agree with the history.
# Needs pgbench and PostgreSQL's server (Debian: postgresql). Removes everything it started.
set -euo pipefail
. "$(dirname "$0")/lib_turns.sh"
. "$(dirname "$0")/lib.sh"
SECS=${SECS:-3} SCALE=${SCALE:-10} CLIENTS=${CLIENTS:-1 8 32} PAUSE=${PAUSE:-65}

load() {
  local server
  for server in pg iso; do use "$server"; metered pgbench -i -q -s "$SCALE"; done
  # Adding the primary keys has rewritten the tables. Isochrone keeps the old rows for a minute, and then removes them.
  sleep "$PAUSE"
  settle
}

cell() { # clients, script, protocol
  metered pgbench -n -T "$SECS" -j 2 -c "$1" -b "$2" -M "$3"
  awk '/actually processed/ { n = $6 } /failed transactions/ { f = $5 } /^tps/ { print $3, n, f }' load.out | tee -a "$PGDATABASE.$2"
}

check_sums() {
  local server written
  for server in pg iso; do
    use "$server"
    written=$(cat "$PGDATABASE".{simple-update,tpcb-like} | awk '{ n += $2 } END { print n }')
    [ "$(sql "SELECT (SELECT sum(abalance) FROM pgbench_accounts) = (SELECT sum(delta) FROM pgbench_history)
      AND (SELECT sum(tbalance) FROM pgbench_tellers) = (SELECT sum(bbalance) FROM pgbench_branches)
      AND (SELECT count(*) FROM pgbench_history) = $written")" = t ] || fail "the sums of $server do not agree"
  done
  echo; echo "The sums agree. Isochrone has $(sql 'SELECT count(*) - 1 FROM isochrone.shards') shards of tables."
}

lead_at_node_1
[ -z "${SHARD_BYTES:-}" ] || sql "SET CLUSTER SETTING range_max_bytes = '$SHARD_BYTES'"
load
header "pgbench -s $SCALE, nodes: ${NODES:=1}"
for clients in $CLIENTS; do
  for script in select-only simple-update tpcb-like; do
    for protocol in ${PROTOCOLS:-simple extended prepared}; do row "$script, $protocol" "$clients" $script $protocol; done
    [ "$NODES" = 1 ] || turns="pg via" row "$script, prepared, via another node" "$clients" $script prepared
  done
done
check_sums
