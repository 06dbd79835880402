#!/bin/bash
# A cluster of the release before, on three machines and under load, goes to this release and then to TLS, one restart at a time.
#   OLD_BIN=/absolute/path compat/upgrade.sh       Needs root, iproute2, tcpdump, psql and psycopg 3.
. "$(dirname "$0")/namespaces.sh"
new=$bin bin=$OLD_BIN
export PGPORT=5433 PGDATABASE=isochrone PGUSER=root
ask() { first psql -qXAt -h 192.0.2.1 -c "$1"; }
for n in 1 2 3; do start $n --insecure && touch old$n; done
"$bin" init --cluster 192.0.2.1:7433 >/dev/null
for n in 1 2 3; do await ^ready log$n; done
ask "create table account (k int primary key, v int); create table done (k serial primary key); insert into account select generate_series(0, 49), 0"

# Transfers at each gateway; one line for each outcome. A client whose gateway is away connects until it is back.
cat >load.py <<'END'
import os, psycopg, random, sys, time
while not os.path.exists("stop"):
    try:
        client = psycopg.connect(host=sys.argv[1], autocommit=True)
    except psycopg.OperationalError:
        time.sleep(0.1)
        continue
    # The release before may send 57P01 right behind an answer, and libpq then takes it for a notice.
    notices = []
    if os.path.exists("old" + sys.argv[1][-1]):
        client.add_notice_handler(lambda notice: notices.append(notice.sqlstate))
    while not client.closed and not os.path.exists("stop"):
        a, b = sorted(random.sample(range(50), 2))
        try:
            client.execute(f"update account set v = v - 1 where k = {a}; update account set v = v + 1 where k = {b}; insert into done default values")
            print("ok")
        except psycopg.Error as e:
            print("57P01 as a notice" if not e.sqlstate and "57P01" in notices else e.sqlstate, repr(str(e)))
        time.sleep(0.01)
END
for n in 1 2 3; do ip netns exec n$n python3 load.py 192.0.2.$n >load$n & loads[n]=$!; done

bin=$new
for n in 1 2 3; do
  sleep 2 && check "node $n is drained" "can be stopped" first "$bin" node drain $n --cluster 192.0.2.1:7433
  rm old$n && restart $n --insecure
done
sleep 2 && first "$bin" upgrade finish --cluster 192.0.2.1:7433
check "the upgrade is finished" "the newest" "$bin" upgrade status --cluster 192.0.2.3:7433
sleep 12 && check "without tokens --insecure lets other machines in" 192.0.2.3 "$bin" node ls --cluster 192.0.2.1:7433
for n in 2 3; do sleep 2 && restart $n --insecure --token "$(first "$bin" node token --cluster 192.0.2.1:7433)"; done
for n in 1 2 3; do
  await "other machines need TLS" log$n
  check "node $n requires TLS under --insecure" "needs a node's certificate" "$bin" node ls --cluster 192.0.2.$n:7433
done
timeout 3 tcpdump -Z root -U -i hub -w capture port 7433 2>/dev/null & capturing=$!
sleep 1 && ask "create table note as select 'plain_value' v" && wait $capturing || true
check "the capture has packets" length tcpdump -nr capture -c 1
check "and no row" '^0$' grep -ac plain_value capture
for n in 1 2 3; do sleep 2 && restart $n; done
sleep 2 && touch stop && wait "${loads[@]}"
sort load? | tee outcomes | uniq -c
check "no error but 40001 and 57P01" '^0$' grep -Evc '^(ok|40001|57P01)' outcomes
check "each commit is there once" "^$(grep -c ^ok outcomes)|0$" ask "select (select count(*) from done), sum(v) from account"
check "other machines need TLS now" "needs a node's certificate" "$bin" node ls --cluster 192.0.2.1:7433
exit $failed
