#!/bin/bash
# Three nodes in three network namespaces, without --insecure, and clients in a fourth. Prints one line a check.
# Needs root, iproute2, tcpdump, psql, curl and python3. Nothing leaves the namespaces.
. "$(dirname "$0")/namespaces.sh"
tcpdump -Z root -U -i hub -w capture 2>/dev/null &
capturing=$!

start 1 && await waiting log1
for n in 2 3; do start $n --token "$(first "$bin" node token --cluster 192.0.2.1:7433)"; done
ca=$(first "$bin" init --cluster 192.0.2.1:7433 | sed -n 's/.*sslrootcert=//p')
for n in 1 2 3; do await ^ready log$n; done
export PGPORT=5433 PGDATABASE=isochrone PGSSLMODE=verify-full PGSSLROOTCERT=$ca
first psql -qX -h 192.0.2.1 -U root -c "create user ann password 'pencil' in role pg_monitor" -c "grant create on schema public to ann"
ann="host=192.0.2.2 user=ann password=pencil channel_binding=require"
check "SCRAM with channel binding" "SELECT 1" psql -X "$ann" -c "create table plain_name as select 'plain_value' v"
check "TLS 1.2" plain_value psql -X "$ann ssl_max_protocol_version=TLSv1.2" -c "table plain_name"
check "client certificate" plain_value psql -X "host=192.0.2.3 user=ann $("$bin" cert client ann --certs node1/certs)" -c "table plain_name"
check "cancel" "user request" timeout -s INT 2 psql -X "$ann" -c "select pg_sleep(60)"
check "no root from elsewhere" "authentication failed" psql -X "$ann user=root" -c ""
check "no login without TLS" "without encryption" psql -X "$ann sslmode=disable" -c ""
check "no tool from elsewhere" "needs a node's certificate" "$bin" node token --cluster 192.0.2.1:7433
check "metrics with a login" isochrone_ curl -sS --noproxy '*' --cacert "$ca" -u ann:pencil https://192.0.2.2:8433/metrics
check "metrics with a token" isochrone_ curl -sS --noproxy '*' --cacert "$ca" --oauth2-bearer "$("$bin" cert monitor m --certs node1/certs)" https://192.0.2.2:8433/metrics
check "no metrics without" "log in" curl -sS --noproxy '*' --cacert "$ca" https://192.0.2.2:8433/metrics
check "no HTTP without TLS" "need https" curl -sS --noproxy '*' http://192.0.2.2:8433/health
sleep 1.5
for port in 5433 7433; do check "the capture has port $port" "length" tcpdump -nr capture -c 1 port $port; done
check "and no SQL, row or password" '^0$' grep -ac 'plain_name\|plain_value\|pencil\|PRIVATE KEY' capture
kill $capturing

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
check "half a handshake is closed at every port" closed python3 -c "
import socket
held = [socket.create_connection(('192.0.2.3', port), 20) for port in (5433, 7433, 8433)]
for s in held: s.send(bytes([0x16, 3, 1]))
for s in held: s.makefile('rb').read()
print('CLOSED'.lower())"
sleep 0.5
check "and named in the log" '^3$' grep -c 'was refused.*192.0.2.9' log3

start 4 --token "$(first "$bin" node token --cluster 192.0.2.1:7433)" && await ^ready log4
first "$bin" node decommission 4 --cluster 192.0.2.1:7433 >/dev/null
kill -9 "${pids[4]}" && wait "${pids[4]}" 2>/dev/null || start 4
check "a removed node is refused" yes eval "await 'was refused.*node 4 was removed' log1 && echo yes"

# The steps of docs/guides/security.md.
"$bin" cert authority new
for n in 1 2 3; do cat new/ca.crt >>node$n/certs/ca.crt; done && sleep 15
for n in 1 2 3; do cp new/authority.key node$n/certs && rm node$n/certs/node.crt; done && sleep 15
for n in 1 2 3; do
  cp new/ca.crt node$n/certs && restart $n
  check "a new authority at node $n" "INSERT 0 1" psql -X "$ann host=192.0.2.$n" -c "insert into plain_name values ('')"
done
cp new/ca.crt node4/certs && ISOCHRONE_CERTS=node4/certs "$bin" node ls --cluster 192.0.2.1:7433 &>/dev/null && failed=1
check "the removed node's keys open nothing" UnknownIssuer cat log1
exit $failed
