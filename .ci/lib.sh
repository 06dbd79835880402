# shellcheck shell=bash
# What the gate and the soak share: tools, timed steps and the count of tests. Sourced at the repository's root.

cache=${XDG_CACHE_HOME:-$HOME/.cache}/isochrone-ci
scratch=$(mktemp -d) || exit
trap 'rm -rf "$scratch"' EXIT
mkdir -p "$cache/tools/bin"
touch "$scratch"/{tests,skipped-tests,skipped-checks}
status=0
skipped=77 # The exit code of a skipped step.

export PATH=$cache/tools/bin:$PATH
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$cache/target}
export CARGO_TERM_COLOR=never
export ISOCHRONE_SKIPS=$scratch/skipped-tests
if [ -n "${ISOCHRONE_ALLOW_SKIPS:-}" ]; then unset ISOCHRONE_CI; else export ISOCHRONE_CI=1; fi

# step NAME COMMAND...: the command stops at its first error, and the script goes on.
step() {
  local name=$1 began=$SECONDS result=ok code
  shift
  printf '\n== %s (%(%H:%M:%S)T)\n' "$name" -1
  # Inside a condition, bash would ignore `set -e`.
  (set -e; "$@")
  code=$?
  if [ "$code" = "$skipped" ]; then result=skipped; elif [ "$code" != 0 ]; then result=FAILED status=1; fi
  printf '%-22s %5d s  %s\n' "$name" $((SECONDS - began)) "$result" | tee -a "$scratch/steps"
}

have() { command -v "$1" >/dev/null; }

# Ends a step as skipped.
skip() {
  echo "$1" | tee -a "$scratch/skipped-checks"
  exit "$skipped"
}

# Ends a step that lacks one of these tools: as failed in CI, and as skipped elsewhere.
need() {
  local tool
  for tool; do
    have "$tool" && continue
    [ -n "${ISOCHRONE_CI:-}" ] || skip "$tool is not installed"
    echo "$tool is not installed" >&2
    exit 1
  done
}

# install_debian PACKAGE..
install_debian() {
  local package missing=()
  if [ "$(id -u)" != 0 ] || ! have apt-get; then return 0; fi
  for package; do
    [ "$(dpkg-query -Wf '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
  done
  [ "${#missing[@]}" != 0 ] || return 0
  flock -o "$cache/apt.lock" apt-get update -qq &&
    DEBIAN_FRONTEND=noninteractive flock -o "$cache/apt.lock" \
      apt-get install -y --no-install-recommends "${missing[@]}" >/dev/null
}

install_packages() {
  install_debian postgresql-15 postgresql-client-15 nftables iproute2 e2fsprogs util-linux mount procps perl \
    strace xz-utils chromium python3 python3-venv python3-psycopg valgrind shellcheck prometheus \
    prometheus-postgres-exporter etcd-server etcd-client python3-etcd3 python3-grpcio python3-protobuf
}

# installed KIND PACKAGE..: installs these versions once, in a directory of their own, and prints it.
installed() (
  directory=$cache/$1-$(cksum <<<"$*" | cut -d' ' -f1)
  exec 9>"$directory.lock"
  flock 9
  if [ ! -e "$directory/installed" ]; then
    rm -rf "$directory"
    case $1 in
      venv) python3 -m venv "$directory"; "$directory/bin/pip" install --quiet "${@:2}" ;;
      wheel) python3 -m pip install --quiet --no-deps --target "$directory" "${@:2}" ;;
      npm) npm install --silent --ignore-scripts --prefix "$directory" "${@:2}" ;;
      conda) need micromamba; micromamba create -qy -p "$directory" -c conda-forge "${@:2}" ;;
    esac >&2
    touch "$directory/installed"
  fi
  echo "$directory"
)

# install_cargo_tool NAME VERSION: conda-forge's build saves about ten minutes of compiling.
install_cargo_tool() {
  if have "$1"; then return 0; fi
  if have micromamba && timeout 300 micromamba create -qy -p "$cache/$1" -c conda-forge "$1=$2"; then
    ln -sf "$cache/$1/bin/$1" "$cache/tools/bin/"
  else
    timeout 1500 cargo install "$1" --version "$2" --locked --debug --quiet --root "$cache/tools"
  fi
}

# A tool that cannot be installed is reported again by the step or test that needs it.
install_tools() {
  install_packages || echo "the Debian packages could not be installed"
  install_cargo_tool cargo-nextest 0.9.132 || echo "cargo-nextest could not be installed"
  install_cargo_tool cargo-deny 0.19.0 || echo "cargo-deny could not be installed"
}

# build PROFILE: builds the binary and all tests.
build() {
  # Tests find their files by a path that is compiled in. Cargo does not notice that another checkout built them.
  local built_in=$CARGO_TARGET_DIR/checkout-$1
  if [ "$(cat "$built_in" 2>/dev/null)" != "$PWD" ]; then
    grep -rlZ --include='*.rs' CARGO_MANIFEST_DIR crates/*/tests | xargs -0 touch
  fi
  cargo test --profile "$1" --workspace --all-features --locked --no-run
  echo "$PWD" >"$built_in"
}

# Runs tests, and keeps their output for the final count.
counted() { "$@" 2>&1 | tee -a "$scratch/tests"; }

# Prints the steps, the skips and the count, and exits. The harness reports a test that skipped itself as
# passed, which is corrected here.
finish() {
  printf '\n== done in %d s\n' "$SECONDS"
  cat "$scratch/steps"
  sed 's/^/skipped: /' "$scratch"/skipped-{tests,checks}
  awk -v tests="$(wc -l <"$scratch/skipped-tests")" -v checks="$(wc -l <"$scratch/skipped-checks")" '
    /^ +Summary \[/ || /^test result:/ {
      for (i = 2; i <= NF; i++) {
        if ($i ~ /^passed/) passed += $(i - 1)
        if ($i ~ /^(failed|timed|exec)/) failed += $(i - 1)
        if ($i ~ /^(skipped|ignored)/) skipped += $(i - 1)
      }
    }
    END { printf "tests: %d passed, %d failed, %d skipped\n", passed - tests, failed, skipped + tests + checks }
  ' "$scratch/tests"
  exit "$status"
}
