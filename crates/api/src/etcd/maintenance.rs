//! `etcdserverpb.Maintenance`.

use quorate_store::state::SetAlarm;
use quorate_types::{Alarm, MemberChange, MemberRole, NodeId};
use tonic::{Request, Response};

use super::{
    super::{Messages, Reply},
    Etcd, VERSION,
    call::EtcdCall,
    error::{
        ALARM_OPTION, DOWNGRADE_FORMAT, DOWNGRADE_TARGET, EtcdError, NO_DOWNGRADE, NOT_LEADER, TRANSFEREE,
    },
    header,
    pb::{self, AlarmType, alarm_request::AlarmAction, downgrade_request::DowngradeAction},
};

impl Etcd {
    async fn status(&self) -> pb::StatusResponse {
        let status = self.node.status().await;
        let size = status.state_bytes.max(1) as i64;
        let leader = status.leader_id.map_or(0, |id| self.member_id(id));

        let mut errors: Vec<String> = self.raised_alarms().iter().map(alarm_text).collect();
        if leader == 0 {
            errors.push("etcdserver: no leader".to_owned());
        }

        pb::StatusResponse {
            header: Some(header(&status.header)),
            version: VERSION.to_owned(),
            db_size: size,
            leader,
            raft_index: status.last_log_index,
            raft_term: status.header.term,
            raft_applied_index: status.header.applied_index,
            errors,
            db_size_in_use: size,
            is_learner: status.role == MemberRole::Learner,
            storage_version: VERSION.to_owned(),
            db_size_quota: (status.state_bytes + status.free_disk_bytes) as i64,
            downgrade_info: Some(pb::DowngradeInfo::default()),
        }
    }

    /// Returns the active alarms, for the API and for `/health`.
    pub fn raised_alarms(&self) -> Vec<pb::AlarmMember> {
        self.node.alarms().into_iter().map(|(alarm, member)| self.alarm_member(alarm, member)).collect()
    }

    fn alarm_member(&self, alarm: Alarm, member: NodeId) -> pb::AlarmMember {
        let alarm = match alarm {
            Alarm::NoSpace => AlarmType::Nospace,
            Alarm::Corrupt => AlarmType::Corrupt,
        };
        pb::AlarmMember { member_id: self.member_id(member), alarm: alarm.into() }
    }

    async fn alarm(
        &self,
        request: pb::AlarmRequest,
        call: &EtcdCall,
    ) -> Result<pb::AlarmResponse, EtcdError> {
        let action = AlarmAction::try_from(request.action).map_err(|_| ALARM_OPTION)?;
        let alarm = match AlarmType::try_from(request.alarm).map_err(|_| ALARM_OPTION)? {
            AlarmType::None => None,
            AlarmType::Nospace => Some(Alarm::NoSpace),
            AlarmType::Corrupt => Some(Alarm::Corrupt),
        };
        let member = self.member_id(request.member_id);
        let raised = action == AlarmAction::Activate;

        let alarms = match (action, alarm) {
            (AlarmAction::Get, wanted) => {
                self.catch_up(call, call.options()?).await?;
                let is_wanted = |(alarm, _): &(Alarm, NodeId)| wanted.is_none_or(|wanted| wanted == *alarm);
                self.node.alarms().into_iter().filter(is_wanted).collect()
            }
            (_, None) => Vec::new(),
            (_, Some(alarm)) => {
                let was_raised = self.node.alarms().contains(&(alarm, member));
                let set = SetAlarm { member, alarm, raised };
                self.node(call).set_alarm(set, call.write_options()?).await?;
                if raised || was_raised { vec![(alarm, member)] } else { Vec::new() }
            }
        };

        let alarms = alarms.into_iter().map(|(alarm, member)| self.alarm_member(alarm, member)).collect();
        Ok(pb::AlarmResponse { header: Some(self.header()), alarms })
    }

    /// Makes another voter the leader. Only the leader accepts this, as in etcd.
    async fn move_leader(&self, target: u64, call: &EtcdCall) -> Result<pb::MoveLeaderResponse, EtcdError> {
        let target = self.member_id(target);
        let members = self.node.members();
        if !members.iter().any(|member| member.is_leader && member.id == self.node.id()) {
            return Err(NOT_LEADER);
        }
        if !members.iter().any(|member| member.voter && member.id == target) {
            return Err(TRANSFEREE);
        }

        self.node(call).change_members(MemberChange::Lead(target), false, call.options()?).await?;
        Ok(pb::MoveLeaderResponse::default())
    }

    /// Returns the hash of all pairs at a revision. 0 selects the newest revision.
    async fn hash_at(&self, revision: i64, call: &EtcdCall) -> Result<pb::HashKvResponse, EtcdError> {
        let node = self.node(call);
        let hashing = node.state_hash(revision.max(0) as u64);
        let hashed = call.context.within("the state hash", hashing).await.flatten()?;

        Ok(pb::HashKvResponse {
            header: Some(header(&hashed.header)),
            hash: hashed.hash as u32,
            compact_revision: self.node.compact_revision() as i64,
            hash_revision: hashed.revision as i64,
        })
    }
}

/// Formats an alarm as etcd does in its status.
fn alarm_text(alarm: &pb::AlarmMember) -> String {
    format!("memberID:{} alarm:{} ", alarm.member_id, alarm.alarm().as_str_name())
}

/// Returns the error for a downgrade request. There is no etcd version that Quorate could downgrade to.
fn downgrade(request: &pb::DowngradeRequest) -> EtcdError {
    let numbers: Vec<_> = request.version.split('.').map(str::parse::<u32>).collect();
    match request.action() {
        DowngradeAction::Cancel => NO_DOWNGRADE,
        _ if !(2..=3).contains(&numbers.len()) || numbers.iter().any(Result::is_err) => DOWNGRADE_FORMAT,
        _ => DOWNGRADE_TARGET,
    }
}

#[tonic::async_trait]
impl pb::maintenance_server::Maintenance for Etcd {
    type SnapshotStream = Messages<pb::SnapshotResponse>;

    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Reply<pb::AlarmResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        call.reply(self.alarm(request, &call).await.map_err(EtcdError::repeatable))
    }

    async fn status(&self, request: Request<pb::StatusRequest>) -> Reply<pb::StatusResponse> {
        EtcdCall::begin(request)?;
        let mut response = Response::new(self.status().await);
        let version = env!("CARGO_PKG_VERSION").parse().expect("a version is ASCII");
        response.metadata_mut().insert("quorate-version", version);
        Ok(response)
    }

    async fn defragment(&self, request: Request<pb::DefragmentRequest>) -> Reply<pb::DefragmentResponse> {
        let (call, _) = EtcdCall::begin(request)?;
        let done = async { self.node(&call).defragment(call.options()?).await };
        call.reply(done.await.map(|()| pb::DefragmentResponse::default()).map_err(Into::into))
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> Reply<pb::HashResponse> {
        let (call, _) = EtcdCall::begin(request)?;
        let hashed = self.hash_at(0, &call).await;
        call.reply(hashed.map(|pb::HashKvResponse { header, hash, .. }| pb::HashResponse { header, hash }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Reply<pb::HashKvResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        call.reply(self.hash_at(request.revision, &call).await)
    }

    async fn snapshot(&self, request: Request<pb::SnapshotRequest>) -> Reply<Self::SnapshotStream> {
        let (call, _) = EtcdCall::begin(request)?;
        call.reply(self.snapshot(call.clone()).await)
    }

    async fn move_leader(&self, request: Request<pb::MoveLeaderRequest>) -> Reply<pb::MoveLeaderResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        call.reply(self.move_leader(request.target_id, &call).await)
    }

    async fn downgrade(&self, request: Request<pb::DowngradeRequest>) -> Reply<pb::DowngradeResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        call.reply(Err(downgrade(&request)))
    }
}
