# Sourced. Machines 192.0.2.1 to 4 as network namespaces; the script itself runs in a fifth, in a temporary directory.
set -euo pipefail
harness=$(realpath "$(dirname "$0")/../harness/cli.sh")
[ -n "${HARNESS_WORK:-}" ] || exec "$harness" hosts 4 -- bash "$0"
bin=$(realpath "${ISOCHRONE_BIN:-target/release/isochrone}")
cd "$HARNESS_WORK"
ulimit -n 12000
ip addr add 192.0.2.66/24 dev hub

first() { ip netns exec n1 "$@"; }
start() {
  ISOCHRONE_BIN=$bin "$harness" node $1 "${@:2}" >log$1 2>&1 &
  pids[$1]=$!
}
await() { timeout 60 sh -c "until grep -qs '$1' $2; do sleep 0.1; done" || { cat "$2"; exit 1; }; }
restart() { kill "${pids[$1]}" && wait "${pids[$1]}" && mv log$1 log$1.$SECONDS && start "$@" && await ^ready log$1 || exit 1; }
failed=0
check() {
  local out; out=$("${@:3}" 2>&1) || true
  if grep -q -- "$2" <<<"$out"; then echo "ok    $1"; else echo "FAIL  $1: $out"; failed=1; fi
}
