# shellcheck shell=bash
# The image and the Compose file under Docker. stages.sh runs this in the guest.

PATH=/input:$PATH
export COMPOSE_HTTP_TIMEOUT=600

# Debian 12 has Compose only as a program of its own.
docker() {
    if [ "$1" = compose ]; then docker-compose --ansi never "${@:2}"; else command docker "$@"; fi
}

show_logs() { docker compose logs --tail 20; }
container() { docker ps -aq --filter "label=com.docker.compose.service=quorate-$1"; }
inspect() { docker inspect --format "$2" "$(container "$1")"; }
wait_until_ready() { eventually says '^healthy: 3 of 3' client health; }

# follow HEADING: runs the commands under a heading of docs/deploy.md.
follow() {
    local commands
    commands=$(sed -n "/^#* $1\$/,/^#/s/^ *\\$ //p" /input/deploy.md)
    eval "${commands:?the manual has no commands under $1}"
}

# Lays out a checkout in which the image's last stage takes the given program, because the guest has no compiler.
prepare_checkout() {
    mkdir checkout
    cp -R /input/deploy /input/quorate checkout
    cd checkout/deploy/container || return
    sed -i -n '/^FROM debian/,$ { s/--from=build [^ ]*/quorate/; p }' Containerfile

    # The default heartbeats would take most of the emulated processor.
    sed -i '/^x-settings:/a\  QUORATE_HEARTBEAT: 1s\n  QUORATE_ELECTION_TIMEOUT_MIN: 5s\n  QUORATE_ELECTION_TIMEOUT_MAX: 10s' compose.yaml
}

# has_passed_since MEMBER TIME: succeeds if a health check has begun after a Unix time, and has passed.
has_passed_since() {
    inspect "$1" '{{json .State.Health}}'
    inspect "$1" '{{range .State.Health.Log}}{{println .ExitCode .Start}}{{end}}' | {
        while read -r code day time _; do
            if [ "$code" = 0 ] && [ "$(date -d "$day $time" +%s)" -gt "$2" ]; then return 0; fi
        done
        return 1
    }
}

before_power_cut() {
    step "build the image, and start three members that the default endpoints reach"
    prepare_checkout
    docker compose up -d
    wait_until_ready
    client put greeting hello
    eventually client status

    step "back up, and write just before the power cut"
    follow "Back up with Compose"
    sync
    client put greeting goodbye
}

after_power_cut() {
    step "the members start at boot, with the last write"
    cd checkout/deploy/container || return
    wait_until_ready
    prints goodbye client get greeting

    step "a member stops cleanly, and the others stay healthy"
    docker compose stop quorate-3
    prints 0 inspect 3 '{{.State.ExitCode}}'
    local stopped=$EPOCHSECONDS
    eventually has_passed_since 1 "$stopped"
    eventually has_passed_since 2 "$stopped"

    step "a member that has lost its volume is replaced"
    docker rm "$(container 3)"
    docker volume rm quorate_data-3
    docker compose up -d
    eventually says '^4 +voter' client members
    wait_until_ready

    step "restore the backup, and keep the old data"
    follow "Restore with Compose"
    wait_until_ready
    prints hello client get greeting
    ls /var/lib/docker/volumes/quorate_data-{1,2,3}/_data/set-aside/identity.toml
}
