#!/bin/sh -e
# The files of the container image: a binary, its libraries, and the public authorities for S3. packaging/rootfs.sh BINARY DIR
install -D "$1" "$2/bin/isochrone"
ldd "$1" | grep -o '/[^ ]*' | xargs cp -L --parents -t "$2"
install -Dm 644 /etc/ssl/certs/ca-certificates.crt "$2/etc/ssl/certs/ca-certificates.crt"
