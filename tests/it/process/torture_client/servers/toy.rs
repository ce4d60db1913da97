//! What a run finds in a small store with a known behaviour.

use std::fs;

use quorate_check::{
    format::{self, Format},
    history::{Action, Fault, History},
};

use super::{Home, can_run};

/// A finished run on `toy_server.py`.
struct Toy {
    home: Home,
    said: String,
}

impl Toy {
    /// Expects this exit code. The `options` are separated by spaces.
    fn run(behaviour: &str, options: &str, code: i32) -> Toy {
        let serve = format!("exec python3 server.py {behaviour}");
        Toy::with(Home::new(), &serve, "", &Vec::from_iter(options.split(' ')), code)
    }

    fn with(home: Home, serve: &str, client: &str, options: &[&str], code: i32) -> Toy {
        fs::write(home.0.path().join("server.py"), include_str!("toy_server.py")).unwrap();
        fs::write(home.0.path().join("client.py"), include_str!("toy_client.py")).unwrap();
        let client = format!("exec python3 '{}/client.py' {client}", home.0.path().display());
        let store =
            ["--serve", serve, "--port", "7000", "--client", &client, "--workload", "set", "--rate", "60"];

        // On a busy machine, a run may take longer than `cli::finish` allows.
        let done = home.torture("run", &[&store, options].concat()).output().unwrap();
        assert_eq!(done.status.code(), Some(code), "{done:?}");
        Toy { home, said: String::from_utf8_lossy(&done.stdout).into_owned() }
    }

    #[track_caller]
    fn says(&self, text: &str) {
        assert!(self.said.contains(text), "no `{text}` in {}", self.said);
    }

    fn file(&self, name: &str) -> String {
        fs::read_to_string(self.home.0.path().join("run").join(name)).unwrap()
    }

    fn history(&self) -> History {
        format::read(self.file("history.jsonl").as_bytes(), Format::Jsonl).unwrap()
    }
}

#[test_tag::tag(long)]
#[test]
fn a_longer_partition_finds_the_writes_that_a_late_failover_loses() {
    if !can_run() {
        return;
    }
    let options = ["--nodes", "2", "--nemesis", "partition", "--duration", "32s", "--client-timeout", "5s"];
    Toy::with(Home::new(), "exec python3 server.py deposed-late", "node1", &options, 1).says("lost-write: ");
}

#[test_tag::tag(long)]
#[test]
fn a_primary_that_stalls_and_goes_on_alone_has_not_failed_over() {
    if !can_run() {
        return;
    }
    let options = ["--nodes", "2", "--nemesis", "partition", "--fault-time", "3s", "--duration", "9s"];
    Toy::with(Home::new(), "exec python3 server.py semi-synchronous", "node1", &options, 0)
        .says("not checked: failover: none was seen");
}

#[test_tag::tag(long)]
#[test]
fn a_server_that_takes_over_the_writes_is_a_failover() {
    if !can_run() {
        return;
    }
    let options = "--nemesis partition --fault-time 4s --duration 8s --client-timeout 5s";
    let toy = Toy::run("elects", options, 0);
    assert!(!toy.said.contains("not checked: failover"), "{}", toy.said);
}

#[test_tag::tag(long)]
#[test]
fn the_server_that_leads_is_the_first_to_be_paused_and_killed() {
    if !can_run() {
        return;
    }
    let options =
        Vec::from_iter("--nodes 2 --nemesis partition,pause,kill --fault-time 3s --duration 28s".split(' '));
    let faults =
        Toy::with(Home::new(), "exec python3 server.py sound", "node2", &options, 0).history().faults;

    for name in ["pause", "kill"] {
        let first = faults.iter().find(|fault| fault.name() == name);
        assert_eq!(first.map(|fault| fault.nodes[0]), Some(2), "{faults:?}");
    }
}

#[test_tag::tag(long)]
#[test]
fn a_pass_names_the_failover_and_the_server_that_it_could_not_check() {
    if !can_run() {
        return;
    }
    let options = "--nemesis partition --fault-time 1s --duration 5s --client-timeout 5s";
    let toy = Toy::run("third-refuses", options, 0);
    toy.says("not checked: failover: none was seen in partitions of up to ");
    toy.says("not checked: the final state of the server 10.213.0.3:7000");
}

#[test_tag::tag(long)]
#[test]
fn the_final_reads_find_a_loss_on_one_server() {
    if !can_run() {
        return;
    }
    let toy = Toy::run("third-forgets", "--nemesis kill-all --duration 5s --client-timeout 5s", 1);
    toy.says("lost-write: member 3 lacks ");
    toy.says(" writes that members 1 and 2 have");
    toy.says("first server 10.213.0.3:7000");
    toy.says("member 1 is complete");
}

#[test_tag::tag(long)]
#[test]
fn a_server_that_is_behind_or_broken_makes_the_run_void_and_stale_reads_do_not() {
    if !can_run() {
        return;
    }
    let options = "--standard read-committed --nemesis kill-all --duration 5s --client-timeout 5s";
    std::thread::scope(|runs| {
        runs.spawn(|| {
            let toy = Toy::run("third-lags", options, 2);
            toy.says("member 3 is behind: it lacks the newest ");
            toy.says("raise --client-timeout");
        });
        runs.spawn(|| Toy::run("third-breaks", options, 2).says("member 3 is broken"));
        Toy::run("eventual", options, 0).says("Found, but allowed: stale-read");
    });
}

#[test_tag::tag(long)]
#[test]
fn the_next_fault_waits_until_the_store_works_again() {
    if !can_run() {
        return;
    }
    let toy = Toy::run("slow-recovery", "--nodes 1 --nemesis kill --fault-time 100ms --duration 11s", 0);

    let history = toy.history();
    for pair in history.faults.windows(2) {
        let mut between =
            history.operations.iter().filter(|it| Some(it.call) > pair[0].to && it.ret < pair[1].from);
        assert!(between.any(|it| it.is_ok() && matches!(it.action, Action::Write { .. })), "{pair:?}");
    }
}

#[test_tag::tag(long)]
#[test]
fn a_store_that_stays_silent_ends_the_run_and_the_fault_is_named() {
    if !can_run() {
        return;
    }
    let options = "--nodes 1 --nemesis restart --duration 10m --client-timeout 4s";
    let toy = Toy::run("read-only-after-restart", options, 2);
    toy.says("the store went silent after the fault restart at ");
    toy.says("1 of 1 faults landed");
}

#[test_tag::tag(long)]
#[test]
fn a_server_that_refuses_damaged_files_gets_them_back_and_one_that_ignores_damage_is_caught() {
    if !can_run() {
        return;
    }
    let options = "--nodes 1 --nemesis corrupt --duration 5s";
    std::thread::scope(|runs| {
        for behaviour in ["refuses-damage", "removes-damage"] {
            runs.spawn(move || {
                let faults = Toy::run(behaviour, options, 0).history().faults;
                assert!(faults[0].what.ends_with("its files were restored"), "{faults:?}");
            });
        }
        runs.spawn(|| Toy::run("exits-on-damage", options, 0));
        Toy::run("ignores-damage", &format!("{options} --client-timeout 5s"), 1).says("lost-write: ");
    });
}

#[test_tag::tag(long)]
#[test]
fn each_server_is_isolated_before_any_other_fault() {
    if !can_run() {
        return;
    }
    let toy = Toy::run("sound", "--nemesis kill,partition --fault-time 1s --duration 12s", 0);

    let faults = toy.history().faults;
    let turns = Vec::from_iter(faults.iter().take(4).map(|fault| (fault.name(), fault.nodes[0])));
    let expected = [("partition", 1), ("partition", 2), ("partition", 3), ("kill", 1)];
    // On a busy machine, the run may end before the last of these.
    assert!(!turns.is_empty() && expected.starts_with(&turns), "{turns:?}");
}

#[test_tag::tag(long)]
#[test]
fn with_overlap_a_kill_happens_during_a_partition() {
    if !can_run() {
        return;
    }
    let toy = Toy::run("sound", "--nemesis partition,kill --overlap --fault-time 1s --duration 7s", 0);

    let faults = toy.history().faults;
    let first = |name| -> &Fault { faults.iter().find(|fault| fault.name() == name).expect(&toy.said) };
    let (partition, kill) = (first("partition"), first("kill"));
    assert!(partition.from < kill.from && Some(kill.from) < partition.to, "{faults:?}");
}

#[test_tag::tag(long)]
#[test]
fn each_host_has_its_own_name_and_temporary_files_and_a_fault_runs_on_it() {
    if !can_run() {
        return;
    }
    // The scripts are in the temporary directory, and its name needs escaping in a table of mounts.
    let home = Home::with_prefix("a b#");
    let mark = format!("/tmp/mark-{}", rand::random::<u64>());
    let serve = format!(
        "echo $(uname -n) $(getent hosts node2) $(cat {mark}); echo of-$TORTURE_ID >{mark}; echo $$ >/tmp/pid-of-toy
         exec python3 '{}/server.py' sound",
        home.0.path().display()
    );
    let start = "ip link set eth0 mtu 1400 && kill -s KILL $(cat /tmp/pid-of-toy)";
    let fault =
        ["--fault", "kill", start, "echo ended on $(uname -n)", "--fault-time", "1s", "--duration", "5s"];
    let toy = Toy::with(home, &serve, "", &fault, 0);

    for id in 1..=3 {
        let log = toy.file(&format!("node-{id}/log"));
        assert!(log.contains(&format!("node{id} 10.213.0.2 node2\n")), "{log}");
    }
    assert!(!fs::exists(&mark).unwrap());

    // The server has come back to its own files.
    assert!(toy.file("node-1/log").contains("node2 of-1\n"), "{}", toy.file("node-1/log"));
    assert!(toy.file("faults.log").contains("ended on node1"));
}
