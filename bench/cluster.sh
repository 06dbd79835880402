#!/usr/bin/env bash
# pgbench against three nodes of Isochrone and against PostgreSQL with two synchronous standbys (ANY 1 of 2), cell by cell in
# one run on this machine; all with fsync on, every commit on the disks of two of three.
#
#   cargo build --release && bench/cluster.sh           (about 8 minutes)
#   RUNS=1 CLIENTS="8" bench/cluster.sh                 a quick look
#   SHARD_BYTES=64MB bench/cluster.sh                   several shards, so that commits have two phases
#
# All shards are led by the node that pgbench talks to, as PostgreSQL's clients talk to the primary. Row "via another node" does
# the same through a node that leads nothing. Turns, columns and checks are those of pgbench.sh; CPU is that of all nodes.
# Needs pgbench and PostgreSQL's server (Debian: postgresql). Removes everything it started.
set -euo pipefail
. "$(dirname "$0")/lib_turns.sh"
. "$(dirname "$0")/lib_pgbench.sh"
. "$(dirname "$0")/lib_cluster.sh"
lead_at_node_1
[ -z "${SHARD_BYTES:-}" ] || sql "SET CLUSTER SETTING range_max_bytes = '$SHARD_BYTES'"
load
header "pgbench -s $SCALE, three nodes"
for clients in $CLIENTS; do
  for script in select-only simple-update; do
    row "$script, prepared" "$clients" $script prepared
    turns="pg via" row "$script, prepared, via another node" "$clients" $script prepared
  done
  for protocol in prepared simple; do row "tpcb-like, $protocol" "$clients" tpcb-like $protocol; done
done
check_sums
