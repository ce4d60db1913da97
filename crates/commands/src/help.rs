//! Notes and examples shown below each command's options. docs/cli.md shows the commands' output.

pub(super) const GET: &str = "\
Prints the value of a single key, or key<TAB>value lines for a range. Exit code 1 if no key was \
found.

Consistency levels (--consistency); --evidence shows how the read was served:
  linearizable    reflects every write acknowledged before the read began
  log             linearizable, by committing a marker entry to the log
  lease           linearizable if all clocks run at nearly the same rate; also leader-lease
  lease-or-index  like lease, with a quorum round if the lease has expired
  leader-local    the applied state of a member that believes it is the leader
  bounded         at most --max-age old, with a proven bound
  session         reflects at least --min-revision: read your own writes
  eventual        the applied state of any member; works without a quorum

For a follower read, add --route follower. Its result is current at linearizable, and may be stale at eventual.

In a terminal, control characters are escaped. Output to a pipe or a file contains the keys and values unchanged.

Examples:
  quorate get greeting
  quorate get greeting --consistency lease --evidence
  quorate get users/ --prefix --limit 10 --sort-by mod --desc
  quorate get photo --raw > photo.jpg
  quorate get a --range-end m --keys-only
  quorate get users/ --prefix --count-only
  quorate get greeting --revision 17
  quorate get greeting --consistency session --min-revision 42 --route follower
  quorate get greeting --consistency eventual --route 3 -o json";

pub(super) const PUT: &str = "\
A put whose outcome is unknown is not retried. The error then says that the write may have been applied, \
or that its outcome is unknown (in JSON: \"maybe_committed\": true).

Examples:
  quorate put greeting hello
  quorate put photo - < photo.jpg
  quorate put greeting hi --prev-kv
  quorate put reservations/42 ann --ttl 10m
  quorate put session/me alive --lease $(quorate lease grant --ttl 30s)
  quorate put report done --guard locks/nightly/00c0ffee00c0ffeex:1201
  quorate put -- -5 minus-five";

pub(super) const DEL: &str = "\
Exit code 1 if no key was deleted. `quorate undo` reverts a deletion while the cluster keeps its history. After \
deleting a range, `del` warns if the cluster is so full that it may discard that history within seconds.

If a range contains a lock or an election, `del` names it, deletes nothing and exits with 2, unless you pass --force. It also \
exits with 2 if it cannot rule out a lock: if the user may not read the whole range, or if the range has keys with leases and \
other clients keep adding keys to it.

A range that is too large for one write is deleted in several revisions, with a warning. Other clients can see and change \
the remaining keys in the meantime, and `del` stops if they take a lock there. It prints exactly its own revisions, even if it \
fails or is interrupted. With --prev-kv, such a range is rejected instead.

Examples:
  quorate del greeting
  quorate del users/ --prefix --prev-kv
  quorate del a --range-end m";

pub(super) const TXN: &str = "\
Write one statement per line, or separate statements with semicolons. # starts a comment.
  if value(KEYS) = TEXT           conditions; all must hold
  if version(KEYS) > NUMBER       also create, mod and lease, with = != < >
  if exists(KEYS)
  if not exists(KEYS)
  then put KEY VALUE [lease ID] [prev]
  then get KEYS [keys-only | count-only] [limit N]
  then del KEYS [prev]
  else …                          the same operations, if a condition fails

KEYS is KEY, prefix KEY, or range KEY END. Quote text that contains spaces or symbols:
  \"a b\", \"line\\n\", \"\\xff\".
With --json the transaction is a JSON object, which may also contain nested transactions. Exit \
code 1 if a condition failed.

A condition on a range must hold for every key in it. Quoted text also supports \\t, \\r, \\\\ and \\\".

Examples:
  quorate txn 'if not exists(lock); then put lock me; else get lock'
  quorate txn 'if value(config) = \"v1\"; then put config v2; else get config'
  quorate txn < move.txn
  quorate txn --json '{\"if\": [{\"key\": \"k\", \"version\": {\"=\": 0}}],
                       \"then\": [{\"put\": {\"key\": \"k\", \"value\": \"v\"}}]}'";

pub(super) const SCAN: &str = "\
Prints key<TAB>value lines, all from the same revision. With -o json it prints one object per \
key-value pair, then a last line with header, count and evidence; without that line the output is \
incomplete. --timeout limits the wait for each chunk, not the whole scan. For the consistency \
levels see `quorate get --help`.

Examples:
  quorate scan
  quorate scan users/ --keys-only
  quorate scan users/ --limit 100
  quorate scan a --range-end m --revision 17 -o json";

pub(super) const WATCH: &str = "\
Delivers every event exactly once and in order, even if members fail. Prints \
put<TAB>KEY<TAB>VALUE and delete<TAB>KEY lines, followed by the previous value with --prev-kv; \
with -o json one object per event. Exits on SIGINT, on SIGTERM, or when its output is closed. \
--timeout limits the wait for the watch to start. While no quorum answers, the watch waits, and says so on standard \
error. Exit code 3 if the next event to deliver has \
been compacted, or if the cluster was rebuilt. With a stored revision, also pass --cluster-id.

COMMAND gets QUORATE_WATCH_EVENT_TYPE (put or delete), QUORATE_WATCH_KEY, QUORATE_WATCH_VALUE and \
QUORATE_WATCH_REVISION in its environment, and the value on standard input. If a key or value is above 64 KiB \
or has a zero byte, it does not fit into a variable, so `watch` exits with 2 before it runs COMMAND for that event. To accept such events, \
leave the variable out with --no-env-key or --no-env-value. If a command fails, the watch reports it \
and continues. On a signal, a running command gets SIGTERM, then SIGKILL after 10 s or on a \
second signal.

Examples:
  quorate watch greeting
  quorate watch users/ --prefix --prev-kv -o json
  quorate watch users/ --prefix --from-revision 1200 --no-delete
  quorate watch '' --prefix --progress 10s -o json
  quorate watch config/ --prefix -- sh -c 'echo \"$QUORATE_WATCH_KEY\" changed'
  quorate watch allowlist --no-env-value -- sh -c 'cat >allowlist.txt'";

pub(super) const LEASE: &str = "\
A lease expires when it has not been renewed for its time to live. Its keys are then deleted, in one revision unless \
there are more than 10,000. A new leader continues the countdown, so leader changes neither shorten a lease nor keep \
an abandoned one alive.

A lease id is read as decimal, unless it starts with 0x, or has 16 digits that include a leading zero or a letter, as \
etcdctl prints it. `list` includes client sessions. `keep-alive` keeps trying for as long as the cluster has no \
leader.

Examples:
  lease=$(quorate lease grant --ttl 30s)
  quorate put members/me alive --lease $lease
  quorate lease keep-alive $lease
  quorate lease ttl $lease --keys
  quorate lease list -o table
  quorate lease revoke $lease
  quorate --user root lease owners
  quorate --user root lease revoke --owner checkout";

pub(super) const LOCK: &str = "\
COMMAND runs in its own process group while the lock is held, with QUORATE_ENDPOINTS, QUORATE_LOCK_KEY and \
QUORATE_FENCING_TOKEN in its environment. That group gets SIGTERM if the lock is about to be lost, or if quorate is \
stopped, killed or told to terminate, and SIGKILL follows after --kill-after. Descendants that have left the group get \
SIGTERM no later than when COMMAND exits, and SIGKILL up to 3 s after the group does. Every process is killed before \
the lock expires, and immediately on a second signal or if the lock is revoked. In a systemd unit, set KillMode=mixed, \
so that each process gets only one SIGTERM.

Without --wait, `lock` waits indefinitely for a busy lock, but gives up after --timeout if the cluster is down when it \
starts. With --once-per, it waits up to an hour for the cluster, and never waits beyond the end of the period.

With --once-per, the first host that tries in a period runs COMMAND. The others wait for it, and then exit with 0 \
without running COMMAND. If COMMAND fails or its host dies, the next host runs it. Jobs with different periods can \
share a lock. Jobs with the same lock and period need a name each, given with --job. Without --job, `lock` identifies \
a job by its command, and fails if a different command has succeeded in the period or is still running when --wait \
ends.

A signal interrupts any wait for the cluster. After it, `lock` still spends up to 2 s on recording the run, and up to \
2 s on releasing the lock.

When COMMAND exits, the lock stays held for the processes that it left running. After --grace they get \
SIGTERM, and 3 s later SIGKILL. A process that reads a pipe, such as gzip in `tee >(gzip > FILE)`, may continue \
until it has been idle for --grace, but at most for a further 30 times --grace. A signal or the loss of the lock ends the wait.

If the whole machine is suspended, a process can outlive the lock. Protect critical writes with the fencing token: \
pass it to `quorate put --guard`, or to a resource that rejects older tokens.

With --health, an unhealthy service gives up the lock. By default the service is COMMAND, so the checks begin \
when COMMAND starts. Without a COMMAND, or with --health-external, the lock is not taken until a check passes.

Exit codes: that of COMMAND (128 + N if signal N ended it), 1 or --busy-exit-code if the lock was not acquired within \
--wait, 3 if the lock was lost, the service is unhealthy or the cluster cannot be reached. With --once-per, a \
successful COMMAND still results in 1 if quorate received a signal or had to terminate a process after --grace, and in \
3 if the success could not be recorded. The code is 2 if COMMAND was skipped because a different command uses the same \
lock and period. A host whose --wait ends while another one runs the job exits with 0, unless --busy-exit-code is \
given.

Examples:
  quorate lock backup -- ./backup.sh
  quorate lock nightly --once-per 1d --quiet -- ./report.sh
  quorate lock backup --wait 0s --busy-exit-code 75 -- ./backup.sh
  quorate lock backup --health pg_isready --health-external -- ./backup.sh
  quorate lock reports --permits 3 --ttl 30s -- ./report.sh
  quorate lock ledger -- sh -c \\
      'quorate put total 7 --guard $QUORATE_LOCK_KEY:$QUORATE_FENCING_TOKEN'
  quorate lock inspect backup -o table";

pub(super) const ELECT: &str = "\
An election is an exclusive lock whose holder is the leader and whose value can be observed. \
COMMAND runs while this candidate is the leader. Signals, environment, health checks and exit codes are \
described in `quorate lock --help`.

Without --wait, `elect` waits indefinitely for its turn, and keeps trying while the cluster's disk or index is full. \
If the cluster is down when it starts, it gives up after --timeout, unless --http is given.

If SIGTERM terminates COMMAND, or interrupts a waiting candidate that has no --http, `elect` leaves the election and \
then terminates with the same signal. A shell reports that as 143, and systemd as a clean stop.

With --http, GET, HEAD and OPTIONS on any path return 200 while this candidate leads, and 503 \
otherwise. After lost leadership, a cluster outage or a failed health check, `elect` campaigns again, and restarts \
COMMAND when it is elected. It runs until COMMAND exits by itself, or until a signal arrives.

Examples:
  quorate elect scheduler $(hostname):8080 -- ./scheduler
  quorate elect scheduler $(hostname):8080 --ttl 3s
  quorate elect web $(hostname):8080 --http 0.0.0.0:8008 \\
      --health 'curl -fsS localhost:8080'";

pub(super) const OBSERVE: &str = "\
Prints one line for the current leader and one for each change of leader or value, in order: \
revision, token and value, or - if there is no leader; with -o json {\"revision\": …, \"leader\": \
{…}}. Runs until interrupted.

Examples:
  quorate observe scheduler
  quorate observe scheduler --after 1200 -o json";

pub(super) const HISTORY: &str = "\
Prints one line for each revision that has changed the keys, newest first. If a revision changed many keys, its line \
shows the first and the last. The `quorate undo` command for the same keys follows on standard error. Exit code 1 if \
the retained history contains no change.

The cluster records the time of a change only as an interval, which is usually a few seconds long. After a leader \
change, the interval of an older change can widen to start at the preceding write. TIME is - if the times cannot be \
read.

Examples:
  quorate history app/port
  quorate history app/ --prefix --limit 0 -o json";

pub(super) const UNDO: &str = "\
Reverts what the listed revisions did to the selected keys: each key gets back its earlier value, or is deleted if \
those revisions created it. Select keys as for `history` and `del`. `quorate history` shows the revisions, and `load`, \
`del` and `undo` print exactly the revisions that they wrote. Prefer those lists to a range of revisions, which \
includes the writes of other clients. Undo several mistakes in one command, by joining their revisions with commas.

If a later revision that is not listed has changed a key again, even through an earlier undo, that change stays and \
the key is reported as a conflict. `undo` then prints the conflicting revisions, what they changed, and the command \
that would revert them too.

A restored key is attached to its old lease, if that lease is still alive. The following keys are reported and \
skipped:
  - entries of locks and elections, which include any key that ends with / and its own lease's id in hex, as etcd's do
  - keys whose lease has ended
  - keys that were created on a lease, or taken over by another lease
  - a --once-per record, unless it is missing and was the latest

Exit code 1 if the revisions changed no selected key, or if a key other than a lock's entry is in conflict or skipped.

`undo` needs permission to read the selected keys and to write the changed ones. It first collects all old values, \
using a temporary file if they exceed 16 MiB. From then on, it keeps retrying through an outage, an overload, or a \
full index or disk, until you press Ctrl-C. An undo is not atomic, but it is safe to repeat, and the new revisions \
that it writes can themselves be undone.

Examples:
  quorate history app/port
  quorate undo 57,60 app/port
  quorate undo 61..70,72..75 app/ --prefix --dry-run
  quorate load wrong.jsonl -o json > load.json
  jq -r .revisions load.json | quorate undo - app/ --prefix";

pub(super) const COMPACT: &str = "\
Discards the history before the revision, which itself stays readable. Reads of earlier revisions fail \
afterwards.

Examples:
  quorate compact 1000";

pub(super) const IMPORT: &str = "\
Copies all keys with their revisions, and follows every later change. Leases keep their ids, and are \
renewed while etcd has them. Run the command again to continue after an interruption. If etcd has \
compacted the changes since then, the import compares all keys again, and deletes those that it had \
imported and etcd no longer has. To switch over, stop the etcd clients, wait until the import has \
caught up, stop it, and point the clients at Quorate, where they must restart their watches.

If etcd requires a login, enable authentication in Quorate first. If it requires only a client certificate, Quorate \
must require a certificate or a login. Otherwise the import copies nothing, and exits with 2.

Users and roles are copied too, and compared every 5 seconds and when the import is stopped. etcd does not \
reveal passwords: set them with `quorate user passwd`.

A user or role that is deleted in etcd is deleted in Quorate. The exceptions are root, and the users and roles that \
existed before the import: they only lose their roles or permissions, and the user root always keeps the role root. \
The user that runs the import is never deleted, and keeps all its roles.

The import cannot tell where a key came from after a second etcd has been imported, or after etcd's revision has \
jumped by 500,000,000. It keeps such keys, and reports their number. If its own records under quorate/import/ were \
deleted, pass --extra-keys to say what should happen to keys that etcd lacks.

The --etcd options apply to the connection to etcd. --user and the --tls options apply to Quorate.

Examples:
  quorate import --from-etcd 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379
  quorate import --from-etcd 10.0.0.1:2379 --etcd-user root --user root
  cd /etc/kubernetes/pki
  quorate import --from-etcd https://127.0.0.1:2379 --etcd-ca etcd/ca.crt \\
      --etcd-cert apiserver-etcd-client.crt \\
      --etcd-key apiserver-etcd-client.key --user root";

pub(super) const LOCKS: &str = "\
WHO is the value of the holder or waiter, which is the host name for `quorate lock`, and the host name and process id \
for the libraries. SINCE is when a holder acquired the lock or a waiter began to wait, as far back as the retained \
history reaches. To break a lock, pass its LEASE to `quorate lease revoke`.

This scans all keys with the prefix.

Examples:
  quorate locks
  quorate locks locks/ -o json";

pub(super) const EXPORT: &str = "\
An export has one line of JSON for each key, all from one revision. `load` also reads the output of `consul kv export` \
and `etcdctl get -w json`, with or without gzip. Both commands leave out keys that expire, the queues of locks, and \
the records of --once-per.

`export --time` never includes a later write, but it can miss those of the last few seconds before that time, and then \
says so. It accepts \"10m ago\", @UNIX_SECONDS, and a time of day, with or without a date. Add a zone, unless this \
host is in UTC: Z, UTC, local, an offset such as +02:00, or a name such as Europe/Berlin.

`load` first checks the whole file, the sizes and the permissions. It then puts the keys whose values differ. It is \
not atomic, but can be repeated. It prints exactly the revisions that it wrote, even if it fails or is interrupted. To \
revert it, run `quorate undo REVISIONS PREFIX --prefix` with that list.

`load` drops Consul's flags. It rejects a file without keys, and output of etcdctl that is truncated or has no values. \
To copy etcd's leases and users too, use `quorate import`.

Examples:
  quorate export app/ > app.jsonl
  quorate export app/ --time \"10m ago\"
  quorate load app.jsonl --endpoints db1:7401
  consul kv export app/ | quorate load -
  etcdctl get app/ --prefix -w json | quorate load -";

pub(super) const HEALTH: &str = "\
Exit codes: 0 if all members are ready, 1 if the cluster has a quorum but lacks a voter or a member has a problem, 3 if it has no \
quorum or cannot be reached, 5 without a valid login. A warning about a peer port that bypasses authentication does not \
change the exit code.

--local is for a container's health check, and needs no login. It exits with 0 if the member is live, and otherwise \
with 1. Without --endpoints, it queries the port in QUORATE_LISTEN_PROBES if that is set, or else the one in \
QUORATE_ENDPOINTS or QUORATE_LISTEN_CLIENT, or else 127.0.0.1:7401.

Examples:
  quorate health
  quorate health --local
  quorate health -o json";

pub(super) const STATUS: &str = "\
Queries the given endpoints, or else every member; an endpoint that does not respond is listed with its error. LAG is the \
number of log entries that the member has yet to receive from the leader. Exit code 3 if no \
endpoint responded, or if the endpoints belong to different clusters.

Stages (--stages), measured since the member started; quantiles may be up to 12.5% too high:
  write     a write, from admission to response
  propose   a write on the leader, from the proposal to its result
  log_sync  an append, until it is synced to this member's disk
  commit    an append, until it is committed and ready to be applied
  apply     applying a chunk of entries
  round     a read, waiting for a quorum to confirm the leader
  catch_up  a read, waiting for this member to apply the log

CLIENTS shows client connections and their memory. The endpoints may be tunnels, or published ports of \
containers.

Examples:
  quorate status
  quorate status --stages
  quorate status -o json | jq '.[] | select(.role == \"leader\") | .id'";

pub(super) const MEMBERS: &str = "\
A member without a vote is shown as `not started` until it joins. It is then `catching up` if it will become a voter, \
and otherwise a `read replica`. It is `unreachable` if the leader cannot reach it.

Examples:
  quorate members
  quorate member list -o json";

pub(super) const MEMBER: &str = "\
The leader makes one change at a time. It rejects a change that would leave the voters without a majority that is \
reachable and up to date; --force overrides this check. Exit code 1 if there is no member with this id.

A removed replica with --peers joins again when it is restarted, so stop it for good before you remove it.

Examples:
  quorate member list
  quorate member remove 3
  quorate member replace 3 10.0.0.4:7501,10.0.0.4:7401
  quorate member add 10.0.0.5:7501,10.0.0.5:7401 --learner
  quorate member promote 5";

pub(super) const TRANSFER_LEADER: &str = "\
The new leader must be a reachable voter. Writes pause briefly, but none is lost.

Examples:
  quorate transfer-leader
  quorate transfer-leader 2";

pub(super) const UPGRADE: &str = "\
First restart the members with the new version, one at a time, and wait each time until the member is ready. Until you \
run this command, you can return to the old version in the same way, and requests that the old version cannot store \
are rejected. Afterwards, the old version may be unable to read the log.

Example:
  quorate upgrade";

pub(super) const HASH: &str = "\
Compares all endpoints at one revision. Exit code 1 if two members differ, and 3 if several \
endpoints were asked but fewer than two members returned a hash.

Members that have applied the same log entries must also have the same revision, leases, users and roles.

Examples:
  quorate hash
  quorate hash --revision 1000 -o json";

pub(super) const USER: &str = "\
While authentication is on, these commands need the role root, except that users may `get` themselves and set \
their own password if they log in with the current one. \
A new password comes from --new-password-file, from QUORATE_NEW_PASSWORD, or from the \
terminal. Exit code 1 if the user or the role does not exist.

`add --exist-ok --no-password` removes an existing password. `delete` also revokes the user's leases that have \
no keys, or a key that looks like a lock's. Leases from before authentication was enabled have no owner, and stay.

Examples:
  quorate user add root
  quorate user add checkout --role shop --exist-ok \\
      --new-password-file checkout.password
  quorate user add backup --no-password --role root
  quorate --user root user revoke checkout shop
  quorate --user root user list -o table";

pub(super) const ROLE: &str = "\
A role allows reading, writing or both for ranges of keys. Writing does not imply reading. The role root may do \
everything. A change takes effect at once, also for running watches. Exit code 1 if the role does not exist.

To revoke a permission, give exactly the range that was granted. etcdctl's names for the subcommands of `role` \
and `user`, such as grant-permission, also work.

Examples:
  quorate role add shop
  quorate role grant shop readwrite shop/ --prefix
  quorate role grant shop read config/currency
  quorate role revoke shop shop/ --prefix
  quorate role get shop";

pub(super) const AUTH: &str = "\
Credentials are ignored while authentication is off, so you can give them to all clients before you enable it. The \
password of --user comes from --password-file, from QUORATE_PASSWORD, or from the terminal. A token from `auth login` \
saves each command its own login, but is not renewed.

`enable` fails unless the user root has a password, or your certificate names a user with the role root. It also \
fails if the traffic between several members goes beyond loopback without TLS, unless they run with --peer-network-trusted.

Examples:
  quorate user add root && quorate auth enable
  quorate --user root auth status
  export QUORATE_TOKEN=$(quorate --user root auth login)";
