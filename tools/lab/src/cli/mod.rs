//! The subcommands that test and measure a cluster. A build without the `lab` feature leaves them out.

mod bench;
mod chances;
mod check;
mod contrast;
mod torture;
mod wrap;

use std::{io::Write, process::ExitCode, time::Duration};

use clap::Subcommand;
use futures::future::LocalBoxFuture;
use quorate_commands::{Failure, GlobalArgs};

pub use self::bench::EmbeddedRun;
use self::{bench::BenchArgs, check::CheckArgs, contrast::ContrastArgs, torture::TortureArgs};

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum LabCommand {
    /// Check a recorded history for consistency violations.
    #[command(after_help = CHECK)]
    Check(Box<CheckArgs>),
    /// Inject faults into a cluster, and check its guarantees.
    #[command(after_help = TORTURE)]
    Torture(TortureArgs),
    /// Measure throughput, latency and cost of a cluster under load.
    #[command(after_help = BENCH, args_override_self = true)]
    Bench(Box<BenchArgs>),
    /// Compare the latency and staleness of the kinds of read.
    #[command(after_help = CONTRAST)]
    Contrast(ContrastArgs),
    /// Respond to requests without doing any work, until standard input is closed. Used internally by `bench`.
    #[command(hide = true)]
    NoopServer {
        /// Size of the values in the responses, in bytes.
        value_size: usize,
    },
}

impl LabCommand {
    /// Returns whether the command is a server, in which case it gets as many threads as a member.
    pub fn is_server(&self) -> bool {
        matches!(self, LabCommand::NoopServer { .. })
    }

    /// Returns the filter for the log on standard error, if the command has a log.
    pub fn log_filter(&self) -> Option<&'static str> {
        matches!(self, LabCommand::Torture(_)).then_some("off,quorate_lab::torture=warn")
    }

    /// Runs the command, and returns its exit code.
    pub fn run<'a>(
        self,
        global: &'a GlobalArgs,
        out: &'a mut dyn Write,
    ) -> LocalBoxFuture<'a, Result<ExitCode, Failure>> {
        // Boxed, so that the commands are compiled here and not again in the crate that awaits them.
        Box::pin(async move {
            match self {
                LabCommand::Check(args) => check::check(&args, global, out),
                LabCommand::Torture(args) => torture::torture(args, global, out).await,
                LabCommand::Bench(args) => bench::bench(*args, global, out).await,
                LabCommand::Contrast(args) => contrast::contrast(args, global, out).await,
                LabCommand::NoopServer { value_size } => bench::serve_noop(value_size, out).await,
            }
        })
    }
}

/// Returns a parser for the duration of a run: at least `min`, and at most a day.
fn duration_from(min: Duration) -> impl Fn(&str) -> Result<Duration, String> + Clone {
    move |text| match quorate_types::input::duration::parse(text) {
        Ok(time) if (min..=Duration::from_hours(24)).contains(&time) => Ok(time),
        Ok(_) => Err(format!("must be between {min:?} and 1day")),
        Err(why) => Err(why),
    }
}

const TORTURE: &str = "\
Starts a cluster of real processes on loopback, with a proxy on each link. Clients run the \
workloads while faults are injected: the leader is isolated, paused and killed, and random faults \
follow. Then the cluster heals, and the recorded history is checked. \
With --endpoints the workloads run against an existing cluster, and --fault gives the commands that break it. Writes to --out: \
history.jsonl (for `quorate check`), report.html, summary.json, and the log of each member.

Exit codes: 0 no guarantee was violated, 1 a guarantee was violated, 2 inconclusive (the checker did \
not finish, there was too little traffic, or the faults showed no effect), 3 the run failed.

Nemeses (--nemesis, comma-separated; `all` selects everything except clock-beyond):
  kill kill-all restart rolling-restart pause partition one-way slow drop reset client clock
  disk-full corrupt compact hostile members lost-answer power-cut compact-kill defrag-kill cut-off
  catch-up makes a follower of etcd need a snapshot
  bandwidth and wipe run alone: a large write must succeed, and a wiped member must refuse to start
  disk-hang, disk-slow and starve run alone too: the other members must go on serving
  clock-beyond exceeds the clock drift that leases assume; its violations are excused
Workloads (--workload, comma-separated, or `all`):
  register cas txn append set counter lock lease watch election

With --client, copies of your program take the place of the built-in clients, for the workloads register, \
cas, set and lock. The workload append runs only if you name it, and needs the request `txn`. \
The nemeses client-pause and client-kill pause and kill the copies.

With --store etcd, the members are etcd's and the clients use its API. `all` then skips counter, \
clock, disk-full, corrupt, hostile, members, bandwidth, wipe, disk-hang, disk-slow and starve, and says so.

With --serve, any store is tested: each member is a copy of your command, on a test host of its own. That needs Linux, \
util-linux and iproute2, but no root. The command runs again after each kill, and gets these variables:
  TORTURE_ID          1, 2, …
  TORTURE_ADDRESS     the IPv4 address of its host
  TORTURE_ADDRESSES   those of all members, in order and separated by spaces
  TORTURE_DIR         a directory for its data, which is empty at first
The hosts are named node1, node2, …, and each has its own temporary files. What was in /tmp before the run is shared.

Each member gets its turn at the nemeses partition, partial (one link is cut), one-way, pause, kill and \
restart. As root, power-cut is added. You can also name kill-all, rolling-restart, client and corrupt, which \
flips bits in the files of one member. A --fault runs on the host of each member in turn, as its root and with its \
variables. A server that it ends is started again.

A server has 60s for its first start, 20s for a later one and 15s to stop, or --client-timeout if that is longer. \
After a fault, the store has three times --client-timeout to acknowledge a write. Otherwise the run ends, and is void.

With --store other, you start any store, --client reaches it, and --fault breaks it. --endpoints is \
optional, and is only passed on to the client. The only nemeses are client-pause and client-kill. A --fault that \
shows no effect is `not checked`, because the store may have hidden it.

Examples:
  quorate torture --duration 60s --seed 7 --out run7
  quorate torture --nemesis all --tls --out encrypted
  quorate torture --nodes 5 --nemesis kill,partition \\
      --workload register,lock --out run8
  quorate torture --script contrast --workload register --out contrast
  quorate torture --script clock --workload register --out clocks
  quorate torture --store etcd --program /usr/bin/etcd --out etcd
  quorate torture --client 'python3 client.py' --out mine
  quorate torture --serve ./start-one-server.sh --port 4222 \\
      --client 'python3 client.py' --out run
  quorate torture --serve ./start-db.sh --port 5432 --client ./my-client \\
      --workload append --standard snapshot-isolation --out isolation
  quorate torture --store other --client ./my-client \\
      --workload register,cas,set --fault kill ./stop ./start --out other
  quorate torture --endpoints 10.0.0.1:7401,10.0.0.2:7401 \\
      --fault kill ./stop-db1 ./start-db1 --clean-up --out theirs";

const BENCH: &str = "\
Clients warm up for --warmup and are then measured for --duration. Read workloads first write \
their keys. Without --rate each client starts an operation when its previous one completes. --route \
any spreads get and scan over the members; writes go to the leader, unless --plain or --etcd is given another \
--route. --timeout applies to each operation. Failed operations are counted by kind, and their client pauses for 10 ms. The keys \
(bench/…) stay in the store; leases expire after two minutes.

--server-pids adds the CPU time and the bytes written to disk per operation. Disk flushes are \
counted for the whole machine. Unknown values are null in JSON and - in the table.

Exit codes: 0 success, 1 no operation succeeded, 2 usage error, 3 the keys could not be written.

Keys and values come from a fixed seed. bulk puts fewer keys if their values would exceed 256 KiB. Without \
--rate, watch waits until all watchers have a put. With authentication, the user needs readwrite on bench/. \
--plain and --etcd log in only once, so keep those runs shorter than a token's lifetime. --embedded ignores \
--consistency and --route, and its column LOCAL is the share of lease reads that needed no other member.

Examples:
  quorate bench put --clients 256 --server-pids $(pgrep -d, -f 'quorate serve')
  quorate bench get --route leader
  quorate bench get --consistency eventual --route follower -o json
  quorate bench mixed --rate 2000 --duration 60s --html mixed.html
  quorate bench put --value-size 64KiB --clients 8
  quorate bench get --consistency lease --against-noop
  quorate bench get --embedded
  quorate bench put --plain
  quorate bench put --etcd 127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379";

const CONTRAST: &str = "\
Reads one key in each way while a writer keeps changing it, and prints a row for each kind of read. An answer is \
stale if it lacks a write that was acknowledged before the read began. Reads are not retried, and --timeout applies to each.

A member that is cut off from the leader gets its own rows, such as `eventual at 3`, which show the reads that it \
refuses and those that go stale. So does a follower at which a linearizable read fails.

The column ASSUMES:
  a quorum      a majority of the members must respond
  clock rates   the members' clocks must run at nearly the same rate
  a revision    the caller must pass the newest revision that it has seen
  stale is ok   the caller must accept data of any age

With --all, bounded reads allow an age of 500ms, and session reads pass the revision of the last write.

The command injects no faults, and sends at most about 50 writes per second, and as many reads of each kind to each member. It needs a \
quorum, and with authentication, readwrite on --prefix. It creates one key with a random name, and removes it at the end, \
or after Ctrl-C. If the command is killed, the key expires a minute after the run would have ended.

Exit codes: 0 success, also if reads were stale or refused, 1 no read succeeded, 2 usage error, 3 the key could not be \
written or removed, 5 permission denied, 130 interrupted.

Examples:
  quorate contrast
  quorate cluster isolate leader && quorate contrast
  quorate contrast --all -o json
  quorate contrast --endpoints db1:7401 --user shop --prefix orders/";

const CHECK: &str = "\
Reads a history (docs/history-format.md): Quorate's JSON Lines, or the rows of Jepsen, Knossos, Elle \
and Porcupine as EDN, JSON or a text log. The rows may describe registers, strings, counters, sets, \
lists or locks. Other models, such as bank or queue, are refused.

It runs one checker per tier:
  t0  every value that was read had been written
  t1  revision order explains every response and respects real time
  t2  each key is linearizable, judging by its values alone
  t3  transactions over lists show no isolation anomaly
  t4  watches, leases, locks and elections keep their guarantees
An operation of \
unknown outcome may or may not have taken effect. The verdict is unknown if something could not be judged, for example because a \
search reached --deadline or --memory, and void if the history proves nothing, for example because \
no read succeeded.

Exit codes: 0 no violation, 1 violation found, 2 unknown or void, 3 the file is not a valid history \
(the error names line, column and what was expected).

Models (--model): kv register cas-register counter list-append set lock

A pass prints the verdict and what was not checked. --details adds the status of each guarantee, and \
what each consistency level delivered.

Examples:
  quorate check run7/history.jsonl
  quorate check run7/history.jsonl --report report.html
  quorate check store/latest/jepsen.log
  quorate check run7/history.jsonl --details
  quorate check history.json.gz --initial 0 --initial x=5
  quorate check lists.edn --standard snapshot-isolation
  quorate check history.edn --model cas-register --deadline 5m -o json
  quorate check run7/history.jsonl --export edn --key register/3 \\
      --out register3.edn
  quorate check run7/history.jsonl --export edn --out lists.edn";
