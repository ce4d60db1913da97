//! Logins, and what becomes of a call that is refused.

use futures::future::try_join_all;

use super::*;
use crate::pb::v1::auth_server::Auth;

/// Counts the logins, and accepts every password.
#[derive(Clone, Default)]
pub(super) struct Logins(Arc<Mutex<usize>>, Option<timelines::FakeMember>);

impl Logins {
    pub fn at(member: timelines::FakeMember) -> Logins {
        Logins(Arc::default(), Some(member))
    }
}

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Auth for Logins {
    async fn login(&self, _: Request<v1::LoginRequest>) -> Reply<v1::LoginResponse> {
        *self.0.lock() += 1;
        let header = Some(Header::default().into());
        Ok(Response::new(v1::LoginResponse { header, token: "token".into(), ttl_ms: 3_600_000 }))
    }

    async fn status(&self, _: Request<v1::AuthStatusRequest>) -> Reply<v1::AuthStatusResponse> {
        if let Some(member) = &self.1 {
            member.confirm_by_quorum().await;
        }
        Err(Status::unimplemented("not scripted"))
    }

    async fn change(&self, _: Request<v1::AuthChangeRequest>) -> Reply<v1::AuthChangeResponse> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn get_user(&self, _: Request<v1::GetUserRequest>) -> Reply<v1::GetUserResponse> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn list_users(&self, _: Request<v1::ListUsersRequest>) -> Reply<v1::ListUsersResponse> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn get_role(&self, _: Request<v1::GetRoleRequest>) -> Reply<v1::GetRoleResponse> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn list_roles(&self, _: Request<v1::ListRolesRequest>) -> Reply<v1::ListRolesResponse> {
        Err(Status::unimplemented("not scripted"))
    }
}

/// Starts a member that fails its first calls with `errors`, and returns it with a client that has a password.
async fn start(errors: impl IntoIterator<Item = Error>) -> (Member, Client) {
    let (member, address) = Member::start(1, errors.into_iter().map(Act::Fail)).await;
    let client = ClientBuilder::new([address]).sessions(false).timeout(Duration::from_secs(30));
    (member, client.credentials(Credentials::password("app", "secret")).build().expect("a client"))
}

#[tokio::test]
async fn concurrent_calls_share_one_login() {
    use_idle_time();
    let (member, client) = start([]).await;
    try_join_all((0..20).map(|_| client.put_with(put(), within(30_000)))).await.expect("written");
    assert_eq!(*member.logins.0.lock(), 1);
}

#[tokio::test]
async fn a_refused_token_is_replaced_a_few_times_and_a_denied_call_is_not_repeated() {
    use_idle_time();
    for (refusal, attempts) in [(Refusal::PermissionDenied, 1), (Refusal::InvalidToken, 4)] {
        let (member, client) = start(vec![refusal.into(); 10]).await;
        let error = client.put_with(put(), within(30_000)).await.expect_err("refused");
        assert_eq!(error.refusal(), Some(refusal));
        assert_eq!((member.received().len(), *member.logins.0.lock()), (attempts, attempts));
    }
}

#[tokio::test]
async fn a_refusal_after_an_attempt_of_unknown_outcome_leaves_it_unknown() {
    use_idle_time();
    let unknown = || Error::UnknownOutcome("the leader was lost".into());
    let (member, client) =
        start([unknown(), Refusal::InvalidToken.into(), Refusal::PermissionDenied.into()]).await;
    let session = Some(SessionSeq { id: 7, seq: 1, ack_below: 1 });
    let error = client.put_with(put(), CallOptions { session, ..within(30_000) }).await.expect_err("refused");
    assert_eq!((error, member.received().len()), (unknown(), 3));
}
