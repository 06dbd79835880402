#!/bin/sh -e
# The files of the container image: a binary, its libraries and a data directory. packaging/rootfs.sh BINARY DIR
install -D "$1" "$2/bin/isochrone"
ldd "$1" | grep -o '/[^ ]*' | xargs cp -L --parents -t "$2"
install -d -o 65532 -g 65532 -m 700 "$2/data"
