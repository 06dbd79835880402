# Shared by pgbench.sh and cluster.sh: pgbench's tables, its built-in scripts as a cell, and the check of its sums. Sourced, not run.
SECS=${SECS:-3} SCALE=${SCALE:-10} CLIENTS=${CLIENTS:-1 8 32} PAUSE=${PAUSE:-65}

load() {
  local server
  for server in pg iso; do use "$server"; metered pgbench -i -q -s "$SCALE"; done
  # Adding the primary keys has rewritten the tables. Isochrone keeps the old rows for a minute, and then removes them.
  sleep "$PAUSE"
  settle
}

cell() { # clients, script, protocol
  metered pgbench -n -T "$SECS" -j 2 -c "$1" -b "$2" -M "$3"
  awk '/actually processed/ { n = $6 } /failed transactions/ { f = $5 } /^tps/ { print $3, n, f }' load.out | tee -a "$PGDATABASE.$2"
}

check_sums() {
  local server written
  for server in pg iso; do
    use "$server"
    written=$(cat "$PGDATABASE".{simple-update,tpcb-like} | awk '{ n += $2 } END { print n }')
    [ "$(sql "SELECT (SELECT sum(abalance) FROM pgbench_accounts) = (SELECT sum(delta) FROM pgbench_history)
      AND (SELECT sum(tbalance) FROM pgbench_tellers) = (SELECT sum(bbalance) FROM pgbench_branches)
      AND (SELECT count(*) FROM pgbench_history) = $written")" = t ] || fail "the sums of $server do not agree"
  done
  echo; echo "The sums agree. Isochrone has $(sql 'SELECT count(*) - 1 FROM isochrone.shards') shards of tables."
}
