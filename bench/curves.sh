#!/usr/bin/env bash
# Throughput and p99 of point reads and updates on one node, as one thing grows: clients, shards, rows, tables. The others stay at
# 8 clients, and one table of 100,000 rows that is split by size only. One run a cell; the balances must agree with the updates.
#
#   cargo build --release && bench/curves.sh
#   CLIENTS="1 8" SHARDS= TABLES= ROWS=1000000 bench/curves.sh
set -euo pipefail
SECS=${SECS:-5} CLIENTS=${CLIENTS-1 8 100 1000} SHARDS=${SHARDS-100 1000} TABLES=${TABLES-10000} ROWS=${ROWS-1000000 10000000 100000000}
ulimit -n 4096
. "$(dirname "$0")/lib_turns.sh"
rival=
. "$(dirname "$0")/lib.sh"
server=iso; use iso

fill() { # name, tables, rows of each
  name=$1 tables=$2 rows=$3 updates=0
  for table in $(seq "$tables"); do
    echo "CREATE TABLE $name$table (id int PRIMARY KEY, balance int);"
    for ((at = 0; at < rows; at += 4000)); do
      echo "INSERT INTO $name$table SELECT i, 0 FROM generate_series($((at + 1)), $((at + 4000 < rows ? at + 4000 : rows))) i;"
    done
  done | psql -qX -v ON_ERROR_STOP=1
}

point() { # title, clients; the simple protocol, since a table's name cannot be a parameter
  local statement
  settle
  printf '| %s |' "$1"
  for statement in "SELECT balance FROM $name:t" "UPDATE $name:t SET balance = balance + 1"; do
    printf '\\set t random(1, %d)\n\\set id random(1, %d)\n%s WHERE id = :id\n' "$tables" "$rows" "$statement" >script
    rm -f pgbench_log.*
    metered pgbench -n -T "$SECS" -j 2 -c "$2" -f script --log
    awk '/^tps/ { printf " %.0f |", $3 }' load.out
    cut -d' ' -f3 pgbench_log.* | sort -n | awk '{ us[NR] = $1 } END { printf " %.1f |", us[int(NR * 0.99)] / 1000 }'
  done
  echo
  updates=$((updates + $(awk '/actually processed/ { print $6 }' load.out)))
  [ "$(seq -f "SELECT sum(balance) FROM $name%.0f;" "$tables" | psql -qXAt | awk '{ n += $1 } END { print n }')" = "$updates" ] ||
    fail "$1: the balances do not agree"
}

echo "| | reads/s | p99, ms | updates/s | p99, ms |"; echo "|---|---|---|---|---|"
fill clients 1 100000
for n in $CLIENTS; do point "clients: $n" "$n"; done
for n in $SHARDS; do
  fill "shards${n}_" 1 100000
  sql "ALTER TABLE ${name}1 SPLIT AT VALUES $(seq -s, -f '(%.0f)' 1 $((rows / n)) "$rows")"
  point "shards: $n" 8
done
for n in $ROWS; do fill "rows${n}_" 1 "$n"; point "rows: $n" 8; done
for n in $TABLES; do fill "tables${n}_" "$n" $((100000 / n)); point "tables: $n" 8; done
