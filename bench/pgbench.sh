#!/usr/bin/env bash
# pgbench against Isochrone and PostgreSQL, cell by cell in one run on this machine, both with fsync on.
#
#   cargo build --release && bench/pgbench.sh           (about 12 minutes)
#   SECS=2 RUNS=1 CLIENTS="8" bench/pgbench.sh          a quick look
#
# The servers take turns, RUNS times a cell. Prints the median run of each: transactions per second, and server CPU (user +
# system, all server processes) per transaction; and the share of failed transactions in all runs. Load generator and servers share
# the cores, so tx/s depend on their number; CPU per transaction much less so. At the end the balances must agree with the history.
# Needs pgbench, psql, initdb, pg_ctl (Debian: postgresql). Removes everything it started.
set -euo pipefail
. "$(dirname "$0")/lib_turns.sh"
. "$(dirname "$0")/lib_pgbench.sh"
. "$(dirname "$0")/lib.sh"
load
header "pgbench -s $SCALE"
for clients in $CLIENTS; do
  for script in select-only simple-update tpcb-like; do
    for protocol in simple extended prepared; do row "$script, $protocol" "$clients" $script $protocol; done
  done
done
check_sums
