#!/usr/bin/env bash
# TPC-C on PostgreSQL and on Isochrone in one run, in turns, at READ COMMITTED and at SERIALIZABLE. pgbench is the driver.
#
#   cargo build --release && bench/tpcc.sh
#   WAREHOUSES=2 ITEMS=1000 CUSTOMERS=30 SECS=1 RUNS=1 bench/tpcc.sh     a quick look, with less data than the specification's
#   NODES=3 LEVELS=serializable bench/tpcc.sh                            three nodes, against two synchronous standbys
#
# Tables, population, transactions and mix follow revision 5.11 of the specification. This is not an audited TPC-C result:
# there are no keying or think times, no screens and no foreign keys, and a delivery is not queued.
#
# Turns and columns are those of pgbench.sh. The rate counts all five transactions; 45 % of them are new orders. Serialization
# failures and deadlocks are retried without limit. After each row both databases must pass tpcc/check.sql, and hold exactly
# the orders, payments and deliveries that pgbench has counted. Needs pgbench 15 and PostgreSQL's server.
set -euo pipefail
SECS=${SECS:-10} CLIENTS=${CLIENTS:-1 8 32} LEVELS=${LEVELS:-read_committed serializable} NODES=${NODES:-1}
WAREHOUSES=${WAREHOUSES:-4} ITEMS=${ITEMS:-100000} CUSTOMERS=${CUSTOMERS:-3000} # customers of one district
NAMES=$((CUSTOMERS / 3 < 1000 ? CUSTOMERS / 3 : 1000)) DELIVERED=$((CUSTOMERS * 7 / 10))
bench=$(realpath "$(dirname "$0")")
. "$bench/lib_turns.sh"
. "$bench/tpcc/transactions.sh"
. "$bench/lib.sh"
lead_at_node_1

run_file() {
  psql -qXAt -v ON_ERROR_STOP=1 -v warehouses="$WAREHOUSES" -v items="$ITEMS" -v customers="$CUSTOMERS" -v names="$NAMES" \
    -v delivered="$DELIVERED" -v last_name="$(last_name name)" -f "$bench/tpcc/$1"
}

load() { # PostgreSQL makes the rows, and Isochrone gets a copy
  local server table
  for server in pg iso; do use "$server"; run_file schema.sql; : >"$server.transactions"; done
  use pg; run_file load.sql
  for table in warehouse district customer history orders new_order order_line item stock; do
    (use pg; sql "COPY $table TO STDOUT") | (use iso; sql "COPY $table FROM STDIN")
  done
  for server in pg iso; do use "$server"; sql "VACUUM ANALYZE"; done
  use pg; sql CHECKPOINT
}

cell() { # clients
  # PostgreSQL would scan the small tables. At SERIALIZABLE that locks all of a table, and unrelated transactions conflict.
  [ "$server" != pg ] || local -x PGOPTIONS="-c enable_seqscan=off"
  # The second script is the new order that rolls back: 1 % of them. `check` knows the scripts by their positions.
  metered pgbench -n -M prepared -T "$SECS" -j 2 -c "$1" --max-tries 0 --log --log-prefix transactions \
    -f new_order@4455 -f unused_item@45 -f payment@4300 -f order_status@400 -f delivery@400 -f stock_level@400
  cat transactions.* >>"$server.transactions" && rm transactions.*
  awk '/actually processed/ { n = $6 } /^number of failed/ { f = $5 } /^total number of retries/ { r = $5 }
    /^tps/ { print $3, n, f + r }' load.out
}

check() {
  local server faults counted stored
  for server in pg iso; do
    use "$server"
    faults=$(run_file check.sql)
    [ -z "$faults" ] || fail "$server is not consistent:"$'\n'"$faults"
    counted=$(awk '$3 != "failed" { n[$4]++ } END { printf "%d|%d|%d", n[0], n[2], 10 * n[4] }' "$server.transactions")
    stored=$(sql "SELECT (SELECT count(*) FROM orders) - count(*), (SELECT count(*) FROM history) - count(*), sum(c_delivery_cnt)
      FROM customer")
    [ "$stored" = "$counted" ] || fail "orders, payments and deliveries: $server has $stored, pgbench has counted $counted"
  done
}

load
check
header "TPC-C, scale $WAREHOUSES"
for level in $LEVELS; do
  write_scripts "${level/_/ }"
  for clients in $CLIENTS; do
    settle
    row "${level/_/ }" "$clients"
    check
  done
done
echo; echo "Both databases are consistent."
