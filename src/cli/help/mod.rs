//! Notes and examples shown below each command's options. docs/cli.md shows the commands' output.

pub(super) mod layout;

pub(super) const ABOUT: &str =
    "A replicated key-value store: each read chooses its consistency, each response shows its evidence";

pub(super) const TOP: &str = "\
Exit codes:
  0  success
  1  something was not found, a compare or guard failed, or hashes differ
  2  usage error: invalid arguments or an invalid request
  3  server or network error
  4  this member was removed from the cluster (only from `serve`)
  5  not logged in, or permission denied

Errors are printed as one line on standard error; with -o json also as {\"error\": {…}} on \
standard output.

Examples:
  quorate cluster start
  quorate put greeting hello
  quorate get greeting --evidence
  quorate get greeting --consistency bounded --max-age 500ms -o json
  quorate status
  quorate status --endpoints srv:_quorate._tcp.example.com";

pub(super) const SERVE: &str = "\
Without --peers, --id, --member or --join, starts a single-member cluster on 127.0.0.1, with its data in \
./quorate-data. For a cluster, give each member the same --peers, and its own --advertise-peer.

Every option under Configuration, TLS, Users, Timing, Storage, Backups, Monitoring and Limits is also a field of the TOML \
file and a QUORATE_* variable. Precedence: options, variables, file, defaults. On SIGTERM or SIGINT the \
member hands over leadership and stops; a second signal terminates it immediately.

To add a member to a running cluster, start it with --join and the address of any member. The cluster \
assigns its id, and promotes it to voter once it has caught up. The same command restarts it later.

Exit codes: 0 stopped by a signal, 2 invalid configuration, 3 failed to start or failed while \
running, 4 removed from the cluster.

SIGHUP is ignored. --print-config does not open the files and ports that the settings name. It also accepts a template \
that lacks the member's own id, address or data directory, and only warns about what is missing.

Examples:
  quorate serve
  quorate serve --peers db1:7501,db2:7501,db3:7501 \\
      --advertise-peer db1:7501 --advertise-client db1:7401
  quorate serve --id 1 --data-dir data/1 \\
      --member 1=10.0.0.1:7501,10.0.0.1:7401 \\
      --member 2=10.0.0.2:7501,10.0.0.2:7401 \\
      --member 3=10.0.0.3:7501,10.0.0.3:7401
  quorate serve --join 10.0.0.1:7501 \\
      --advertise-peer 10.0.0.4:7501 --advertise-client 10.0.0.4:7401
  quorate serve --join 10.0.0.1:7501 --replace 2 \\
      --advertise-peer 10.0.0.5:7501 --advertise-client 10.0.0.5:7401
  quorate serve --config member1.toml --log-level debug
  quorate serve --config member1.toml --heartbeat 50ms --print-config
  quorate serve --config member1.toml \\
      --backup-to /mnt/backups --backup-every 1h --backup-keep 24";

pub(super) const CLUSTER: &str = "\
Each member is a `quorate serve` process on 127.0.0.1, which runs until you stop it, even after the terminal \
is closed. With the default ports and without TLS, clients find the cluster without any option. `start` \
also starts a stopped cluster again, with its data and its settings. The members inherit variables such as \
QUORATE_HEARTBEAT, except those that set the identity, addresses or certificates of a member.

Exit codes: 0 success, 1 no such cluster, running member or leader, 2 usage error, 3 any other failure.

The first `start` fixes the size, the ports, --log-store and --tls. Do not move the directory while the cluster \
runs. `isolate` returns once the minority refuses writes, and the majority has a leader if it can elect one. `clean` keeps unrelated \
files, and then also the certificates.

Examples:
  quorate cluster start
  quorate cluster kill leader
  quorate cluster status
  quorate cluster restart 1
  quorate cluster isolate leader && quorate cluster heal
  quorate cluster isolate 1 2
  quorate cluster run -- pytest
  quorate cluster stop && quorate cluster clean
  quorate cluster start --nodes 5 --tls --dir five --base-port 8400 -o json";

pub(super) const CLUSTER_RUN: &str = "\
The command finds the cluster in QUORATE_ENDPOINTS. It can call `quorate cluster kill`, `isolate` and the \
others without --dir. When the command ends, or this process is killed, the members and all processes that the \
command has started are killed. Data and logs are in a temporary directory, which is then deleted. With --dir, \
they are kept in that directory.

Exit codes: that of the command, or 128 plus its signal; 2 usage error, 3 the cluster did not start, 126 the \
command cannot be run, 127 it was not found.

SIGINT and SIGTERM are forwarded to the command, and SIGKILL follows after 10 s. Background jobs that were \
started with `env -i` are not stopped.

Examples:
  quorate cluster run -- go test ./...
  quorate cluster run --nodes 5 --tls --dir logs -- pytest
  quorate cluster run -- sh -c 'quorate cluster kill leader && quorate put a 1'";

pub(super) const BACKUP: &str = "\
A backup contains the state at one revision, with its leases and sessions and the history that is not \
compacted. It includes every write that was acknowledged before the command began; with \
--consistency eventual, a member without a quorum saves what it has. The member needs free disk \
space for a snapshot. --timeout limits the wait for each part, not the whole backup. `inspect` prints \
the revisions (COMPACTED to REVISION) and times (FROM to TO) that can be restored. Exit code 2 if the \
file is damaged.

FILE is a path or a URL: file:///…, or in a build with `--features cloud` also s3://BUCKET/…, gs://… \
and az://…. Credentials come from the provider's environment variables, such as AWS_ACCESS_KEY_ID, \
GOOGLE_*, or AZURE_*, IDENTITY_ENDPOINT and MSI_ENDPOINT. Schedule \
automatic backups with `quorate serve --backup-to URL`.

`save` replaces only a plain file, and only you can read the new one. It streams to pipes and devices, and to \
standard output if FILE is -; the summary then goes to standard error. A stream is complete only if the exit \
code is 0.

While clients write, the member sends at most 32 MiB per second. It pauses compaction while it prepares the \
backup.

Examples:
  quorate backup save monday.backup
  quorate backup save monday.backup --route follower
  quorate backup save - | gzip > monday.backup.gz
  quorate backup save s3://backups/monday.backup
  quorate backup inspect monday.backup -o json";

pub(super) const RESTORE: &str = "\
Takes the options and variables of `quorate serve`. Unlike with etcd, restore on one member only: any \
replica with --peers, or else the member with the lowest id. Start \
the others with empty data directories: they replicate the restored data. The cluster gets a new id. Its \
revisions begin far above the old ones, which are compacted. Leases are reset to their full time \
to live. The data directory must be empty. Exit code 2 if it is not, or if the backup is damaged. \
A backup from standard input needs room for a temporary copy.

--revision and --time restore the keys as they were earlier; `quorate backup inspect` prints the possible values. \
--time takes the same forms as in `quorate export`, and rejects a time in the future.

The cluster records the time every 5 seconds while clients write, and later thins these records out, to gaps of up to \
about 2 % of their age. --time therefore stops at the last revision that is known to be early enough, and prints the \
revisions that it had to leave out. A running cluster has finer records than its backups, so `quorate export --time` \
may find a later revision, which you can pass to --revision.

A key that was put with a time to live gets that time back. Other leases that have since ended are granted again for \
60 seconds, and their keys are listed.

The backup is verified before anything changes. If FILE is -, standard input is first copied to the data \
directory's disk, or to TMPDIR if that is set. For etcd's data, use `quorate import`.

Examples:
  quorate restore monday.backup --data-dir data
  quorate restore monday.backup --data-dir data --time 2026-05-31T14:05:00Z
  quorate restore monday.backup --data-dir data --bump-revision 1000000000
  quorate restore monday.backup --id 1 --data-dir data/1 \\
      --member 1=10.0.0.1:7501,10.0.0.1:7401 \\
      --member 2=10.0.0.2:7501,10.0.0.2:7401 \\
      --member 3=10.0.0.3:7501,10.0.0.3:7401
  quorate restore monday.backup --config member1.toml";

pub(super) const RECOVER: &str = "\
Use this only if a majority of the members is permanently lost. Stop the survivors, run this on each, \
and answer no after noting its last log entry. Recover the member whose last entry has the \
highest term, breaking ties by the highest index. Writes that it lacks are lost. The new cluster has \
only this member, with its old id and addresses; others can join it. It gets a new cluster id, and \
revisions far above the old ones, which are compacted. The other old members must never run again. The \
old data is kept in DIR/before-recovery, or in DIR/before-recovery-2 and so on.

Examples:
  quorate recover --data-dir data
  quorate recover --data-dir data --yes -o json";

pub(super) const SET_ASIDE: &str = "\
Moves the data to DIR/set-aside, or to DIR/set-aside-2 and so on, and prints that path. Nothing is \
copied, overwritten or deleted, and DIR may be a mount point. For `serve` and `restore`, DIR then counts \
as empty. To undo it before the member starts again, move the contents of the subdirectory back.

If the data is part of a container's image, this command and `recover` fail, and change nothing. Copy the \
data directory to a volume first.

Examples:
  quorate set-aside --data-dir data";

pub(super) const RESET_ROOT: &str = "\
Run this on the machine of any member, as a user who may write to its data directory. The member must be \
running and have a quorum. The new password is random, and is printed once. Nothing restarts, and \
other users are not affected.

Examples:
  quorate reset-root --data-dir data";

pub(super) const CERT: &str = "\
Each command writes NAME.pem and the private key NAME-key.pem, which only you can read. To renew a \
certificate, run the command again: members and clients use the new file within a second. Keep \
ca-key.pem off the members: anyone who has it can issue certificates that the cluster accepts.

Give all members one name in common, such as quorate. Generated gRPC stubs check every member against the same name.

New keys use ECDSA with the curve P-256.

Example, for a member at 10.0.0.1 that clients also know as db1:
  quorate cert ca --dir certs
  quorate cert member --dir certs db1,10.0.0.1,quorate
  quorate cert client --dir certs alice
  quorate serve --tls-cert certs/db1.pem --tls-key certs/db1-key.pem \\
      --peer-tls-cert certs/db1.pem --peer-tls-key certs/db1-key.pem \\
      --tls-client-ca certs/ca.pem --peer-tls-ca certs/ca.pem …
  quorate --endpoints db1:7401 --tls-ca certs/ca.pem \\
      --tls-cert certs/alice.pem --tls-key certs/alice-key.pem get greeting";

pub(super) const COMPLETION: &str = "\
Examples:
  quorate completion bash > ~/.local/share/bash-completion/completions/quorate
  quorate completion zsh > ~/.zfunc/_quorate
  quorate completion fish > ~/.config/fish/completions/quorate.fish";

pub(super) const MANUAL: &str = "\
Example:
  quorate manual ~/.local/share/man/man1
  man quorate-get";
