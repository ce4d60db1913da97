//! The users of a run with authentication, and the check that grants and revocations take effect when they are
//! acknowledged. `quorate torture --auth`, the simulator and the tests on real processes share both.

use std::time::Duration;

use quorate_client::{Client, Credentials, api::AuthApi};
use quorate_types::{Access, AuthChange, CallOptions, Error, KeyRange, Permission, ROOT, Refusal};
use tokio::time::sleep;

/// The user who runs the workloads. Its role has the same name, and never changes.
pub const WORKER: &str = "worker";
/// The user whose role, of the same name, is granted and revoked in turn.
pub const GUEST: &str = "guest";

/// The key that the guest's role may read and write.
const GUEST_KEY: &str = "guest/key";

/// The pause after a failed change, and between the phases of a round.
const PAUSE: Duration = Duration::from_millis(100);

/// The credentials of [`ROOT`], [`WORKER`] or [`GUEST`]. They protect nothing: the members are the run's own.
pub fn credentials(user: &str) -> Credentials {
    Credentials::password(user, password(user))
}

fn password(user: &str) -> String {
    format!("{user}-password")
}

/// Adds the three users, and enables authentication. The worker may read and write `keys`. After a failure, it
/// is safe to call this again.
///
/// # Errors
/// Fails if a change is not acknowledged.
pub async fn enable(root: &Client, keys: &[KeyRange]) -> Result<(), Error> {
    let add_user =
        |user: &str| AuthChange::AddUser { user: user.into(), password: Some(password(user).into()) };
    let permit = |role: &str, keys: KeyRange| AuthChange::GrantPermission {
        role: role.into(),
        permission: Permission::new(Access::ReadWrite, keys),
    };
    let mut changes = [ROOT, WORKER, GUEST].map(add_user).to_vec();
    changes.extend([WORKER, GUEST].map(|role| AuthChange::AddRole { role: role.into() }));
    changes.extend(keys.iter().map(|keys| permit(WORKER, keys.clone())));
    changes.extend([permit(GUEST, GUEST_KEY.into()), grant(ROOT), grant(WORKER), AuthChange::Enable]);
    for change in changes {
        make(root, change).await?;
    }
    Ok(())
}

fn grant(user: &str) -> AuthChange {
    AuthChange::GrantRole { user: user.into(), role: user.into() }
}

/// Makes a change, unless an earlier attempt has made it.
async fn make(root: &Client, change: AuthChange) -> Result<(), Error> {
    let is_made =
        |refusal| matches!(refusal, Refusal::UserExists | Refusal::RoleExists | Refusal::RoleNotGranted);
    match root.change_auth(change, CallOptions::default()).await {
        Err(error) if error.refusal().is_some_and(is_made) => Ok(()),
        made => made,
    }
}

/// Grants and revokes the guest's role, and checks what the guest can do in between.
pub struct Revocations {
    root: Client,
    guest: Client,
    round: u64,
}

impl Revocations {
    /// `root` must use sessions. They keep a change whose outcome is unknown from being applied after the next.
    pub fn new(root: Client, guest: Client) -> Revocations {
        Revocations { root, guest, round: 0 }
    }

    /// Runs one round, and waits for the cluster as long as it takes. Returns whether the guest's requests were
    /// all answered, so that the round has shown something.
    ///
    /// # Errors
    /// Describes a permitted request that was refused, or a forbidden one that succeeded.
    pub async fn round(&mut self) -> Result<bool, String> {
        self.round += 1;
        self.insist(grant(GUEST)).await?;
        let permitted = self.write_and_read("permitted").await;
        if let Some(error) = permitted.iter().flatten().find(|error| error.refusal().is_some()) {
            return Err(format!("the guest was refused after its role was granted: {error}"));
        }
        self.insist(AuthChange::RevokeRole { user: GUEST.into(), role: GUEST.into() }).await?;
        let forbidden = self.write_and_read("forbidden").await;
        if let Some(request) = forbidden.iter().position(Option::is_none) {
            return Err(format!("the guest could {} after its role was revoked", ["write", "read"][request]));
        }
        // A write can also have been applied although it was reported as failed or unknown.
        let stored = self.root.get(GUEST_KEY).await.ok().and_then(|answer| answer.kv);
        if stored.is_some_and(|pair| pair.value == self.value("forbidden")) {
            return Err("the guest's write was applied after its role was revoked".into());
        }
        let is_denied = |error: &Error| error.refusal() == Some(Refusal::PermissionDenied);
        Ok(permitted.iter().all(Option::is_none) && forbidden.iter().flatten().all(is_denied))
    }

    async fn insist(&self, change: AuthChange) -> Result<(), String> {
        loop {
            sleep(PAUSE).await;
            match make(&self.root, change.clone()).await {
                Ok(()) => return Ok(()),
                Err(error) if error.refusal().is_some() => return Err(format!("root was refused: {error}")),
                Err(_) => {}
            }
        }
    }

    /// Returns the errors of a write and of a linearizable read.
    async fn write_and_read(&self, phase: &str) -> [Option<Error>; 2] {
        let (write, read) = (self.guest.put(GUEST_KEY, self.value(phase)), self.guest.get(GUEST_KEY));
        let (written, read) = futures::join!(write.into_future(), read.into_future());
        [written.err(), read.err()]
    }

    fn value(&self, phase: &str) -> String {
        format!("{phase} in round {}", self.round)
    }
}
