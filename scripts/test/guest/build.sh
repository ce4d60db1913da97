#!/usr/bin/env bash
# Builds a Debian guest with systemd, Docker and needrestart: scripts/test/guest/build.sh DIR
# DIR gets `disk`, `vmlinuz` and `initrd.img`. The guest has this machine's release, so that it runs the programs built here.
# shellcheck disable=SC2016 # apt, mmdebstrap and systemd expand what is in single quotes
set -euo pipefail
umask 022

DIR=$(realpath "${1:?usage: $0 DIR}")
TREE=$DIR/tree
PACKAGES="linux-image-cloud-amd64 systemd-sysv udev dbus needrestart docker.io docker-compose apparmor tzdata"

# Installs the system. Before it gets the packages, a copy is packed as the base of the container image.
install_system() {
    local release mirror
    release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' "Codename: $release" | sed -n 1p)

    mmdebstrap --quiet --variant=apt --include=ca-certificates --dpkgopt=force-unsafe-io \
        --dpkgopt='path-exclude=/usr/share/'{doc,info,locale,man}'/*' \
        --customize-hook='tar -C "$1" -cf "$1/opt/base.tar" --exclude="./dev/*" --exclude="./proc/*" --exclude="./sys/*" \
            --exclude="./opt/*" --exclude="./var/cache/apt/*" --exclude="./var/lib/apt/lists/*" --exclude=./etc/apt/sources.list .' \
        --customize-hook='APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get -qq -o DPkg::Chroot-Directory="$1" install '"$PACKAGES >/dev/null" \
        "$release" "$TREE" "${mirror:?this needs Debian, after apt-get update}"
    rm -f "$TREE"/etc/dpkg/dpkg.cfg.d/*mmdebstrap "$TREE/etc/apt/sources.list"
}

configure() {
    cd "$TREE"
    echo quorate-guest >etc/hostname
    echo '127.0.0.1 localhost quorate-guest' >etc/hosts
    : >etc/resolv.conf
    # Docker would otherwise give its containers a public name server.
    mkdir -p etc/docker
    echo '{"dns": ["127.0.0.1"]}' >etc/docker/daemon.json
    # Timers would take the emulated processor from the tests.
    ln -s /dev/null etc/systemd/system/timers.target

    # The second disk has the tests, the kernel's command line names the stage, and the second serial port takes the output.
    mkdir input
    cat >etc/systemd/system/stage.service <<'END'
[Service]
Environment=HOME=/root
ExecStart=/bin/sh -c 'exec >/dev/ttyS1 2>&1; mount -r /dev/vdb /input && /input/stages.sh "$$STAGE"; echo "exit code $$?"'
END
    ln -s ../stage.service etc/systemd/system/multi-user.target.wants/
}

install_system
(configure)
cp -L "$TREE/vmlinuz" "$TREE/initrd.img" "$DIR"
mke2fs -q -t ext4 -d "$TREE" "$DIR/disk" 8G
rm -rf --one-file-system "$TREE"
