#!/usr/bin/env bash
# What followers of the global log cost pgbench, and how long after its commit they have a transaction.
#   bench/changes.sh [SECONDS [CLIENTS]]
set -euo pipefail
seconds=${1:-20} clients=${2:-8}
. "$(dirname "$0")/lib.sh"
use iso
export PGSSLMODE=disable
pgbench -i -q -s 2 2>/dev/null
delays='import sys, time
ms = sorted(time.time() * 1e3 - float(line[15:31]) / 1e3 for line in sys.stdin if "\"seq\": 1," in line)
print(f"{len(ms)} seen, delay p50 {ms[len(ms) // 2]:.0f} ms, p99 {ms[len(ms) * 99 // 100]:.0f} ms" if ms else "")'
follow() { curl -sN -m $((seconds + 3)) http://127.0.0.1:8542/changes || true; }
for followers in 0 1 0 1 10; do
  pids=()
  for n in $(seq "$followers"); do
    if [ "$n" = 1 ]; then follow | python3 -c "$delays" & else follow >/dev/null & fi
    pids+=($!)
  done
  sleep 1
  before=$(cpu_us "$iso")
  count=$(pgbench -n -N -M prepared -c "$clients" -T "$seconds" --max-tries 10 | awk '/actually processed/ { print $NF }')
  echo "$followers followers: $count transactions, $((count / seconds)) a second, $((($(cpu_us "$iso") - before) / count)) us of CPU each"
  for pid in "${pids[@]}"; do wait "$pid"; done
done
