# shellcheck shell=bash
# The Debian package under systemd. stages.sh runs this in the guest.

CONFIG=/etc/quorate/member.toml

show_logs() { journalctl --no-pager -u quorate -n 40; }
property() { systemctl show --value -p "$1" quorate; }
last_run_log() { journalctl -o cat "$@" "_SYSTEMD_INVOCATION_ID=$(property InvocationID)"; }
has_backup() { compgen -G "$1/*.backup"; }

# restart_with DATA_DIR BACKUP_TO: restarts the member with these two changes to the package's configuration.
restart_with() {
    systemctl stop quorate
    sed "s|^data_dir = .*|data_dir = '$1'\nbackup_to = '$2'\nbackup_every = '10s'|" /input/deploy/systemd/member.toml >$CONFIG
    systemctl start --no-block quorate
}

wait_until_ready() { eventually prints active property ActiveState; }

# mount_volume DIR: mounts a new file system that belongs to the member's user.
mount_volume() {
    mkdir -p "$1"
    mount -t tmpfs -o uid=quorate,gid=quorate,mode=700 volume "$1"
}

before_power_cut() {
    step "install, and write"
    dpkg -i /input/quorate.deb
    prints inactive property ActiveState
    systemctl enable --now --no-block quorate
    wait_until_ready
    client put greeting hello

    step "an upgrade restarts nothing, although needrestart sees the old program"
    local pid
    pid=$(property MainPID)
    dpkg -i /input/quorate.deb
    says quorate.service needrestart -l -r a
    prints "$pid" property MainPID

    step "without the package's exemption, needrestart does restart the member"
    rm /etc/needrestart/conf.d/quorate.conf
    needrestart -l -r a
    [ "$(property MainPID)" != "$pid" ]

    step "the member serves without its backup share, and uses it once it is mounted"
    restart_with /var/lib/quorate /mnt/share/backups
    wait_until_ready
    eventually says /mnt/share/backups last_run_log
    prints hello client get greeting
    mount_volume /mnt/share
    eventually has_backup /mnt/share/backups

    step "a saved backup outlives the unit"
    restart_with /var/lib/quorate /var/tmp/backups
    wait_until_ready
    eventually says 'saved a backup' last_run_log
    systemctl stop quorate
    has_backup /var/tmp/backups

    step "back up, and write just before the power cut"
    systemctl start quorate
    sync
    client backup save monday.backup
    client put greeting goodbye
}

after_power_cut() {
    step "the member starts at boot, with the last write"
    wait_until_ready
    prints goodbye client get greeting

    step "lose the volume, and restore to a new one that is mounted elsewhere"
    systemctl stop quorate
    rm -r /var/lib/quorate
    mount_volume /srv/quorate
    gzip <monday.backup | quorate restore - --config $CONFIG --data-dir /srv/quorate
    restart_with /srv/quorate /var/tmp/backups
    wait_until_ready
    prints hello client get greeting

    step "an error that the sandbox causes says so, as a warning or worse"
    install -d -o quorate /usr/local/quorate /home/quorate
    restart_with /srv/quorate /usr/local/quorate
    wait_until_ready
    eventually says sandbox last_run_log -p warning
    for dir in /usr/local/quorate /home/quorate; do
        restart_with $dir/data /var/tmp/backups
        eventually says "$dir/data.*sandbox" journalctl -o cat -b -t quorate
        eventually prints failed property ActiveState
    done

    step "a purge stops the member, and keeps its data"
    restart_with /srv/quorate /var/tmp/backups
    wait_until_ready
    dpkg --purge quorate
    prints inactive property ActiveState
    [ -e /srv/quorate/identity.toml ]
}
