//! Other stores: the examples for Redis and PostgreSQL, and what a pass leaves unchecked.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    process::Command,
};

use super::Run;
use crate::support::{SOON, cli, eventually, needs, repository::root};

const PROBE: &str =
    "redis-server --version && { python3 -c 'import redis' || /usr/bin/python3 -c 'import redis'; }";

const POSTGRES_PROBE: &str = "ls /usr/lib/postgresql/*/bin/initdb && /usr/bin/python3 -c 'import psycopg2'";

/// Runs an example, which must leave no server behind, and a history that gets the same verdict. Returns its output.
/// `setup` may end with options of `torture`.
async fn example(name: &str, setup: &str, duration: &str, code: i32) -> String {
    let setup: Vec<&str> = setup.split(' ').collect();
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
    let mut script = cli::isolated(Command::new(root().join("examples/torture/stores").join(name)));
    script.args(&setup).args(["--rate", "200", "--seed", "1"]).env("DURATION", duration);
    script.env("QUORATE_BIN", cli::binary()).env("TMPDIR", dir.path());
    let done = cli::finish(script).expect(code);

    let mut histories =
        fs::read_dir(&dir).unwrap().map(|work| work.unwrap().path().join("run/history.jsonl"));
    let history = histories.find(|path| path.exists()).expect("a history");
    cli::run(&["check", history.to_str().unwrap()]).expect(code);

    // Redis overwrites its arguments and variables, but works in its own directory.
    let left = || {
        let processes = fs::read_dir("/proc").unwrap().flatten();
        let mut directories = processes.filter_map(|process| fs::read_link(process.path().join("cwd")).ok());
        directories.find(|cwd| cwd.starts_with(&dir)).map(|cwd| cwd.display().to_string())
    };
    eventually("the servers end", SOON, async || left().map_or(Ok(()), Err)).await;
    done.stdout
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn redis_passes_alone_and_the_verdict_comes_last() {
    needs::require!(python(), test_hosts(), probed("Redis and its Python client", PROBE));
    let output = example("redis.sh", "alone", "5s", 0).await;
    assert!(output.lines().last().unwrap().starts_with("passed: "), "{output}");
    for part in ["Reads are linearizable.", "Fencing tokens increase.", "not checked: at-most-once"] {
        assert!(output.contains(part), "{part}: {output}");
    }
    assert!(!output.contains("LEVEL") && !output.contains("applied at most once"), "{output}");
}

#[test_tag::tag(long)]
#[tokio::test]
async fn redis_loses_an_acknowledged_write_in_a_failover() {
    needs::require!(python(), test_hosts(), probed("Redis and its Python client", PROBE));
    let output = example("redis.sh", "sentinel --client-timeout 10s", "11s", 1).await;
    assert!(output.contains("Possible causes: the store lost a write"), "{output}");
    assert!(output.lines().last().unwrap().starts_with("VIOLATED: "), "{output}");
}

#[test_tag::tag(long)]
#[tokio::test]
async fn each_isolation_level_of_postgresql_meets_its_own_standard() {
    needs::require!(python(), test_hosts(), probed("PostgreSQL and its Python client", POSTGRES_PROBE));
    let passed = example("postgres.sh", "serializable", "5s", 0).await;
    assert!(passed.contains("Transactions are strictly serializable."), "{passed}");

    let passed = example("postgres.sh", "repeatable-read --standard snapshot-isolation", "8s", 0).await;
    for part in ["Transactions have snapshot isolation.", "Found, but allowed: write-skew"] {
        assert!(passed.contains(part), "{part}: {passed}");
    }

    let violated = example("postgres.sh", "read-committed --standard snapshot-isolation", "8s", 1).await;
    for part in ["Standard: snapshot isolation; read committed allows", "that they meet is read committed."] {
        assert!(violated.contains(part), "{part}: {violated}");
    }
}

/// A store in SQLite. It frees a lock after `TTLS` times its time to live, and its client never notices.
const SQLITE: &str = r#"
import json, sqlite3, sys, time
db = sqlite3.connect(sys.argv[1], timeout=10, isolation_level=None)
db.executescript("pragma synchronous = off; create table if not exists kv (k primary key, v, until)")
for r in map(json.loads, sys.stdin):
    answer, now = {}, time.time()
    match r["f"]:
        case "read": answer["value"] = (db.execute("select v from kv where k = ?", [r["key"]]).fetchall() or [[None]])[0][0]
        case "write": db.execute("replace into kv values (?, ?, 0)", [r["key"], r["value"]])
        case "acquire":
            life = TTLS * r["ttl"]
            won = db.execute("insert into kv values (?, 1, ?) on conflict do update set v = v + 1, until = excluded.until "
                             "where until < ? returning v", [r["lock"], now + life, now]).fetchall()
            answer = {"token": won[0][0]} if won else {"outcome": "fail"}
        case "held" | "release":
            until = now + life if r["f"] == "held" else 0
            db.execute("update kv set until = ? where k = ? and v = ?", [until, r["lock"], r["token"]])
            answer = {"held": True}
        case "guarded": answer = {"outcome": "fail"}
        case other: assert other == "start"
    print(json.dumps({"id": r["id"], "outcome": "ok"} | answer), flush=True)
"#;

fn sqlite(ttls: &str, options: &str, code: i32) -> Run {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("client.py"), SQLITE.replace("TTLS", ttls)).unwrap();
    let client = format!("cd '{}' && exec python3 client.py db", dir.path().display());
    Run::new(&client, &format!("--store other {options}"), code)
}

#[test_tag::tag(long)]
#[test]
fn a_pass_names_durability_partitions_and_transactions_as_not_checked() {
    needs::require!(python());
    let gaps = sqlite("1", "--workload register --duration 5s", 0).summary["not_checked"].to_string();
    for gap in ["durability: ", "partitions: none ran; let --serve", "append"] {
        assert!(gaps.contains(gap), "{gap}: {gaps}");
    }
}

#[test_tag::tag(long)]
#[test]
fn a_holder_stays_paused_until_a_slow_store_frees_its_lock_or_the_advice_says_so() {
    needs::require!(python());
    let options = "--workload lock --holders 2 --lock-ttl 3s --nemesis client-pause --duration 15s";
    sqlite("2.5", options, 1).says(&["split-brain-lock", "Possible causes: the client's `held`"]);

    let gaps = sqlite("100", options, 0).summary["not_checked"].to_string();
    assert!(
        gaps.contains("expiry: no locks that were lost during a pause; the store kept the lock"),
        "{gaps}"
    );
}
