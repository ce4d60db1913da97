//! What `quorate lock` says when it loses its lock.

use std::thread;

use super::{
    command::{quorate, written_line},
    leftovers::Jobs,
};
use crate::support::{cli::finish, needs};

const OVERLAP: &str = "may have held it at the same time";

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_job_that_was_stopped_in_time_is_no_overlap_and_the_outage_is_named() {
    needs::require!(tool("bash"));
    for once in [&[][..], &["--once-per", "100years"]] {
        let jobs = Jobs::new().await;
        let options = [&["lock", "job", "--ttl", "6s", "--timeout", "2s"], once].concat();
        let holder = quorate(&jobs.cluster, &jobs.arguments(&options, r#"echo > "$0"; exec sleep 600"#));
        let holder = thread::spawn(|| finish(holder));
        written_line(&jobs.file).await;

        jobs.cluster.pause(1);
        let said = holder.join().unwrap().expect(3).stderr;
        assert!(
            said.contains("lock lost: it could not be renewed in time: ") && !said.contains("paused"),
            "{said}"
        );
        assert!(said.contains("had ended before the lock could expire") && !said.contains(OVERLAP), "{said}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_deleted_key_is_an_overlap_even_if_the_job_ends_first() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let delete =
        format!(r#"'{}' del "$QUORATE_LOCK_KEY" >/dev/null"#, crate::support::cli::binary().display());

    let lock = ["lock", "job", "--ttl", "5m", "-o", "json"];
    let once = [&lock[..], &["--once-per", "100years"]].concat();

    for (options, script) in
        [(&lock[..], &delete), (&lock, &format!("{delete}; sleep 600")), (&once, &delete)]
    {
        let done = jobs.run(options, script).expect(3);
        assert!(done.stderr.contains("key was deleted") && done.stderr.contains(OVERLAP), "{done:?}");
        assert_eq!(done.json()["error"]["reason"], "lock_lost");
    }
}
