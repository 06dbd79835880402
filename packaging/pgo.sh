#!/usr/bin/env bash
# Records the profile by which release builds are optimised (ADR 70): builds with counters, runs benchmarks, writes
# their counts to packaging/pgo, and builds again by them.
#
#   rustup component add llvm-tools && packaging/pgo.sh      also writes target/pgo/isochrone
#
# Takes twice as long as `cargo build --release`, and needs what the benchmarks below need. TPC-C is left out, so that
# it shows what other workloads gain. LLVM_PROFDATA names another llvm-profdata, of the LLVM that `rustc -vV` prints.
set -euo pipefail
cd "$(dirname "$0")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
out=$target/pgo
recording=$out/record/release/isochrone
profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$(rustc --print host-tuple)/bin/llvm-profdata}
for tool in "$profdata" pgbench sysbench python3; do
  command -v "$tool" >/dev/null || { echo "$tool is not installed; see the head of $0" >&2; exit 2; }
done
python3 -c 'import psycopg' 2>/dev/null || { echo "psycopg is not installed for python3" >&2; exit 2; }
unset RUSTC_WRAPPER ISOCHRONE_PGO

ISOCHRONE_PGO=record cargo build --release --locked --target-dir "$out/record"
rm -rf "$out/runs"
# A node writes its counts when it exits.
export LLVM_PROFILE_FILE=$out/runs/%p.profraw STOP_SIGNAL=TERM
python3 -m harness.bench.headline --binary "$recording" --runs 1 --seconds 3 --scale 3 --pause 0 \
  pgbench sysbench
BIN=$recording SECS=1 RUNS=1 CLIENTS=8 SCALE=1 PAUSE=0 bench/pgbench.sh
BIN=$recording RUNS=1 bench/tpch.sh
ISOCHRONE_BIN=$recording python3 -m harness.bench.shapes --rows 50000 --runs 11
# Brief, so that it shapes only the code that the benchmarks do not reach.
"$recording" sim --seeds 12 --seconds 20
# A function with counts of zero is optimised for size, and one that is left out for speed. Zeros are kept only
# for code that parses, plans, changes schemas or manages the cluster, and not for the work on rows.
modules=$(sed '/^#/d; s/::/[0-9]+/g' packaging/pgo/cold.txt | paste -sd '|')
# In Rust's v0 symbols, the first crate is the one that defines the function.
cold="_R([IMXY]|N[a-zA-Z]|s[0-9a-zA-Z]*_)*Cs[0-9a-zA-Z]*_[0-9]+($modules)"
"$profdata" merge --function="$cold" -o "$out/cold" "$out/runs"
"$profdata" merge --no-function="$cold" --sparse -o "$out/others" "$out/runs"
"$profdata" merge -o "$(packaging/pgo/rustc.sh rustc --print-profile)" "$out/cold" "$out/others"

# Cargo does not know that crates which were built without a profile now have one.
cargo clean --release
cargo build --release --locked
cp "$target/release/isochrone" "$out/isochrone"
echo "$out/isochrone"
