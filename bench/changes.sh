#!/usr/bin/env bash
# The global log: what followers cost pgbench, how late they are, and how fast a slot catches up beside PostgreSQL's.
#   bench/changes.sh [SECONDS [PART..]]      parts: catch_up, followers
set -euo pipefail
seconds=${1:-10} parts=${*:2}
PG_SETTINGS='wal_level = logical'
. "$(dirname "$0")/lib.sh"
q() { psql -qXAt -v ON_ERROR_STOP=1 -c "$1"; }
load() { pgbench -n -N -M prepared --max-tries 10 "$@" | awk '/actually processed/ { print $NF + 0 }'; }
follow() { # so many times at once
  seq "$1" | sed 's|.*|url = http://127.0.0.1:8542/changes|' |
    curl -sNZ --parallel-immediate --parallel-max 100 -m $((seconds + 2)) -K - 2>/dev/null || true
}
delays='import sys, time
ms = sorted(time.time() * 1e3 - float(line[15:31]) / 1e3 for line in sys.stdin if "\"seq\": 1," in line) or [0]
print(f"; {len(ms)} seen, delay p50 {ms[len(ms) // 2]:.0f} ms, p99 {ms[len(ms) * 99 // 100]:.0f} ms", end="")'

cell() { # followers, arguments of pgbench
  local pids=() before count n
  if [ "$1" -gt 1 ]; then follow $(($1 - 1)) >/dev/null & pids+=($!); fi
  if [ "$1" -gt 0 ]; then follow 1 | python3 -c "$delays" & pids+=($!); fi
  [ "$1" = 0 ] || sleep 0.7
  before=$(cpu_us "$iso")
  count=$(load -T "$seconds" "${@:2}")
  echo -n "$shards shards, $1 followers, ${*:2}: $count transactions, $((count / seconds)) a second, $((($(cpu_us "$iso") - before) / count)) us of CPU each"
  for n in "${pids[@]}"; do wait "$n"; done
  echo
}

followers() {
  use iso
  pgbench -i -q -s 1 2>/dev/null
  shards=1
  cell 1 -R 20
  for n in 0 1 0 1; do cell "$n" -c 32; done
  for n in 0 1 0 1 10 100; do cell "$n" -c 8; done
  for shards in 10 100; do
    q "ALTER TABLE pgbench_accounts SPLIT AT VALUES $(seq -s, -f '(%.0f)' $((100000 / shards)) $((100000 / shards)) 99999)" >/dev/null
    for n in 0 1 0 1; do cell "$n" -c 8; done
  done
}

drain() { # what is in the slot
  local began lines
  began=$(date +%s%N)
  lines=$("$PG/pg_recvlogical" -d "$PGDATABASE" -S s --start -n -E "$(q 'SELECT pg_current_wal_lsn()')" -f - | grep -c ^table)
  echo "$server catches up on $1: $lines changes, $((lines * 1000000000 / ($(date +%s%N) - began))) a second"
}

catch_up() {
  for server in pg iso; do
    use "$server"
    pgbench -i -q -s 1 2>/dev/null
    q "SELECT pg_create_logical_replication_slot('s', 'test_decoding')" >/dev/null
    load -c 8 -t 5000 >/dev/null
    drain pgbench
    for rounds in 3 12; do
      for _ in $(seq "$rounds"); do q 'UPDATE pgbench_accounts SET abalance = abalance + 1'; done
      drain "$rounds updates of all rows"
    done
    q "SELECT pg_drop_replication_slot('s')" >/dev/null
  done
}

for part in ${parts:-followers catch_up}; do "$part"; done
