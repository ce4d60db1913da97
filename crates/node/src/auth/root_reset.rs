//! The way back from a lost root password. Whoever can write to a member's data directory already has all the
//! data, so that is taken as proof of being the administrator.
//!
//! The command leaves the hash of a new password in the directory. The running member removes it, proposes it as
//! root's password, and leaves an answer. Nothing restarts, and permissions are checked throughout.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use quorate_audit::AuditedCall;
use quorate_common::{
    env::{blocking, is_machine_failure},
    pb::{
        convert::{self, RequestKind},
        v1,
    },
};
use quorate_store::{atomic_file, state::AuthUpdate};
use quorate_telemetry::warn;
use quorate_types::{CallOptions, Error, ROOT, Secret};
use tokio::time::{sleep, timeout};

use crate::{Inner, Node, base::IDLE_TICK, data_dir::contents::has_identity, login::hash_password};

/// The file with the hash.
const REQUEST: &str = "reset-root-request";

/// The file with the answer: the hash, followed by the encoded error if there was one.
const ANSWER: &str = "reset-root-answer";

/// How often each side looks for the other's file.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long the member tries to commit the new password.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the command waits for the member.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// Makes the member that runs in `data_dir` give the user `root` a random password, and returns that password.
/// Root's tokens become void.
///
/// # Errors
/// [`Error::Invalid`] for a wrong directory, or if there is no user `root`. Any other error means that no member runs
/// there, that it has no quorum, or that the machine has failed. It is safe to try again.
pub async fn reset_root_password(data_dir: &Path) -> Result<Secret, Error> {
    let shown = data_dir.display();
    let invalid = |why: &str| Error::Invalid(format!("cannot reset the password through {shown}: {why}"));
    let unreached = |why: &str, maybe_committed| Error::Connection {
        endpoint: format!("the member in {shown}"),
        why: why.to_owned(),
        maybe_committed,
    };

    if !has_identity(data_dir) {
        return Err(invalid(
            "it is no member's data directory, or you may not read it: run this as the member's user, or as root",
        ));
    }

    let password = format!("{:032x}", rand::random::<u128>());
    let hashing = blocking({
        let password = password.clone();
        move || hash_password(&password)
    });
    let hash = hashing.await.map_err(|panic| unreached(&panic.to_string(), false))??;

    match leave(data_dir.join(REQUEST), hash.clone()).await {
        Ok(()) => {}
        Err(error) if is_machine_failure(&error) => return Err(unreached(&error.to_string(), false)),
        Err(error) => return Err(invalid(&error.to_string())),
    }

    let answer = timeout(ANSWER_TIMEOUT, await_answer(data_dir, &hash)).await;
    // A request that stayed would change the password at some later start.
    let was_taken = take(data_dir.join(REQUEST)).await.is_none();
    match answer {
        Ok(text) if text.is_empty() => Ok(password.into()),
        Ok(text) => Err(decode_error(text)),
        Err(_) if was_taken => {
            Err(unreached("it has taken the request, but has not answered. Try again", true))
        }
        Err(_) => Err(unreached("no member answers. Start it, and try again", false)),
    }
}

/// Encodes a member's error as the API does.
fn encode_error(error: &Error) -> String {
    STANDARD.encode(convert::to_status(error, "").details())
}

/// Decodes a member's error. After an answer in any other form, the password may have changed.
fn decode_error(answer: String) -> Error {
    let details = STANDARD.decode(&answer).unwrap_or_default().into();
    let failure = v1::Failure { message: answer, details, ..v1::Failure::default() };
    convert::from_status(&convert::error::status_of_failure(failure), "the member", RequestKind::Write)
}

/// Returns the error in the answer to a request, which is empty on success.
async fn await_answer(data_dir: &Path, hash: &str) -> String {
    loop {
        sleep(POLL_INTERVAL).await;
        if let Some(error) =
            take(data_dir.join(ANSWER)).await.as_ref().and_then(|answer| answer.strip_prefix(hash))
        {
            return error.to_owned();
        }
    }
}

/// Carries out the requests that appear in this member's data directory.
pub async fn serve(node: Arc<Inner>) -> ! {
    let member = Node::trusted(node.clone());
    // The command that left this request may have been interrupted, and then nobody would learn the password.
    take(node.identity.dir().join(REQUEST)).await;
    loop {
        node.base.tick(IDLE_TICK).await;
        let Some(hash) = take(node.identity.dir().join(REQUEST)).await else { continue };
        warn!("resetting the password of root, as a file in the data directory requests");
        let update = AuthUpdate::SetPassword { user: ROOT.to_owned(), password_hash: Some(hash.clone()) };
        let options = CallOptions { timeout: Some(COMMIT_TIMEOUT), ..CallOptions::default() };
        let audited = node.audit_log.as_ref().map(|log| AuditedCall::new(log, "reset-root", None));
        let updated = member.clone().audited_as(audited.as_ref()).update_auth(update, options).await;
        let error = updated.err().as_ref().map(encode_error);
        if let Err(error) = leave(node.identity.dir().join(ANSWER), hash + &error.unwrap_or_default()).await {
            warn!(%error, "cannot answer the request to reset the password of root");
        }
    }
}

/// Writes a file that the other side can read, even if it runs as another user. The directory keeps others out.
async fn leave(path: PathBuf, text: String) -> io::Result<()> {
    let write = move || {
        atomic_file::write(&path, text.as_bytes())?;
        atomic_file::ignore_not_found(fs::set_permissions(&path, Permissions::from_mode(0o644)))
    };
    blocking(write).await.map_err(io::Error::other)?
}

/// Reads and removes a file. Returns `None` if either fails.
async fn take(path: PathBuf) -> Option<String> {
    let take = move || fs::read_to_string(&path).ok().filter(|_| fs::remove_file(&path).is_ok());
    blocking(take).await.ok()?
}

#[cfg(test)]
mod tests {
    use quorate_types::Refusal;

    use super::*;

    #[test]
    fn a_members_error_reaches_the_command_unchanged() {
        let unknown = Error::UnknownOutcome("the leader has changed".into());
        for error in [Error::NoLeader, Error::NoQuorum, unknown, Refusal::UserNotFound.because(ROOT)] {
            assert_eq!(decode_error(encode_error(&error)), error);
        }
        assert!(decode_error("the disk has failed".into()).maybe_committed());
    }
}
