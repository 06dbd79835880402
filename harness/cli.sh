#!/bin/sh
# Runs harness.cli for shell scripts, from any directory.
PYTHONPATH=${PYTHONPATH:+$PYTHONPATH:}$(realpath "$(dirname "$0")/..") exec python3 -Pm harness.cli "$@"
