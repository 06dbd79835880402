#!/usr/bin/env bash
# Unpacks the upstream source of a package of a Debian release into the cache, once, and prints its directory.
# The machine's own lists of packages stay as they are.
#   compat/debian_source.sh RELEASE PACKAGE
set -euo pipefail
directory=${XDG_CACHE_HOME:-$HOME/.cache}/isochrone-ci/sources/${1:?the release}/${2:?the package}
if [ ! -d "$directory" ]; then
  mkdir -p "${directory%/*}"
  work=$(mktemp -d "$directory.XXXX")
  trap 'rm -rf "$work"' EXIT
  cd "$work"
  mkdir -p lists/partial source
  keys=/usr/share/keyrings/debian-archive-keyring.gpg
  echo "deb-src [signed-by=$keys] http://deb.debian.org/debian $1 main" >sources.list
  apt=(apt-get -qq "-oDir::Etc::SourceList=$work/sources.list" -oDir::Etc::SourceParts=-
    "-oDir::State::Lists=$work/lists" "-oDir::Cache=$work")
  "${apt[@]}" update >&2
  "${apt[@]}" source --download-only "$2" >&2
  rm -f ./*.asc
  tar xf ./*.orig.tar.* --strip-components=1 -C source
  mv -T source "$directory"
fi
echo "$directory"
