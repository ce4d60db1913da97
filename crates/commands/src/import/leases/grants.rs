//! Grants and revokes etcd's leases in Quorate, and records which leases came from etcd.

use std::{cell::RefCell, collections::HashSet, time::Duration};

use quorate_client::{Client, TlsFiles, api::LeaseApi};
use quorate_etcd_proto::etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse};
use quorate_types::{CallOptions, ClusterId, Error, Grant, LeaseId, input::Address};
use tokio::sync::Mutex;
use tonic::Code;

use crate::{
    GlobalArgs,
    import::{
        connection::{self, Connection},
        origin::records,
        position,
    },
};

pub struct Grants {
    /// A client without a session, which would take a lease id. All its writes can be repeated.
    pub target: Client,
    tls: Option<TlsFiles>,
    /// The prefix of the records: one key for each imported lease.
    prefix: String,
    recorded: RefCell<HashSet<LeaseId>>,
    /// Whether a lease without a record may come from an earlier import.
    adopts: bool,
    /// Held while a lease is replaced, so that its replacement is not revoked as well.
    replacing: Mutex<()>,
}

impl Grants {
    pub async fn load(global: &GlobalArgs, cluster: ClusterId, adopts: bool) -> Result<Grants, Error> {
        let tls = global.tls();
        let target = global.client()?.sessions(false).build()?;
        let prefix = format!("{}/lease/", position::key(cluster));
        let id = |key: &[u8]| LeaseId::from_str_radix(str::from_utf8(&key[prefix.len()..]).ok()?, 16).ok();
        let recorded =
            records(&target, prefix.clone()).await?.iter().filter_map(|record| id(&record.key)).collect();
        let recorded = RefCell::new(recorded);
        Ok(Grants { target, tls, prefix, recorded, adopts, replacing: Mutex::default() })
    }

    /// The leases that this import has granted and not revoked, in any run.
    pub fn recorded(&self) -> HashSet<LeaseId> {
        self.recorded.borrow().clone()
    }

    pub fn is_recorded(&self, lease: LeaseId) -> bool {
        self.recorded.borrow().contains(&lease)
    }

    /// Makes sure that the lease exists. Fails with `Invalid` if a client of Quorate has a lease with this id.
    pub async fn grant(&self, lease: LeaseId, ttl: Duration) -> Result<(), Error> {
        if !self.is_recorded(lease) {
            self.record(lease).await?;
        }
        if self.renew_or_grant(lease, ttl).await? { Ok(()) } else { self.replace(lease, ttl).await }
    }

    async fn record(&self, lease: LeaseId) -> Result<(), Error> {
        match self.target.time_to_live(lease, None, CallOptions::default()).await {
            Err(Error::LeaseNotFound(_)) => {}
            Err(error) => return Err(error),
            // A concurrent copy has just granted it.
            Ok(_) if self.is_recorded(lease) => return Ok(()),
            Ok(found) if self.adopts && !found.session => {}
            Ok(_) => {
                return Err(Error::Invalid(format!(
                    "etcd's lease {lease} has the same id as a lease of another client of Quorate: end one of the \
                     two, and run the import again"
                )));
            }
        }
        self.target.put(self.key(lease), "").await?;
        self.recorded.borrow_mut().insert(lease);
        Ok(())
    }

    /// Renews a lease that is left over from an earlier run, or grants it. Returns false if neither is possible.
    async fn renew_or_grant(&self, lease: LeaseId, ttl: Duration) -> Result<bool, Error> {
        match self.target.keep_alive(lease, CallOptions::default()).await {
            Err(Error::LeaseNotFound(_)) => {}
            renewed => return renewed.map(|_| true),
        }
        match self.target.grant(Grant { id: lease, ttl, session: false }, CallOptions::default()).await {
            Err(Error::LeaseExists(_)) => Ok(false),
            Err(Error::Invalid(_) | Error::Refused { .. }) => self.grant_as_etcd_client(lease, ttl).await,
            granted => granted.map(|_| true),
        }
    }

    /// Grants a lease through Quorate's etcd API. Only that API accepts the ids that Quorate could generate.
    async fn grant_as_etcd_client(&self, lease: LeaseId, ttl: Duration) -> Result<bool, Error> {
        // An endpoint may be a name for several members. The advertised addresses stand in for it.
        let members = self.target.members(CallOptions::default()).await?.members;
        let endpoints = self.target.endpoints();
        let texts = endpoints.iter().chain(members.iter().map(|member| &member.client_addr));
        let addresses: Vec<_> = texts.filter_map(|text| Address::parse(text).ok()).collect();
        let connection = Connection::new(&addresses, self.tls.clone()).map_err(Error::Invalid)?;
        if let Some(token) = self.target.token().await? {
            connection.set_token(&token);
        }
        let request = LeaseGrantRequest { id: lease as i64, ttl: ttl.as_secs() as i64 };
        match connection.call::<_, LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", request).await {
            Ok(_) => Ok(true),
            Err(status) if status.code() == Code::FailedPrecondition => Ok(false),
            Err(status) => {
                let why = format!("cannot grant etcd's lease {lease}: {}", connection::cause(&status));
                Err(if connection::is_refusal(&status) {
                    Error::Invalid(why)
                } else {
                    Error::UnknownOutcome(why)
                })
            }
        }
    }

    /// Ends a lease that cannot be renewed, for example after a restore, and grants it again. Its keys are then
    /// copied like those of a lease that has expired.
    async fn replace(&self, lease: LeaseId, ttl: Duration) -> Result<(), Error> {
        let _turn = self.replacing.lock().await;
        // A concurrent copy may just have granted the lease.
        if self.renew_or_grant(lease, ttl).await? {
            return Ok(());
        }
        self.end(lease).await?;
        self.renew_or_grant(lease, ttl).await.map(drop)
    }

    /// Revokes an imported lease, and deletes its record.
    pub async fn revoke(&self, lease: LeaseId) -> Result<(), Error> {
        self.end(lease).await?;
        self.target.delete(self.key(lease)).await?;
        self.recorded.borrow_mut().remove(&lease);
        Ok(())
    }

    async fn end(&self, lease: LeaseId) -> Result<(), Error> {
        match self.target.revoke(lease, CallOptions::default()).await {
            Ok(_) | Err(Error::LeaseNotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn key(&self, lease: LeaseId) -> String {
        format!("{}{lease:016x}", self.prefix)
    }
}
