#!/usr/bin/env bash
# Packs a binary, and runs the examples of the README and the tutorials with the tarball and the Debian package.
#
#   ISOCHRONE_BIN=target/release/isochrone compat/packages.sh
#
# The package is installed in a mount namespace, on overlays, so the machine stays as it is. Needs root, dpkg,
# and what harness/compat/examples.py needs.
set -euo pipefail
root=$(realpath "$(dirname "$0")/..")

examples() { env -C "$root" python3 -m harness.compat.examples; }

# Runs in the directory of the packages, in a mount namespace of its own.
try_debian_package() {
  local directory
  # An overlay cannot keep its changes inside the directory that it covers, and TMPDIR may lie in /var.
  mkdir overlays
  mount -t tmpfs none overlays
  cd overlays
  cp ../*.deb package.deb
  # Without /run/systemd, the package's scripts leave the machine's services alone.
  [ ! -d /run/systemd ] || mount -t tmpfs none /run/systemd
  for directory in etc usr var; do
    mkdir "$directory" "$directory.work"
    mount --no-canonicalize -t overlay none -o "lowerdir=/$directory,upperdir=$directory,workdir=$directory.work" \
      "/$directory"
  done
  dpkg --install package.deb
  getent passwd isochrone
  setpriv --reuid isochrone --regid isochrone --clear-groups /usr/bin/isochrone version
  TMPDIR=/tmp ISOCHRONE_BIN=/usr/bin/isochrone examples
  dpkg --purge isochrone
  [ ! -e /usr/bin/isochrone ]
}

if [ "${1:-}" = --inside ]; then
  try_debian_package
  exit
fi

binary=$(realpath "${ISOCHRONE_BIN:-target/release/isochrone}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
"$root/packaging/release.sh" "$binary"
ls -l
tar -xzf ./*.tar.gz
ISOCHRONE_BIN=$(echo "$work"/isochrone-*/bin/isochrone) examples
unshare --mount "$root/compat/packages.sh" --inside
echo "packages: the tarball and the Debian package run the examples"
