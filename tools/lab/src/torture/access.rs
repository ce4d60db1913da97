//! The users of a run with authentication, and the checks that changes of roles and secrets take effect when they are
//! acknowledged. `quorate torture --auth`, the simulator and the tests on real processes share them.

use std::time::Duration;

use quorate_client::{
    Client, ClientBuilder, Credentials,
    api::{AuthApi, LeaseApi},
};
use quorate_types::{
    Access, AuthChange, CallOptions, Error, Grant, KeyRange, Permission, ROOT, Refusal, Secret,
};
use tokio::time::sleep;

/// The user who runs the workloads. Its role has the same name, and never changes.
pub const WORKER: &str = "worker";
/// The user whose role, of the same name, is granted and revoked in turn.
pub const GUEST: &str = "guest";

/// The key that the guest's role may read and write.
const GUEST_KEY: &str = "guest/key";

/// The pause after a failed change, and between the phases of a round.
const PAUSE: Duration = Duration::from_millis(100);

/// The time between two changes of secrets.
const ROTATION_PAUSE: Duration = Duration::from_secs(3);

/// The credentials of [`ROOT`], [`WORKER`] or [`GUEST`]. They protect nothing: the members are the run's own.
pub fn credentials(user: &str) -> Credentials {
    let [first, second] = [0, 1].map(|version| password(user, version));
    Credentials::password(user, first.clone())
        .reload_with(move |refused| Ok(if *refused == first { &second } else { &first }.clone()))
}

/// Each user alternates between two passwords.
fn password(user: &str, version: u64) -> Secret {
    format!("{user}-{}", if version.is_multiple_of(2) { "password" } else { "second-password" }).into()
}

/// Adds the three users, and enables authentication. The worker may read and write `keys`. After a failure, it
/// is safe to call this again.
///
/// # Errors
/// Fails if a change is not acknowledged.
pub async fn enable(root: &Client, keys: &[KeyRange]) -> Result<(), Error> {
    let add_user = |user: &str| AuthChange::AddUser { user: user.into(), password: Some(password(user, 0)) };
    let permit = |role: &str, keys: KeyRange| AuthChange::GrantPermission {
        role: role.into(),
        permission: Permission::new(Access::ReadWrite, keys),
    };

    // `Enable` comes last, because it needs the user root, and every later change would need a login.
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

/// Repeats a change until it is acknowledged.
async fn insist(root: &Client, change: AuthChange) -> Result<(), String> {
    loop {
        sleep(PAUSE).await;
        match make(root, change.clone()).await {
            Ok(()) => return Ok(()),
            Err(error) if error.refusal().is_some() => return Err(format!("root was refused: {error}")),
            Err(_) => {}
        }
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

        insist(&self.root, grant(GUEST)).await?;
        let permitted = self.write_and_read("permitted").await;
        if let Some(error) = permitted.iter().flatten().find(|error| error.refusal().is_some()) {
            return Err(format!("the guest was refused after its role was granted: {error}"));
        }

        insist(&self.root, AuthChange::RevokeRole { user: GUEST.into(), role: GUEST.into() }).await?;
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

/// Replaces the worker's password and the signing key in turn, and checks that the old secrets are void.
pub struct Rotations {
    root: Client,
    builder: ClientBuilder,
    password_version: u64,
}

impl Rotations {
    /// `root` must use sessions, as for [`Revocations`]. `builder` makes clients of the same cluster.
    pub fn new(root: Client, builder: ClientBuilder) -> Rotations {
        Rotations { root, builder: builder.sessions(false), password_version: 0 }
    }

    /// Replaces each secret once. Returns whether all attempts with the old secrets were answered.
    ///
    /// # Errors
    /// Describes a void secret that was accepted.
    pub async fn round(&mut self) -> Result<bool, String> {
        let old_password = Credentials::password(WORKER, password(WORKER, self.password_version));
        self.password_version += 1;

        let change = AuthChange::SetPassword {
            user: WORKER.into(),
            password: password(WORKER, self.password_version),
        };

        // Each step runs even if an earlier one got no answer, so that both secrets change in every round.
        let mut is_answered = self.voids_token(change, "a token of the old password").await?;
        is_answered &= self.is_refused(old_password, "the old password").await?;
        is_answered &=
            self.voids_token(AuthChange::RotateSigningKey, "a token of the old signing key").await?;
        Ok(is_answered)
    }

    async fn voids_token(&self, change: AuthChange, what: &str) -> Result<bool, String> {
        sleep(ROTATION_PAUSE).await;
        let worker = self.client(credentials(WORKER))?;
        // Members remember the tokens that they have seen, so this one is used before it is voided.
        let _ = worker.user(WORKER, CallOptions::default()).await;
        let token = worker.token().await.ok().flatten();

        insist(&self.root, change).await?;
        let Some(token) = token else { return Ok(false) };
        self.is_refused(Credentials::token(token), what).await
    }

    /// Tries a linearizable read and a write that every user may make.
    async fn is_refused(&self, void: Credentials, what: &str) -> Result<bool, String> {
        let client = self.client(void)?;
        let grant = Grant { id: 0, ttl: Duration::from_secs(5), session: false };

        let answers = futures::join!(
            client.user(WORKER, CallOptions::default()),
            client.grant(grant, CallOptions::default())
        );
        match answers {
            (Err(read), Err(write)) => Ok(read.refusal().is_some() && write.refusal().is_some()),
            _ => Err(format!("{what} was accepted after it had been replaced")),
        }
    }

    fn client(&self, credentials: Credentials) -> Result<Client, String> {
        self.builder.clone().credentials(credentials).build().map_err(|error| error.to_string())
    }
}
