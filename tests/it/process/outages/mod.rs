//! Runs each command of `table` in each kind of outage, with addresses, host names and SRV records as its endpoints.

mod machine;
mod name_server;
mod srv;
mod table;

use std::{
    fs::{self, File},
    process::{Command, ExitStatus},
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread,
};

use tempfile::TempDir;

use self::{
    name_server::{NameServer, Zone, host_names, srv},
    table::{Conduct::*, rows},
};
use crate::support::{
    SOON,
    cli::{self, Running},
    cluster::{Cluster, Spec},
    eventually,
};

/// The number of commands that run at once. They mostly wait for their timeouts, but more would starve other tests.
const COMMANDS_AT_ONCE: usize = 16;

/// Nothing listens here, because the test has its own network.
const CLOSED: &str = "127.0.0.1:1";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outage {
    NoMember,
    NoQuorum,
    NoRecord,
    SilentNameServer,
}

/// An outage, and one way to name the cluster.
struct Column {
    outage: Outage,
    endpoints: String,
}

/// Returns the columns for a member at `address`. Unless the outage concerns the name, its zone has the records.
fn columns(names: &NameServer, outage: Outage, address: &str) -> Vec<Column> {
    let zone = format!("{outage:?}").to_lowercase();
    let address = [address.to_owned()];
    let mut forms = vec![host_names(&zone, &address).concat(), srv(&zone)];
    match outage {
        Outage::NoMember | Outage::NoQuorum => {
            names.publish(&zone, &address);
            forms.extend(address);
        }
        Outage::NoRecord => {}
        Outage::SilentNameServer => names.set(&zone, Zone::Silent),
    }
    forms.into_iter().map(|endpoints| Column { outage, endpoints }).collect()
}

/// What the rows of the table need.
struct Workplace {
    dir: TempDir,
    working: Cluster,
    cells: AtomicUsize,
}

impl Workplace {
    async fn prepare() -> Workplace {
        let working = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);

        working.cli(&["put", "k", "v"]).expect(0);
        working.cli(&["backup", "save", path("backup").to_str().unwrap()]).expect(0);
        fs::write(path("export"), working.cli(&["export"]).expect(0).stdout).unwrap();
        fs::write(path("password"), "sesame").unwrap();
        fs::write(path("txn"), r#"{"then": [{"put": {"key": "k", "value": "v"}}]}"#).unwrap();
        Workplace { dir, working, cells: AtomicUsize::new(0) }
    }

    fn command(&self, line: &str, endpoints: &str, timeout: &str) -> Command {
        let line = line.replace("ETCD", self.working.client_addr(1)).replace("ENDPOINTS", endpoints);
        let line = line.replace("UNIQUE", &format!("cell-{}", self.cells.fetch_add(1, Relaxed)));
        let mut command = cli::command();
        command.current_dir(&self.dir).env("QUORATE_ENDPOINTS", endpoints).args(["-o", "json"]);
        if !line.starts_with("torture") {
            command.args(["--timeout", timeout]);
        }
        command.args(line.split(' ')).stdin(File::open(self.dir.path().join("txn")).unwrap());
        command
    }

    /// Starts a command, whose output goes to a file.
    fn spawn(&self, line: &str, endpoints: &str) -> Background {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut command = self.command(line, endpoints, "3s");
        command.stdout(log.as_file().try_clone().unwrap()).stderr(log.as_file().try_clone().unwrap());
        Background { cell: format!("{line} at {endpoints}"), process: Running(command.spawn().unwrap()), log }
    }
}

struct Background {
    cell: String,
    process: Running,
    log: tempfile::NamedTempFile,
}

impl Background {
    fn said(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    fn exit(&mut self) -> Option<ExitStatus> {
        self.process.0.try_wait().unwrap()
    }

    /// Waits until the command has exited, or has said these `words`.
    async fn wait(&mut self, words: Option<&str>) {
        let cell = self.cell.clone();
        eventually(&cell, SOON * 2, async || {
            let said = self.said();
            if self.exit().is_some() || words.is_some_and(|words| said.contains(words)) {
                Ok(())
            } else {
                Err(said)
            }
        })
        .await;
    }
}

/// Kills the leader and another member of three, and returns the one that is left. It has the key `k`.
async fn lose_quorum(cluster: &mut Cluster) -> u64 {
    let survivor = cluster.leader().await % 3 + 1;
    cluster.cli(&["put", "k", "v", "--timeout", "30s"]).expect(0);
    cluster.cli_at(survivor, &["get", "k", "--timeout", "30s"]).expect(0);

    for id in cluster.ids().into_iter().filter(|id| *id != survivor) {
        cluster.kill(id);
    }

    eventually("the member has no leader", SOON, async || {
        let said = cluster.cli_at(survivor, &["status"]).stdout;
        if said.contains("has no leader") { Ok(()) } else { Err(said) }
    })
    .await;
    survivor
}

/// Runs `check` for all cells, and fails with the list of those for which it returns a complaint.
fn check_all<T: Send>(cells: Vec<T>, check: impl Fn(T) -> Option<String> + Sync) {
    let count = cells.len();
    let (cells, complaints) = (Mutex::new(cells), Mutex::new(Vec::new()));
    let next = || cells.lock().unwrap().pop();
    thread::scope(|scope| {
        for _ in 0..COMMANDS_AT_ONCE {
            scope.spawn(|| {
                while let Some(cell) = next() {
                    let complaint = check(cell);
                    complaints.lock().unwrap().extend(complaint);
                }
            });
        }
    });

    let mut complaints = complaints.into_inner().unwrap();
    complaints.sort();
    assert!(complaints.is_empty(), "{} of {count} cells fail:\n{}", complaints.len(), complaints.join("\n"));
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_command_that_does_not_wait_reports_the_outage_and_names_a_running_lookup() {
    let Some(names) = NameServer::in_own_network() else { return };
    let (workplace, mut cluster) = tokio::join!(Workplace::prepare(), Cluster::three());
    let survivor = lose_quorum(&mut cluster).await;

    let mut all = columns(&names, Outage::NoQuorum, cluster.client_addr(survivor));
    for outage in [Outage::NoMember, Outage::NoRecord, Outage::SilentNameServer] {
        all.extend(columns(&names, outage, CLOSED));
    }

    let rows = rows(&[Fails, NeedsMember, Probes, Measures, GoesOn]);
    let cells = rows.flat_map(|row| all.iter().map(move |column| (row, column)));
    let cells =
        cells.filter(|((_, conduct), column)| (*conduct, column.outage) != (GoesOn, Outage::NoQuorum));
    check_all(cells.collect(), |((line, conduct), Column { outage, endpoints })| {
        let run = |timeout| cli::finish(workplace.command(line, endpoints, timeout));
        let (codes, done) = match (conduct, outage) {
            (NeedsMember, Outage::NoQuorum) => (&[0][..], run("30s")),
            // A supervisor repeats a probe too, because one can miss on a busy machine.
            (Probes, Outage::NoQuorum) => {
                let passed = (0..10).map(|_| run("30s")).find(|done| done.code == Some(0));
                (&[0][..], passed.unwrap_or_else(|| run("30s")))
            }
            (Probes, _) => (&[1][..], run("1s")),
            (Measures, _) => (&[1, 3][..], run("300ms")),
            (_, Outage::SilentNameServer) => (&[3][..], run("1s")),
            _ => (&[3][..], run("300ms")),
        };

        let said = format!("{}{}", done.stdout, done.stderr);
        let must_name_lookup = *outage == Outage::SilentNameServer && conduct != Measures;
        let is_right = done.code.is_some_and(|code| codes.contains(&code))
            && !said.contains(r#""reason":"invalid""#)
            && (!must_name_lookup || said.contains("name server") || said.contains("SRV records"));
        (!is_right).then(|| format!("{line} at {endpoints}: exit code {:?}, {said:?}", done.code))
    });
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_command_that_waits_succeeds_after_the_outage() {
    let Some(names) = NameServer::in_own_network() else { return };
    let single = Cluster::start(Spec { members: 1, ..Spec::default() });
    let (workplace, mut three, mut single) = tokio::join!(Workplace::prepare(), Cluster::three(), single);
    let survivor = lose_quorum(&mut three).await;
    single.kill(1);

    let working = workplace.working.endpoints();
    let mut all = columns(&names, Outage::NoQuorum, three.client_addr(survivor));
    all.extend(columns(&names, Outage::NoMember, single.client_addr(1)));
    all.extend(columns(&names, Outage::NoRecord, &working[0]));
    all.extend(columns(&names, Outage::SilentNameServer, &working[0]));

    let mut cells = Vec::new();
    for (line, conduct) in rows(&[Waits, Serves]) {
        cells.extend(all.iter().map(|column| (conduct, workplace.spawn(line, &column.endpoints))));
    }
    for (conduct, command) in &mut cells {
        command.wait(Some(if *conduct == Waits { "trying again" } else { "http://" })).await;
    }

    three.launch(survivor % 3 + 1, &[]);
    single.launch(1, &[]);
    names.publish("norecord", &working);
    names.publish("silentnameserver", &working);

    for (_, command) in cells.iter_mut().filter(|(conduct, _)| *conduct == Waits) {
        command.wait(None).await;
    }
    check_all(cells, |(conduct, mut command)| {
        let code = command.exit().map(|status| status.code());
        let is_right = if conduct == Waits { code == Some(Some(0)) } else { code.is_none() };
        (!is_right).then(|| format!("{}: exit code {code:?}, {:?}", command.cell, command.said()))
    });
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_command_that_needs_no_endpoints_looks_nothing_up() {
    let Some(names) = NameServer::in_own_network() else { return };
    let workplace = Workplace::prepare().await;
    let mut all = columns(&names, Outage::NoMember, CLOSED);
    all.extend(columns(&names, Outage::NoRecord, CLOSED));

    let mut cells = Vec::new();
    for Column { endpoints, .. } in &all {
        cells.extend(rows(&[Ignores]).map(|(line, _)| workplace.command(line, endpoints, "30s")));

        let mut probe = workplace.command("health --local", endpoints, "30s");
        probe.env("QUORATE_LISTEN_PROBES", workplace.working.client_addr(1));
        cells.push(probe);
    }

    check_all(cells, |command| {
        let cell = format!("{command:?}");
        let done = cli::finish(command);
        (done.code != Some(0)).then(|| format!("{cell}: {done:?}"))
    });
    assert_eq!(names.queries(), 0);
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_command_that_uses_a_members_files_reports_the_outage() {
    let mut cluster = Cluster::three().await;
    let survivor = lose_quorum(&mut cluster).await;
    let dirs = [survivor, survivor % 3 + 1].map(|id| cluster.data_dir(id).display().to_string());

    let lines = rows(&[UsesFiles]).flat_map(|(line, _)| dirs.iter().map(|dir| line.replace("DATA", dir)));
    check_all(lines.collect(), |line| {
        let done = cli::run(&line.split(' ').chain(["-o", "json"]).collect::<Vec<_>>());
        let is_right = done.code == Some(3) && done.json()["error"]["retryable"] == true;
        (!is_right).then(|| format!("{line}: {done:?}"))
    });
}
