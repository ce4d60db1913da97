# shellcheck shell=bash
# The services and the timer from the guide to locks, under systemd. stages.sh runs this in the guest.

UNITS=/etc/systemd/system
# The job appends a word to this file at each step.
STEPS=/root/steps

show_logs() { journalctl --no-pager -u nightly -u scheduler -u standby -n 40; }
steps() { xargs <$STEPS; }

is_free() {
    local code=0
    client lock inspect "$1" || code=$?
    [ $code = 1 ]
}

unit_state() { systemctl show --value -p ActiveState -p Result "$1" | sort | xargs; }
stops_cleanly() { systemctl stop "$1" && prints 'inactive success' unit_state "$1"; }
journal_of() { journalctl --no-pager -u "$1"; }

fill_index() {
    seq -f '{"key":"fill/%01000g","value":"v"}' 1000 >/root/fill.json
    says index_bytes_max client load /root/fill.json
}

free_index() { client compact "$(client del fill/ --prefix | grep -o '[0-9]*$')"; }

# unit_from_guide N: prints the guide's Nth unit.
unit_from_guide() { awk -v n="$1" '/^```/ { inside = /^```ini/ && ++seen == n; next } inside' /input/locks.md; }

# The job cleans up slowly, so that a second SIGTERM would show. It then exits with 0, although its work is not done.
write_job() {
    cat >/usr/local/bin/report.sh <<END
#!/bin/bash
trap 'echo term >>$STEPS; stopping=yes' TERM
echo start >>$STEPS
until [ -e /root/may-finish ] || [ -n "\$stopping" ]; do sleep 1; done
if [ -n "\$stopping" ]; then sleep 2; echo clean >>$STEPS; else echo done >>$STEPS; fi
END
    chmod +x /usr/local/bin/report.sh
}

before_power_cut() {
    step "install a member, and the units"
    dpkg -i /input/quorate.deb
    echo '127.0.0.1 db1 db2 db3' >>/etc/hosts
    mkdir $UNITS/quorate.service.d
    printf '[Service]\nEnvironment=QUORATE_INDEX_BYTES_MAX=200000\n' >$UNITS/quorate.service.d/small-index.conf
    systemctl enable --now quorate
    write_job
    unit_from_guide 1 >$UNITS/nightly.service
    unit_from_guide 2 >$UNITS/nightly.timer
    unit_from_guide 3 >$UNITS/scheduler.service
    cp $UNITS/scheduler.service $UNITS/standby.service
    cp /usr/local/bin/report.sh /usr/local/bin/scheduler
    systemctl daemon-reload

    step "the timer starts the job"
    systemctl enable --now nightly.timer
    TZ=Europe/Berlin date --set 'tomorrow 04:00'
    eventually prints start steps

    step "a stopped job gets one SIGTERM, cleans up, and releases the lock"
    systemctl stop nightly
    prints 'start term clean' steps
    is_free nightly

    step "so does a service that always runs"
    rm $STEPS
    systemctl start scheduler
    eventually prints start steps
    stops_cleanly scheduler
    prints 'start term clean' steps
    is_free scheduler

    step "a service that starts on a full store leads once there is space"
    printf '#!/bin/sh\nexec sleep infinity\n' >/usr/local/bin/scheduler
    fill_index
    systemctl enable --now scheduler
    eventually says 'index_bytes_max.*trying again' journal_of scheduler
    free_index
    eventually client lock inspect scheduler
    prints 0 systemctl show --value -p NRestarts scheduler

    step "stopping a standby, or a leader without a signal handler, is no failure"
    systemctl start standby
    eventually says '1 ahead' journal_of standby
    stops_cleanly standby
    stops_cleanly scheduler
    is_free scheduler

    step "the stopped job does not count, so it starts again, and runs until the power cut"
    rm $STEPS
    systemctl start --no-block nightly
    eventually prints start steps
    date +%s >/root/time-of-power-cut
    sync
}

after_power_cut() {
    step "the service leads again after a reboot"
    eventually prints 'active success' unit_state scheduler
    eventually client lock inspect scheduler
    stops_cleanly scheduler

    step "the interrupted job does not count either"
    date --set "@$(cat /root/time-of-power-cut)"
    touch /root/may-finish
    systemctl start nightly
    prints 'start start done' steps

    step "a job that has finished does not run again on that day"
    systemctl start nightly
    prints 'start start done' steps

    step "a host that has missed a run, and comes back after midnight, waits for the next one"
    systemctl stop nightly.timer
    TZ=Europe/Berlin date --set '2 days 00:40'
    systemctl start nightly.timer
    sleep 10
    prints 'inactive success' unit_state nightly
    prints 'start start done' steps
    TZ=Europe/Berlin date --set '04:00'
    eventually prints 'start start done start done' steps
}
