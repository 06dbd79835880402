#!/bin/bash
# A cluster of the release before, on three machines and under load, goes to this release and then to TLS, one restart at a time.
#   OLD_BIN=/absolute/path compat/upgrade.sh       Needs root, iproute2, psql and psycopg 3.
. "$(dirname "$0")/namespaces.sh"
new=$bin bin=$OLD_BIN
export PGPORT=5433 PGDATABASE=isochrone PGUSER=root
ask() { first psql -qXAt -h 192.0.2.1 -c "$1"; }
for n in 1 2 3; do start $n --insecure; done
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
    while not client.closed and not os.path.exists("stop"):
        a, b = sorted(random.sample(range(50), 2))
        try:
            client.execute(f"update account set v = v - 1 where k = {a}; update account set v = v + 1 where k = {b}; insert into done default values")
            print("ok")
        except psycopg.Error as e:
            print(e.sqlstate, repr(str(e)))
        time.sleep(0.01)
END
for n in 1 2 3; do ip netns exec n$n python3 load.py 192.0.2.$n >load$n & loads[n]=$!; done

bin=$new
for n in 1 2 3; do sleep 2 && restart $n --insecure; done
sleep 2 && first "$bin" upgrade finish --cluster 192.0.2.1:7433
for n in 2 3; do sleep 2 && restart $n --insecure --token "$(first "$bin" node token --cluster 192.0.2.1:7433)"; done
for n in 1 2 3; do sleep 2 && restart $n; done
sleep 2 && touch stop && wait "${loads[@]}"
sort load? | tee outcomes | uniq -c
check "no error but 40001 and 57P01" '^0$' grep -Evc '^(ok|40001|57P01)' outcomes
check "each commit is there once" "^$(grep -c ^ok outcomes)|0$" ask "select (select count(*) from done), sum(v) from account"
check "other machines need TLS now" "needs a node's certificate" "$bin" node ls --cluster 192.0.2.1:7433
exit $failed
