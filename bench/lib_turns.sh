# Shared by the benchmarks here: measuring in turns, and reporting. Sourced, not run, and before lib.sh.
#
# A benchmark defines `cell ARGUMENT..`. It runs one load against the server in use, through `metered`, and prints three numbers:
# transactions a second, transactions, and attempts that failed or were retried. `row` calls it and prints a line of Markdown.
RUNS=${RUNS:-3}
turns="pg iso" # the other system, then Isochrone
shopt -s inherit_errexit

fail() { echo "$*" >&2; exit 1; }
sql() { psql -qXAt -v ON_ERROR_STOP=1 -c "$1"; }

metered() { # a load generator; leaves its output in load.out, and the servers' CPU time in load.cpu
  local before; before=$(cpu_us "${servers[@]}")
  "$@" >load.out 2>&1 || { tail -20 load.out >&2; fail "$1 has failed on $server"; }
  sleep 0.3 # the last of PostgreSQL's backends is counted when it was reaped
  echo $(($(cpu_us "${servers[@]}") - before)) >load.cpu
}

header() { # title, the other system
  local other=${2:-PostgreSQL}
  echo "| $1 | clients | $other tx/s | Isochrone tx/s | ratio | $other us/tx | Isochrone us/tx | failed or retried, % |"
  echo "|---|---|---|---|---|---|---|---|"
}

row() { # workload, clients, further arguments of cell
  local name=$1 server result rate count errors; shift
  for server in $turns; do : >"$server.runs"; done
  for _ in $(seq "$RUNS"); do
    for server in $turns; do
      use "$server"
      result=$(cell "$@")
      read -r rate count errors <<<"$result"
      [ "$count" -gt 0 ] || fail "$name: $server has finished no transaction"
      echo "$rate $count $errors $(<load.cpu)" >>"$server.runs"
    done
  done
  for server in $turns; do median "$server.runs"; done | paste -s | awk -v name="$name" -v clients="$1" \
    '{ printf "| %s | %s | %.0f | %.0f | %.2f | %.0f | %.0f | %.3g / %.3g |\n", name, clients, $1, $4, $4 / $1, $2, $5, $3, $6 }'
}

median() { # the rate and the CPU time a transaction of the median run, and the percentage of errors in all runs
  sort -n "$1" | awk '{ rate[NR] = $1; cpu[NR] = $4 / $2; count += $2; errors += $3 }
    END { m = int((NR + 1) / 2); print rate[m], cpu[m], 100 * errors / (count + errors) }'
}

settle() { # until Isochrone takes less than 5 % of a core a node, for five minutes at most
  local before
  use iso
  for _ in $(seq 150); do
    before=$(cpu_us "${servers[@]}"); sleep 2
    [ $(($(cpu_us "${servers[@]}") - before)) -gt $((100000 * ${#servers[@]})) ] || return 0
  done
  echo "Isochrone is still busy; measuring anyway" >&2
}
