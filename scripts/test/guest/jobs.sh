# shellcheck shell=bash
# The service and the timer from the guide to locks, under systemd. stages.sh runs this in the guest.

UNITS=/etc/systemd/system
# The job appends a word to this file at each step.
STEPS=/root/steps

show_logs() { journalctl --no-pager -u nightly -u scheduler -n 40; }
steps() { xargs <$STEPS; }

is_free() {
    local code=0
    client lock inspect "$1" || code=$?
    [ $code = 1 ]
}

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
    systemctl enable --now quorate
    write_job
    unit_from_guide 1 >$UNITS/nightly.service
    unit_from_guide 2 >$UNITS/nightly.timer
    sed 's/^Type=.*/Type=exec\nRestart=always/; s/lock nightly --once-per 1d/elect scheduler host1/' \
        $UNITS/nightly.service >$UNITS/scheduler.service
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
    systemctl stop scheduler
    prints 'start term clean' steps
    prints success systemctl show --value -p Result scheduler
    is_free scheduler

    step "the stopped job does not count, so it starts again, and runs until the power cut"
    rm $STEPS
    systemctl start --no-block nightly
    eventually prints start steps
    date +%s >/root/time-of-power-cut
    sync
}

after_power_cut() {
    step "the interrupted job does not count either"
    date --set "@$(cat /root/time-of-power-cut)"
    touch /root/may-finish
    systemctl start nightly
    prints 'start start done' steps

    step "a job that has finished does not run again on that day"
    systemctl start nightly
    prints 'start start done' steps
}
