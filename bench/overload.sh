#!/usr/bin/env bash
# Three nodes under ten times the clients that saturate them: goodput, latency and refusals, and how soon one client's latency is back.
# Fails if an election took place, or if the balances do not agree with the transactions that succeeded.
#
#   cargo build --release && bench/overload.sh
#   TIMEOUT=10s CLIENTS="32 320" bench/overload.sh       TIMEOUT is the sessions' admission_timeout
set -euo pipefail
SECS=${SECS:-10} CLIENTS=${CLIENTS:-10 96 960} TIMEOUT=${TIMEOUT:-200ms} here=$(realpath "$(dirname "$0")")
ulimit -n 4096
. "$here/lib_turns.sh"
NODES=3 rival=
. "$here/lib.sh"
lead_at_node_1
# A split would count as an election.
sql "SET CLUSTER SETTING split_load = 0"
sql "CREATE TABLE accounts (id int PRIMARY KEY, balance int); INSERT INTO accounts SELECT i, 0 FROM generate_series(1, 100000) i"
sql "ANALYZE"
settle

elections() { curl -sf "http://127.0.0.1:{${iso_http// /,}}/metrics" | awk '/^isochrone_consensus_elections_won_total/ { n += $2 } END { print n }'; }
before=$(elections) update="UPDATE accounts SET balance = balance + 1 WHERE id = {id}"
echo "| | clients | done a second | p50, ms | p99, ms | refused a second | first refusal after, p50, ms |"; echo "|---|---|---|---|---|---|---|"
load() { python3 "$here/overload_load.py" "$PGPORT" "$TIMEOUT" "$SECS" "$CLIENTS" "$@" 3>>done; }
load "update" "$update"
load "sum of 5,000 rows, update" "BEGIN ISOLATION LEVEL READ COMMITTED" "SELECT sum(balance) FROM accounts WHERE id > 95000" "$update" COMMIT
[ "$(sql 'SELECT sum(balance) FROM accounts')" = "$(awk '{ n += $1 } END { print n }' done)" ] || fail "the balances do not agree"
[ "$(elections)" = "$before" ] || fail "a leader was lost"
echo; echo "The balances agree, and no leader was lost."
