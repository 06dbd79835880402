#!/bin/bash
# Builds a Debian package of a binary into the current directory: packaging/deb.sh [BINARY]
# The service is not started by the package: its first start decides which cluster the node belongs to.
set -euo pipefail
umask 022
here=$(dirname "$0") bin=${1:-target/release/isochrone}
root=$(mktemp -d) && chmod 755 "$root"
trap 'rm -rf "$root"' EXIT
put() { install -Dm "$1" /dev/stdin "$root/$2"; }

put 755 usr/bin/isochrone <"$bin"
put 644 usr/lib/systemd/system/isochrone.service <"$here/isochrone.service"
put 644 usr/share/doc/isochrone/copyright <"$here/../LICENSE"
"$bin" completions bash | put 644 usr/share/bash-completion/completions/isochrone
"$bin" completions zsh | put 644 usr/share/zsh/vendor-completions/_isochrone
"$bin" completions fish | put 644 usr/share/fish/vendor_completions.d/isochrone.fish
"$bin" man "$root/usr/share/man/man1" && gzip -9n "$root"/usr/share/man/man1/*

put 600 etc/default/isochrone <<'END'
# Options of "isochrone start". Without --no-trust, every user of this machine is a superuser of the database.
ISOCHRONE_OPTIONS="--audit /var/log/isochrone/audit.jsonl"
# For the first start of a node that joins from another machine.
ISOCHRONE_TOKEN=
END
echo /etc/default/isochrone | put 644 DEBIAN/conffiles
put 644 DEBIAN/control <<END
Package: isochrone
Version: $("$bin" --version | cut -d' ' -f2)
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
