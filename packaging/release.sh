#!/usr/bin/env bash
# Writes the tarball and the Debian package of a binary into the current directory:
#
#   cargo build --release --locked && packaging/release.sh [BINARY]
#
# The binary must be of this checkout and run on this machine. Without dpkg-deb, there is only the tarball.
set -euo pipefail
umask 022
here=$(dirname "$0") bin=${1:-${CARGO_TARGET_DIR:-target}/release/isochrone}
version=$("$bin" --version | cut -d' ' -f2)
name=isochrone-$version-$(rustc --print host-tuple)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/$name
put() { mkdir -p "$(dirname "$root/$2")" && cat >"$root/$2" && chmod "$1" "$root/$2"; }

if [[ $("$bin" version 2>&1) != *"recorded profile: yes"* ]]; then
  echo "warning: $bin is not a release build with a recorded profile" >&2
fi
put 755 bin/isochrone <"$bin"
put 644 share/doc/isochrone/copyright <"$here/../LICENSE"
(cd "$here/.." && python3 -Bm harness.notices) | put 644 share/doc/isochrone/THIRD-PARTY-NOTICES
put 644 share/doc/isochrone/RUST-NOTICES.html <"$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html"
"$bin" completions bash | put 644 share/bash-completion/completions/isochrone
"$bin" completions zsh | put 644 share/zsh/vendor-completions/_isochrone
"$bin" completions fish | put 644 share/fish/vendor_completions.d/isochrone.fish
"$bin" man "$root/share/man/man1"
gzip -9n "$root"/share/man/man1/*
owner=(--uid 0 --gid 0)
[[ $(tar --version) != *GNU* ]] || owner=(--owner 0 --group 0)
tar -czf "$name.tar.gz" --numeric-owner "${owner[@]}" -C "$work" "$name"
echo "$name.tar.gz"
command -v dpkg-deb >/dev/null || { echo "no Debian package: dpkg-deb is not installed" >&2; exit 0; }

# The package does not start the service: its first start decides which cluster the node belongs to.
root=$work/debian
mkdir "$root"
mv "$work/$name" "$root/usr"
put 644 usr/lib/systemd/system/isochrone.service <"$here/isochrone.service"
put 600 etc/default/isochrone <<'END'
# Options of "isochrone start". Until root has a password, every user of this machine is a superuser of the database.
ISOCHRONE_OPTIONS="--audit /var/log/isochrone/audit.jsonl"
# For the first start of a node that joins from another machine.
ISOCHRONE_TOKEN=
END
echo /etc/default/isochrone | put 644 DEBIAN/conffiles
put 644 DEBIAN/control <<END
Package: isochrone
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: ${DEBFULLNAME:-Isochrone} <${DEBEMAIL:-root@localhost}>
Depends: libc6 (>= $(getconf GNU_LIBC_VERSION | cut -d' ' -f2)), libgcc-s1, passwd
Recommends: ca-certificates
Section: database
Priority: optional
Description: distributed SQL database that speaks PostgreSQL's wire protocol
END
put 755 DEBIAN/postinst <<'END'
#!/bin/sh -e
getent passwd isochrone >/dev/null || useradd --system --user-group --home-dir /var/lib/isochrone --shell /usr/sbin/nologin isochrone
[ ! -d /run/systemd/system ] || systemctl daemon-reload
END
put 755 DEBIAN/prerm <<'END'
#!/bin/sh -e
[ "$1" != remove ] || [ ! -d /run/systemd/system ] || systemctl disable --now isochrone
END
dpkg-deb --root-owner-group --build "$root" .
