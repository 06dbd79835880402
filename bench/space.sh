#!/usr/bin/env bash
# Disk and memory of one node under updates of 100,000 rows, with history kept for TTL seconds. A line has the most of its minute.
#
#   cargo build --release && bench/space.sh
set -euo pipefail
MINUTES=${MINUTES:-10} TTL=${TTL:-30} MEMORY=${MEMORY:-512MB}
. "$(dirname "$0")/lib_turns.sh"
rival=
. "$(dirname "$0")/lib.sh"
use iso
sql "CREATE TABLE accounts (id int PRIMARY KEY, balance int, filler text);
  INSERT INTO accounts SELECT i, 0, md5(i || 'a') || md5(i || 'b') || md5(i || 'c') FROM generate_series(1, 100000) i"
sql "ALTER TABLE accounts CONFIGURE ZONE USING gc.ttlseconds = $TTL"
printf '\\set id random(1, 100000)\nUPDATE accounts SET balance = balance + 1 WHERE id = :id\n' >script
pgbench -n -T $((MINUTES * 60)) -c 32 -M prepared -f script >load.out & load=$!

megabytes() { { du -sm "$iso_data/$1" 2>/dev/null || true; } | cut -f1; } # files come and go
echo "| minute | updates so far | tables, MB | log, MB | resident, MB |"; echo "|---|---|---|---|---|"
for minute in $(seq "$MINUTES"); do
  most=$(for _ in $(seq 12); do sleep 5; echo "$(megabytes store) $(megabytes wal) $(($(ps -o rss= -p "$iso") / 1024))"; done |
    awk '{ for (i = 1; i <= 3; i++) if ($i > most[i]) most[i] = $i } END { print most[1], "|", most[2], "|", most[3] }')
  echo "| $minute | $(sql 'SELECT sum(balance) FROM accounts') | $most |"
done
wait $load
[ "$(sql 'SELECT sum(balance) FROM accounts')" = "$(awk '/actually processed/ { print $6 }' load.out)" ] || fail "the balances do not agree"
