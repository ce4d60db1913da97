//! Keeps a member from running beside members of the first release, 2bb5c89.

use futures::future::join_all;
use quorate_common::env::Env;
use quorate_config::Config;
use quorate_store::log;

use crate::{
    data_dir::identity::DataDir,
    identity::calls::{Calls, Via},
    start_error::{StartCause, StartError},
};

/// Refuses to take over the data of the first release while another member still runs that release. The two
/// would misread each other's answers. The directory is left as it is, so the first release can run on it
/// again.
pub async fn refuse_first_release_peers(config: &Config, dir: &DataDir, env: &Env) -> Result<(), StartError> {
    if !log::lacks_watermark(config.log_store, &dir.join("log")) {
        return Ok(());
    }
    let calls = Calls::new(config, env);
    let others = config.members.iter().filter(|(id, _)| **id != config.id);
    let replies = join_all(others.map(|(id, addr)| calls.identify(Via::Expected(*id), &addr.peer))).await;
    // Every later version reports its log format.
    match replies.into_iter().flatten().find(|reply| reply.format == 0) {
        None => Ok(()),
        Some(reply) => Err(StartCause::Other.because(format!(
            "member {} runs the first release, which cannot work with this version: stop all members, then \
             start them with this version (docs/upgrade-from-0.1.0.md)",
            reply.member_id
        ))),
    }
}
