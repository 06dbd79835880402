#!/bin/sh
# Cargo runs the compiler through this script (.cargo/config.toml), because a Cargo profile cannot carry flags.
# Crates at opt-level 3 are optimised by the recorded profile, if there is one for this compiler (ADR 70).
#
#   ISOCHRONE_PGO=off       builds without it
#   ISOCHRONE_PGO=record    builds with counters, for ../pgo.sh
#
# Cargo does not notice a change of that variable, so give each value a target directory of its own.
set -eu

# Symbol names differ between releases, compilers and targets, and a profile knows functions by them.
profile_of() {
  target='\1' previous=
  for argument; do
    [ "$previous" != --target ] || target=${argument##*/}
    previous=$argument
  done
  name=$("$1" -vV | sed -n "s/^host: \(.*\)/$target/p; s/^release: /rust/p; s/^LLVM version: /llvm/p")
  release=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$(dirname "$0")/../../Cargo.toml")
  echo "$(dirname "$0")/$release-$(echo "$name" | paste -s -d - -).profdata"
}

case "${ISOCHRONE_PGO:-use} $* " in
  *" --print-profile ") profile_of "$@" ;;
  # The counters are placed before LTO, which would only make the recording build take longer.
  "record "*" opt-level=3 "*) exec "$@" -Clto=off -Clinker-plugin-lto=no -Cprofile-generate ;;
  "record "*" linker-plugin-lto "*) exec "$@" -Clinker-plugin-lto=no ;;
  "use "*" opt-level=3 "*)
    profile=$(profile_of "$@")
    [ -f "$profile" ] || exec "$@"
    # A function that has changed since the recording is compiled as usual.
    exec "$@" -Cprofile-use="$profile" -Cllvm-args=-no-pgo-warn-mismatch
    ;;
  "use "* | "record "* | "off "*) exec "$@" ;;
  *)
    echo "ISOCHRONE_PGO is \"$ISOCHRONE_PGO\": expected use, off or record" >&2
    exit 2
    ;;
esac
