# Shared by the benchmarks here: three nodes of Isochrone, and PostgreSQL with two synchronous standbys, in a temporary
# directory. Sourced, not run. `use pg|iso|via` chooses PostgreSQL, node 1 or node 2. STOP_SIGNAL ends the nodes.
BIN=${BIN:-${CARGO_TARGET_DIR:-target}/release/isochrone}
case $BIN in /*) ;; *) BIN=$PWD/$BIN ;; esac
PG=$(dirname "$(readlink -f "$(command -v initdb || ls -d /usr/lib/postgresql/*/bin/initdb 2>/dev/null | sort -V | tail -1)")")
[ -x "$PG/initdb" ] || { echo "PostgreSQL's server is not installed" >&2; exit 2; }
work=$(mktemp -d)
as() { if [ "$(id -u)" = 0 ]; then runuser -u postgres -- "$@"; else "$@"; fi; }
[ "$(id -u)" = 0 ] && chown postgres "$work"
nodes=() pgs=()
cleanup() {
  for d in s2 s1 p; do as "$PG/pg_ctl" -D "$work/$d" -m immediate -w stop >/dev/null 2>&1 || true; done
  [ ${#nodes[@]} -eq 0 ] || kill -"${STOP_SIGNAL:-KILL}" "${nodes[@]}" 2>/dev/null || true
  wait 2>/dev/null || true
  rm -rf "$work"
}
trap cleanup EXIT
cd "$work"
export PGHOST=127.0.0.1 PGUSER=root PGSSLMODE=disable

as "$PG/initdb" -D "$work/p" -U root -A trust -E UTF8 --locale=C >/dev/null
as tee -a "$work/p/postgresql.conf" >/dev/null <<CONF
listen_addresses = '127.0.0.1'
unix_socket_directories = '$work'
port = 5541
shared_buffers = 1GB
max_wal_size = 4GB
${PG_SETTINGS:-}
CONF
as "$PG/pg_ctl" -D "$work/p" -l "$work/p.log" -w start >/dev/null
for i in 1 2; do
  as env PGHOST=127.0.0.1 PGPORT=5541 PGUSER=root "$PG/pg_basebackup" -D "$work/s$i" -R -X stream -c fast
  printf "port = %d\ncluster_name = 's%d'\n" $((5541 + i)) "$i" | as tee -a "$work/s$i/postgresql.conf" >/dev/null
  as "$PG/pg_ctl" -D "$work/s$i" -l "$work/s$i.log" -w start >/dev/null
done
psql -qXAt -p 5541 postgres -c "ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (s1, s2)'" -c "SELECT pg_reload_conf()" >/dev/null
for _ in $(seq 100); do
  [ "$(psql -qXAt -p 5541 postgres -c "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'")" = 2 ] && break
  sleep 0.1
done
for d in p s1 s2; do pgs+=("$(as head -1 "$work/$d/postmaster.pid")"); done

join=127.0.0.1:7641,127.0.0.1:7642,127.0.0.1:7643
for i in 1 2 3; do
  ISOCHRONE_LOG=warn "$BIN" start --data "$work/n$i" --sql 127.0.0.1:564$i --http 127.0.0.1:864$i --cluster 127.0.0.1:764$i \
    --join "$join" --locality zone=n$i >"$work/n$i.log" 2>&1 &
  nodes+=($!)
done
"$BIN" init --cluster 127.0.0.1:7641 >/dev/null
for i in 1 2 3; do for _ in $(seq 500); do grep -q ^ready "$work/n$i.log" && break; sleep 0.02; done; done

cpu_us() { # of processes, their children, and their reaped children
  local p pids="$* "
  for p in "$@"; do pids+="$(pgrep -P "$p" | tr '\n' ' ' || true) "; done
  for p in $pids; do cat "/proc/$p/stat" 2>/dev/null || true; done |
    awk -v tops=" $* " '{ s += $14 + $15; if (index(tops, " " $1 " ")) s += $16 + $17 } END { printf "%.0f\n", s * 10000 }'
}
use() {
  case $1 in
    pg) export PGPORT=5541 PGDATABASE=postgres; servers=("${pgs[@]}") ;;
    iso) export PGPORT=5641 PGDATABASE=isochrone; servers=("${nodes[@]}") ;;
    via) export PGPORT=5642 PGDATABASE=isochrone; servers=("${nodes[@]}") ;;
  esac
}
lead_at_node_1() { # every shard, now and later, as PostgreSQL's clients talk to the primary
  use iso
  psql -qX -c "SET CLUSTER SETTING lease_preferences = '[[+zone=n1]]'"
  for _ in $(seq 120); do
    [ "$(psql -XAtc 'SELECT count(*) FROM isochrone.shards WHERE shard > 1 AND leader IS DISTINCT FROM 1')" = 0 ] && return
    sleep 0.5
  done
  echo "node 1 does not lead every shard" >&2; exit 1
}
