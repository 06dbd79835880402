#!/usr/bin/env bash
# Logical replication clients from PyPI and npm, and a soak against PostgreSQL 15 (soak.py); or backups under kills (backups.py).
# Needs root.
#   ISOCHRONE_BIN=target/release/isochrone compat/replication/run.sh [soak [SECONDS [ROWS]] | backups]
set -euo pipefail
here=$(realpath "$(dirname "$0")")
ISOCHRONE_BIN=$(realpath "$ISOCHRONE_BIN")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
python3 -m pip install --quiet --target python psycopg2-binary==2.9.13
npm install --silent --ignore-scripts --prefix . pg-logical-replication@2.5.0 pg@8.23.1
PYTHONPATH=$work/python:$here "$here/../../harness/cli.sh" hosts 0 -- \
  python3 -Bc "import cluster; cluster.run_script('$here/${1:-soak}.py')" "${2:-300}" "${3:-100000}"
