# Sourced. Machines 192.0.2.1 to 4 as network namespaces; the script itself runs in a fifth, in a temporary directory.
set -euo pipefail
[ -n "${INSIDE:-}" ] || INSIDE=1 exec unshare -nm "$0"
bin=$(realpath "${ISOCHRONE_BIN:-target/release/isochrone}")
dir=$(mktemp -d) && cd "$dir"
trap 'kill -9 $(jobs -p) 2>/dev/null; wait 2>/dev/null; rm -rf "$dir"' EXIT
mkdir -p /run/netns && mount -t tmpfs none /run/netns
ulimit -n 12000
ip link set lo up && ip link add hub type bridge && ip link set hub up
ip addr add 192.0.2.9/24 dev hub && ip addr add 192.0.2.66/24 dev hub
for n in 1 2 3 4; do
  ip netns add n$n && ip link add v$n type veth peer name eth netns n$n && ip link set v$n master hub up
  ip -n n$n addr add 192.0.2.$n/24 dev eth && ip -n n$n link set eth up && ip -n n$n link set lo up
done

first() { ip netns exec n1 "$@"; }
start() {
  ip netns exec n$1 "$bin" start --data d$1 --sql 192.0.2.$1:5433 --http 192.0.2.$1:8433 --cluster 192.0.2.$1:7433 \
    --join 192.0.2.1:7433,192.0.2.2:7433,192.0.2.3:7433 "${@:2}" >log$1 2>&1 &
  pids[$1]=$!
}
await() { timeout 60 sh -c "until grep -qs '$1' $2; do sleep 0.1; done" || { cat "$2"; exit 1; }; }
restart() { kill "${pids[$1]}" && wait "${pids[$1]}" && mv log$1 log$1.$SECONDS && start "$@" && await ^ready log$1 || exit 1; }
failed=0
check() {
  local out; out=$("${@:3}" 2>&1) || true
  if grep -q -- "$2" <<<"$out"; then echo "ok    $1"; else echo "FAIL  $1: $out"; failed=1; fi
}
