#!/usr/bin/env bash
# Logical replication clients from PyPI and npm, and a soak against PostgreSQL 15 (soak.py). Needs root, for `unshare -n`.
#   ISOCHRONE_BIN=target/release/isochrone compat/replication/run.sh [SECONDS [ROWS]]
set -euo pipefail
here=$(realpath "$(dirname "$0")")
ISOCHRONE_BIN=$(realpath "$ISOCHRONE_BIN")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chown postgres "$work"
cd "$work"
python3 -m pip install --quiet --target python psycopg2-binary
npm install --silent --ignore-scripts --prefix . pg-logical-replication@2
PYTHONPATH=$work/python unshare -n sh -c 'ip link set lo up && exec python3 "$@"' - "$here/soak.py" "${1:-300}" "${2:-100000}"
