#!/usr/bin/env bash
# Builds an archive and a Debian package for this machine's architecture, in target/dist: `make package`.
#   QUORATE_BIN            the program to pack (default: release/quorate in CARGO_TARGET_DIR, or in target)
#   PACKAGE_DIR            another directory for the packages
#   DEBFULLNAME, DEBEMAIL  the maintainer that the Debian package names
set -euo pipefail
umask 022

fail() {
    echo "error: $*" >&2
    exit 1
}

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
BIN=${QUORATE_BIN:-${CARGO_TARGET_DIR:-$ROOT/target}/release/quorate}
[ -f "$BIN" ] || fail "there is no program $BIN: run make package, or set QUORATE_BIN"
BIN=$(cd "$(dirname "$BIN")" && pwd)/$(basename "$BIN")
VERSION=$("$BIN" --version | awk '$1 == "quorate" { print $2 }')
[ -n "$VERSION" ] || fail "$BIN is not Quorate"
DIST=${PACKAGE_DIR:-target/dist}
# Debian requires an address. The domain .invalid is reserved, so no mail reaches a stranger.
MAINTAINER="${DEBFULLNAME:-Quorate developers} <${DEBEMAIL:-nobody@quorate.invalid}>"
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT
cd "$ROOT"

# put MODE FILE: writes standard input to a file, and creates its directory.
put() {
    mkdir -p "$(dirname "$2")"
    cat >"$2"
    chmod "$1" "$2"
}

# Lays out the files that the archive and the package share, as below /usr.
lay_out() {
    local prefix=$1 doc=$1/share/doc/quorate
    put 755 "$prefix/bin/quorate" <"$BIN"
    "$BIN" completion bash | put 644 "$prefix/share/bash-completion/completions/quorate"
    "$BIN" completion zsh | put 644 "$prefix/share/zsh/site-functions/_quorate"
    "$BIN" completion fish | put 644 "$prefix/share/fish/vendor_completions.d/quorate.fish"
    "$BIN" manual "$prefix/share/man/man1"
    scripts/package/licences.sh | gzip -9n | put 644 "$doc/LICENSE-THIRD-PARTY.gz"
    scripts/package/docs.sh "$doc"
    chmod -R u=rwX,go=rX "$doc"
}

build_archive() {
    local name owner=(--owner=0 --group=0)
    name=quorate-$VERSION-$(uname -m)-$(uname -s | tr '[:upper:]' '[:lower:]')
    [ "$(uname -s)" != Darwin ] || owner=(--uid 0 --gid 0)
    cp -R "$WORK/usr" "$WORK/$name"
    tar -czf "$DIST/$name.tar.gz" "${owner[@]}" -C "$WORK" "$name"
    echo "built $DIST/$name.tar.gz"
}

# library_dependencies TREE: prints the packages of the shared libraries that the program needs.
# Debian's own libraries are searched first, because a compiler from elsewhere brings a libgcc_s that no package owns.
library_dependencies() {
    local multiarch
    multiarch=$(dpkg-architecture --query DEB_HOST_MULTIARCH) || return

    # dpkg-shlibdeps wants a source tree.
    put 644 "$WORK/source/debian/control" </dev/null
    (cd "$WORK/source" && dpkg-shlibdeps -O "-l/lib/$multiarch" "-l/usr/lib/$multiarch" "$1/usr/bin/quorate") |
        sed 's/^shlibs:Depends=//'
}

debian_changelog() {
    printf 'quorate (%s) unstable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- %s  %s\n' \
        "$VERSION" "$MAINTAINER" "$(date -R -u -d "@${SOURCE_DATE_EPOCH:-$(date +%s)}")"
}

# Adds the service to the shared files, and follows Debian's policy where it differs.
lay_out_debian() {
    local tree=$1 share=$1/usr/share
    mkdir "$tree" && cp -R "$WORK/usr" "$tree"
    put 644 "$tree/etc/quorate/member.toml" <deploy/systemd/member.toml
    put 644 "$tree/etc/needrestart/conf.d/quorate.conf" <deploy/systemd/quorate.needrestart
    put 644 "$tree/lib/systemd/system/quorate.service" <deploy/systemd/quorate.service
    put 644 "$tree/usr/lib/sysusers.d/quorate.conf" <deploy/systemd/quorate.sysusers
    put 644 "$share/doc/quorate/copyright" <deploy/debian/copyright
    debian_changelog | gzip -9n >"$share/doc/quorate/changelog.gz"
    gzip -9n "$share"/man/man1/*
    mv "$share/zsh/site-functions" "$share/zsh/vendor-completions"
}

write_control_files() {
    local tree=$1 architecture=$2 script libraries
    for script in postinst prerm postrm; do put 755 "$tree/DEBIAN/$script" <"deploy/debian/$script"; done
    libraries=$(library_dependencies "$tree") || fail "dpkg-shlibdeps cannot tell which libraries $BIN needs"
    find "$tree/etc" -type f -printf '/etc/%P\n' | sort >"$tree/DEBIAN/conffiles"
    (cd "$tree" && find lib usr -type f | sort | xargs md5sum) >"$tree/DEBIAN/md5sums"
    cat - deploy/debian/control >"$tree/DEBIAN/control" <<END
Package: quorate
Version: $VERSION
Architecture: $architecture
Maintainer: $MAINTAINER
Installed-Size: $(du -sk --apparent-size "$tree" | cut -f 1)
Depends: ${libraries:+$libraries, }systemd | systemd-sysusers
END
}

build_debian_package() {
    local architecture name
    architecture=$(dpkg --print-architecture)
    name=quorate_${VERSION}_$architecture.deb
    lay_out_debian "$WORK/debian"
    write_control_files "$WORK/debian" "$architecture"
    dpkg-deb --root-owner-group --build "$WORK/debian" "$DIST/$name" >/dev/null
    echo "built $DIST/$name"
}

scripts/deps.sh --package
mkdir -p "$DIST"
lay_out "$WORK/usr"
build_archive
if command -v dpkg-shlibdeps >/dev/null; then
    build_debian_package
else
    echo "note: dpkg-dev is not installed: no Debian package is built"
fi
