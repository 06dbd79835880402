#!/bin/bash
# What TLS costs: point reads and simple updates with and without it, here and in PostgreSQL. bench/tls.sh [SECONDS]
set -euo pipefail
. "$(dirname "$0")/lib.sh"
for kind in crt key; do install -m 600 -o "$(stat -c %u "$pg_data")" "$iso_data/certs/node.$kind" "$pg_data/server.$kind"; done
use pg && psql -qXo /dev/null -c "alter system set ssl = on" -c "select pg_reload_conf()"
for server in pg iso; do
  use $server && pgbench -qi 2>/dev/null
  for load in select-only simple-update; do
    for mode in disable require; do
      before=$(cpu_us "${servers[@]}")
      PGSSLMODE=$mode pgbench -n -M prepared -b $load -c 4 -T "${1:-10}" >out
      awk -v what="$server $load sslmode=$mode" -v cpu=$(($(cpu_us "${servers[@]}") - before)) \
        '/actually processed/ { n = $6 } /^tps/ { printf "%s: %d tps, %.0f us of server CPU each\n", what, $3, cpu / n }' out
    done
  done
done
