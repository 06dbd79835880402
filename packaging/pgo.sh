#!/usr/bin/env bash
# A release build with profile-guided optimisation: builds with counters, runs benchmarks, and builds again by their counts.
#
#   rustup component add llvm-tools && packaging/pgo.sh      writes target/pgo/isochrone
#
# Takes twice as long as `cargo build --release`, and needs what bench/all.py needs, except etcd. TPC-C, hot rows and the comparison
# with etcd are left out of the training, so that they show what other workloads gain. LLVM_PROFDATA names another llvm-profdata, of
# the LLVM version that `rustc -vV` prints.
set -euo pipefail
cd "$(dirname "$0")/.."
host=$(rustc --print host-tuple) out=$(realpath -m "${CARGO_TARGET_DIR:-target}/pgo")
built=$out/$host/release/isochrone
profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}
for tool in "$profdata" pgbench sysbench python3; do
  command -v "$tool" >/dev/null || { echo "$tool is not installed; see the head of $0" >&2; exit 2; }
done

# With --target, the flags do not reach build scripts and macros.
build() { RUSTFLAGS="${RUSTFLAGS:-} $1" cargo build --release --locked --bin isochrone --target "$host" --target-dir "$out"; }

build "-Cprofile-generate=$out/runs"
rm -rf "$out/runs"
# A node writes its counts when it exits.
BIN=$built STOP_SIGNAL=TERM SECS=2 RUNS=1 CLIENTS=8 PAUSE=0 bench/all.py --out "$out/training" pgbench cluster sysbench tpch
"$profdata" merge -o "$out/merged.profdata" "$out/runs"
build "-Cprofile-use=$out/merged.profdata"
cp "$built" "$out/isochrone"
echo "$out/isochrone"
