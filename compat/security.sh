#!/bin/bash
# Three nodes in three network namespaces, without --insecure, and clients in a fourth. Prints one line a check.
# Needs root, iproute2, tcpdump, psql, curl and python3. Nothing leaves the namespaces.
set -euo pipefail
[ -n "${INSIDE:-}" ] || INSIDE=1 exec unshare -nm "$0"
bin=$(realpath "${ISOCHRONE_BIN:-target/release/isochrone}")
dir=$(mktemp -d) && cd "$dir"
trap 'kill -9 $(jobs -p) 2>/dev/null; wait 2>/dev/null; rm -rf "$dir"' EXIT
mkdir -p /run/netns && mount -t tmpfs none /run/netns
ulimit -n 12000
ip link set lo up && ip link add hub type bridge && ip link set hub up
ip addr add 192.0.2.9/24 dev hub && ip addr add 192.0.2.66/24 dev hub
for n in 1 2 3; do
  ip netns add n$n && ip link add v$n type veth peer name eth netns n$n && ip link set v$n master hub up
  ip -n n$n addr add 192.0.2.$n/24 dev eth && ip -n n$n link set eth up && ip -n n$n link set lo up
done
tcpdump -Z root -U -i hub -w capture 2>/dev/null &

first() { ip netns exec n1 "$@"; }
start() {
  ip netns exec n$1 "$bin" start --data d$1 --sql 192.0.2.$1:5433 --http 192.0.2.$1:8433 --cluster 192.0.2.$1:7433 \
    --join 192.0.2.1:7433,192.0.2.2:7433,192.0.2.3:7433 "${@:2}" >log$1 2>&1 &
}
await() { timeout 60 sh -c "until grep -qs '$1' $2; do sleep 0.1; done" || { cat "$2"; exit 1; }; }
failed=0
check() {
  local out; out=$("${@:3}" 2>&1) || true
  if grep -q -- "$2" <<<"$out"; then echo "ok    $1"; else echo "FAIL  $1: $out"; failed=1; fi
}

start 1 && await waiting log1
for n in 2 3; do start $n --token "$(first "$bin" node token --cluster 192.0.2.1:7433)"; done
ca=$(first "$bin" init --cluster 192.0.2.1:7433 | sed -n 's/.*sslrootcert=//p')
for n in 1 2 3; do await ^ready log$n; done
export PGPORT=5433 PGDATABASE=isochrone PGSSLMODE=verify-full PGSSLROOTCERT=$ca
first psql -qX -h 192.0.2.1 -U root -c "create user ann password 'pencil' in role pg_monitor" -c "grant create on schema public to ann"
ann="host=192.0.2.2 user=ann password=pencil channel_binding=require"
check "SCRAM with channel binding" "SELECT 1" psql -X "$ann" -c "create table plain_name as select 'plain_value' v"
check "TLS 1.2" plain_value psql -X "$ann ssl_max_protocol_version=TLSv1.2" -c "table plain_name"
check "client certificate" plain_value psql -X "host=192.0.2.3 user=ann $("$bin" cert client ann --certs d1/certs)" -c "table plain_name"
check "cancel" "user request" timeout -s INT 2 psql -X "$ann" -c "select pg_sleep(60)"
check "no root from elsewhere" "authentication failed" psql -X "$ann user=root" -c ""
check "no login without TLS" "without encryption" psql -X "$ann sslmode=disable" -c ""
check "no tool from elsewhere" "needs a node's certificate" "$bin" node token --cluster 192.0.2.1:7433
check "metrics with a login" isochrone_ curl -sS --noproxy '*' --cacert "$ca" -u ann:pencil https://192.0.2.2:8433/metrics
check "no metrics without" "log in" curl -sS --noproxy '*' --cacert "$ca" https://192.0.2.2:8433/metrics
check "no HTTP without TLS" "need https" curl -sS --noproxy '*' http://192.0.2.2:8433/health
sleep 1.5
for port in 5433 7433; do check "the capture has port $port" "length" tcpdump -nr capture -c 1 port $port; done
check "and no SQL, row or password" '^0$' grep -ac 'plain_name\|plain_value\|pencil\|PRIVATE KEY' capture

python3 -c "
import socket
held = [socket.create_connection(('192.0.2.2', 5433), source_address=('192.0.2.66', 10000 + n)) for n in range(10000)]" &
flood=$! logins=0 slowest=0
while kill -0 $flood 2>/dev/null; do
  began=$(date +%s%3N) && psql -X "$ann" -c "table plain_name" >/dev/null || failed=1
  took=$(($(date +%s%3N) - began)) logins=$((logins + 1)) && slowest=$((took > slowest ? took : slowest))
  sleep 0.2
done
wait $flood
check "10,000 idle connections: $logins logins beside them, the slowest $slowest ms" "have not logged in" cat log2
exit $failed
