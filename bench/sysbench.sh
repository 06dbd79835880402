#!/usr/bin/env bash
# sysbench's oltp_* scripts, unmodified, against Isochrone and PostgreSQL, cell by cell in one run on this machine, both
# with fsync on.
#
#   cargo build --release && bench/sysbench.sh           (about 8 minutes)
#   SECS=2 RUNS=1 THREADS=8 bench/sysbench.sh            a quick look
#   NODES=3 bench/sysbench.sh                            three nodes, against two synchronous standbys
#
# Turns and columns are those of pgbench.sh. Each run has a new table, which must agree with sysbench's count afterwards.
# Load generator and servers share the cores. Needs sysbench and PostgreSQL's server. Removes everything it started.
set -euo pipefail
SECS=${SECS:-5} THREADS=${THREADS:-4} ROWS=${ROWS:-100000} NODES=${NODES:-1}
SCRIPTS=${SCRIPTS:-point_select read_only update_index update_non_index insert delete write_only read_write}
. "$(dirname "$0")/lib_turns.sh"
. "$(dirname "$0")/lib.sh"
lead_at_node_1

cell() { # threads, script
  local sum rate count errors agrees
  local sysbench=(sysbench "oltp_$2" --db-driver=pgsql --pgsql-host=127.0.0.1 --pgsql-port="$PGPORT" --pgsql-user=root
    --pgsql-db="$PGDATABASE" --tables=1 --table-size="$ROWS" --threads="$1" --time="$SECS")
  metered "${sysbench[@]}" prepare
  sum=$(sql "SELECT sum(k) FROM sbtest1")
  metered "${sysbench[@]}" run
  read -r rate count errors < <(tr -d '(' <load.out | awk '/transactions:/ { n = $2; t = $3 } /ignored errors:/ { print t, n, $3 }')
  case $2 in
    update_index) agrees="sum(k) = $sum + $count" ;;
    insert) agrees="count(*) = $ROWS + $count" ;;
    delete) agrees="count(*) BETWEEN $ROWS - $count AND $ROWS - 1" ;;
    *) agrees="count(*) = $ROWS" ;;
  esac
  [ "$(sql "SELECT $agrees FROM sbtest1")" = t ] || fail "$2: $agrees does not hold on $server"
  "${sysbench[@]}" cleanup >/dev/null
  echo "$rate $count $errors"
}
header oltp_
for script in $SCRIPTS; do row "$script" "$THREADS" "$script"; done
