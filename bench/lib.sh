# Shared by the benchmarks here. Sourced, not run: it runs the script again under the harness, in a temporary directory.
# NODES nodes of BIN, with --memory MEMORY, stand beside as many servers of PostgreSQL, with PG_SETTINGS. All have fsync on.
# A script can set `rival` to another option of the harness, or to nothing. `use pg|iso|via` chooses PostgreSQL, node 1 or node 2.
rival=${rival---postgres=${PG_SETTINGS:-}}
[ -n "${HARNESS_WORK:-}" ] || ISOCHRONE_LOG=warn exec "$(dirname "$0")/../harness/cli.sh" servers --nodes "${NODES:-1}" ${rival:+"$rival"} \
  --binary "${BIN:-${ISOCHRONE_BIN:-${CARGO_TARGET_DIR:-target}/release/isochrone}}" --memory "${MEMORY:-}" -- bash "$0" "$@"
cd "$HARNESS_WORK"
PG=$POSTGRES_BINDIR iso=${iso_pids%% *} http_ports=($iso_http)

export PGHOST=127.0.0.1 PGUSER=root PGSSLMODE=disable
use() {
  local name=${1/via/iso} node=${gateway:-1}
  local ports=${name}_ports pids=${name}_pids
  [ "$1" != via ] || node=2
  servers=(${!pids}) ports=(${!ports})
  export PGPORT=${ports[node - 1]} PGDATABASE=isochrone
  [ "$1" != pg ] || PGDATABASE=postgres
}
cpu_us() { # of processes, their children, and their reaped children
  local p pids="$* "
  for p in "$@"; do pids+="$(pgrep -P "$p" | tr '\n' ' ' || true) "; done
  for p in $pids; do cat "/proc/$p/stat" 2>/dev/null || true; done |
    awk -v tops=" $* " '{ s += $14 + $15; if (index(tops, " " $1 " ")) s += $16 + $17 } END { printf "%.0f\n", s * 10000 }'
}
lead_at_node_1() { # every shard, now and later, as PostgreSQL's clients talk to the primary
  use "${1:-iso}"
  [ "${NODES:-1}" != 1 ] || return 0
  psql -qX -c "SET CLUSTER SETTING lease_preferences = '[[+zone=n1]]'"
  for _ in $(seq 120); do
    [ "$(psql -XAtc 'SELECT count(*) FROM isochrone.shards WHERE shard > 1 AND leader IS DISTINCT FROM 1')" = 0 ] && return
    sleep 0.5
  done
  echo "node 1 does not lead every shard" >&2; exit 1
}
