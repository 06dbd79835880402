#!/usr/bin/env bash
# The global log: what followers cost pgbench, how late they are, how fast a slot catches up beside PostgreSQL's, and what the disk
# holds while a consumer is away.
#   bench/changes.sh [--control] [SECONDS [PART..]]
# Parts: cost, followers, retention, delay, slot_cost, catch_up. The part `quick` is a short run of the last three.
# Only those take NODES=3, and --control, which puts PostgreSQL in Isochrone's place. `delay` needs psycopg 3.
# ROUNDS: how often `cost` and `slot_cost` run pgbench without and with a follower or a slot, in turns.
set -euo pipefail
PG_SETTINGS='wal_level = logical' here=$(realpath "$(dirname "$0")")
. "$here/lib.sh"
subject=iso reader=iso http=${http_ports[0]}
if [ "${1:-}" = --control ]; then subject=pg && shift; fi
seconds=${1:-10} parts=${*:2}
if [ "$subject ${NODES:-1}" != "iso 1" ]; then
  parts=${parts:-quick}
  [[ ! " $parts " =~ \ (cost|followers|retention)\  ]] || { echo "this part needs one node of Isochrone" >&2; exit 2; }
fi
lead_at_node_1
[ "${NODES:-1}" = 1 ] || reader=via http=${http_ports[1]} # Delays are those at a node that leads no shard.
q() { psql -qXAt -v ON_ERROR_STOP=1 -c "$1"; }
load() { pgbench -n -N -M prepared --max-tries 10 "$@" | awk '/actually processed/ { print $NF + 0 }'; }
follow() { # so many times at once
  seq "$1" | sed "s|.*|url = http://127.0.0.1:$http/changes|" |
    curl -sNZ --parallel-immediate --parallel-max 100 -m $((seconds + 2)) -K - 2>/dev/null || true
}
delays='import sys, time
ms = sorted(time.time() * 1e3 - float(line[15:31]) / 1e3 for line in sys.stdin if "\"seq\": 1," in line) or [0]
print(f"; {len(ms)} seen, delay p50 {ms[len(ms) // 2]:.0f} ms, p99 {ms[len(ms) * 99 // 100]:.0f} ms", end="")'

tables() { # pgbench's, with the accounts in so many shards, no fewer than before; the last one has the history too
  use iso
  [ -n "${shards:-}" ] || pgbench -i -q -s 1 -I dtpg 2>/dev/null
  shards=$1
  [ "$1" = 1 ] || q "ALTER TABLE pgbench_accounts SPLIT AT VALUES $(seq -s, -f '(%.0f)' $((100000 / $1)) $((100000 / $1)) 99999)" >/dev/null
}

cell() { # followers, arguments of pgbench
  local before count
  if [ "$1" -gt 1 ]; then follow $(($1 - 1)) | wc -c >others & fi
  follow 1 | tee >(wc -c >one) | python3 -c "$delays" >delays &
  sleep 0.7
  before=$(cpu_us "$iso")
  count=$(load -T "$seconds" "${@:2}")
  echo -n "$shards shards, $1 followers, ${*:2}: $count transactions, $((count / seconds)) a second, $((($(cpu_us "$iso") - before) / count)) us of CPU each"
  wait $(jobs -p)
  cat delays
  [ "$1" = 1 ] || awk -v n=$(($1 - 1)) -v one="$(<one)" '{ printf "; the others got %.1f %% as many bytes", 100 * $1 / n / one }' others
  echo
}

followers() {
  tables 1
  cell 1 -R 20
  cell 1 -c 32
  for n in 1 10 100; do cell "$n" -c 8; done
  for n in 10 100; do tables "$n" && cell 1 -c 8; done
}

# The machine's speed varies by more than a follower costs. So there are many turns, and the median of their ratios. The follower
# is 200 ms behind: that much of its work falls outside of a turn.
cost() {
  local clients without with follower
  tables 1
  for clients in 8 32; do
    for _ in $(seq "${ROUNDS:-15}"); do
      without=$(load -T "$seconds" -c "$clients")
      curl -sN http://127.0.0.1:$http/changes >/dev/null & follower=$!
      with=$(load -T "$seconds" -c "$clients")
      kill "$follower"
      echo "$with $without"
    done | ratios "$clients clients with a follower"
  done
}

ratios() { # title; reads the transactions with and without, a line for each turn
  awk '{ print $1 / $2, $0 }' | sort -n | awk -v title="$1" -v s="$seconds" '{ r[NR] = $1; with += $2; without += $3 } END {
    printf "%s: %.2f as many transactions (quartiles %.2f and %.2f); %d and %d a second\n",
      title, r[int((NR + 1) / 2)], r[int((NR + 3) / 4)], r[int((3 * NR + 1) / 4)], with / NR / s, without / NR / s }'
}

create_slot() { q "SELECT pg_create_logical_replication_slot('s', 'test_decoding')" >/dev/null; }
drop_slot() { # once the server has seen its reader leave
  for _ in $(seq 100); do [ "$(q 'SELECT bool_or(active) FROM pg_replication_slots')" = f ] && break; sleep 0.1; done
  q "SELECT pg_drop_replication_slot('s')" >/dev/null
}

slot_cost() {
  local without with
  use "$subject"
  pgbench -i -q -s 1 -I dtpg 2>/dev/null
  for _ in $(seq "${ROUNDS:-15}"); do
    without=$(load -T "$seconds" -c 8)
    create_slot
    with=$(load -T "$seconds" -c 8)
    drop_slot
    echo "$with $without"
  done | ratios "$subject, 8 clients with an unread slot"
}

delay() {
  local port
  use "$subject"
  port=$([ "$subject" = pg ] || use "$reader"; echo "$PGPORT")
  q 'CREATE TABLE ticks (tick text)'
  if [ "$subject" = iso ]; then
    echo -n "iso, delay over HTTP: "
    python3 "$here/changes_delay.py" "$seconds" curl -sSN "http://127.0.0.1:$http/changes"
  fi
  create_slot
  echo -n "$subject, delay of a slot: "
  python3 "$here/changes_delay.py" "$seconds" "$PG/pg_recvlogical" -p "$port" -d "$PGDATABASE" -S s --start -n -F 0 -f -
  drop_slot
  q 'DROP TABLE ticks'
}

# 5 MB of rows are rewritten every second, and nobody reads the slot.
retention() {
  local second
  use iso
  q "CREATE TABLE away AS SELECT g id, 0 n, (SELECT string_agg(md5(g || '.' || i), '') FROM generate_series(1, 32) i) v FROM generate_series(1, 5000) g"
  q "ALTER DATABASE isochrone CONFIGURE ZONE USING gc.ttlseconds = 5"
  psql -qXAt -c "SET max_slot_retention_size = '100MB'" -c "SELECT pg_create_logical_replication_slot('away', 'test_decoding')" >/dev/null
  for second in $(seq 300); do
    sleep 1 & q "UPDATE away SET n = n + 1"
    wait $!
    [ $((second % 20)) != 0 ] ||
      echo "$((second * 5)) MB written, MB on disk: $(cd "$iso_data" && du -sm -- */ | xargs), slot $(q 'SELECT wal_status FROM pg_replication_slots')"
  done
  ! q "SELECT count(*) FROM pg_logical_slot_peek_changes('away', NULL, NULL)"
}

drain() { # what is in the slot, and how many changes that is
  local began lines end rate
  end=$(q 'SELECT pg_current_wal_lsn()')
  began=$(date +%s%N)
  lines=$("$PG/pg_recvlogical" -d "$PGDATABASE" -S s --start -n -E "$end" -f - | grep -c ^table)
  rate=$((lines * 1000000000 / ($(date +%s%N) - began)))
  [ "$lines" = "$2" ] || { echo "$server has sent $lines of $2 changes" >&2; exit 1; }
  echo -n "$server catches up on $1: $lines changes, $rate a second"
  [ -z "${rates[$1]:-}" ] || awk "BEGIN { printf \", %.2f of PostgreSQL's rate\", $rate / ${rates[$1]} }"
  echo
  rates[$1]=$rate
}

catch_up() { # transactions of each of 8 clients, numbers of large transactions
  local -A rates
  for server in pg "$subject"; do
    use "$server"
    pgbench -i -q -s 1 -I dtpg 2>/dev/null
    create_slot
    drain pgbench $((2 * $(load -c 8 -t "${1:-5000}")))
    for rounds in ${2:-3 12}; do
      for _ in $(seq "$rounds"); do q 'UPDATE pgbench_accounts SET abalance = abalance + 1'; done
      drain "$rounds updates of all rows" $((rounds * 100000))
    done
    drop_slot
  done
}

quick() {
  delay
  seconds=2 ROUNDS=${ROUNDS:-5} slot_cost
  catch_up 1000 1
}

for part in ${parts:-cost followers delay slot_cost catch_up retention}; do "$part"; done
