//! Timelines that show whom a client dials, when it does so, and where it sends each call.
//!
//! A real client runs against fake members, over connections in memory and on a paused clock. The scripts are the
//! other files in this folder. `UPDATE_GOLDENFILES=1 cargo test -p quorate-client timelines` rewrites their output.
//!
//! | command | effect |
//! |---|---|
//! | `members a b=CONDITION …` | Adds members, or changes their [`Condition`]. The default is `healthy`. |
//! | `connect_ms a=N …` | Sets how long a connection to a member takes. The default is 10 ms. |
//! | `list_ms a=N …` | Sets how long a member takes to send the member list. The default is 0. |
//! | `work_ms a=N …` | Sets how long a member takes for a put or get. The default is 0. |
//! | `revision a=N …` | Sets the revision of a member's answers. |
//! | `error a=REASON …` | Makes a member answer puts and gets with an error, or stop that with `none`. |
//! | `leader a [in_ms=N]` | Elects a leader, now or later. Until then, the members have none. |
//! | `client a b … [timeout_ms=N]` | Creates a client with these endpoints. The default timeout is 4 s. |
//! | `client a b … port=2` | Creates a client that cannot reach the advertised addresses. |
//! | `put [timeout_ms=N]`, `get` | Makes a call that can be retried. Times count from its start. |
//! | `put no_session`, `put large`, `get eventual`, `get lease`, `get prefix`, `get follower` | Makes another kind of call. |
//! | `put … times=N [callers=N]`, and the same with `get` | Makes many calls, and only counts the events. |
//! | `warm_up` | Lets the client measure all members. |
//! | `disconnect a` | Closes the connections to a member. |
//! | `sleep N` | Lets N ms pass. |
//! | `reset` | Starts again, without members or a client. |

use std::collections::BTreeMap;

use futures::future::{join_all, pending};
use goldenscript::{Argument, Command, Context, Runner};
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::pb::v1::cluster_server::{Cluster, ClusterServer};

type ScriptResult<T> = Result<T, Box<dyn std::error::Error>>;

#[derive(Clone, Copy, PartialEq)]
enum Condition {
    Healthy,
    /// Nothing listens at the address.
    Refusing,
    /// Attempts to connect get no response.
    Unreachable,
    /// The member accepts connections, but never responds.
    Frozen,
    /// The member responds to clients, but hears no other member, so it never has a leader.
    CutOff,
    /// The member knows that it has no quorum, and refuses calls at once.
    WithoutQuorum,
    /// The address belongs to a member of another cluster.
    Stranger,
}

struct Host {
    condition: Condition,
    connect_time: Duration,
    list_time: Duration,
    work_time: Duration,
    revision: u64,
    error: Option<Error>,
    disconnect: CancellationToken,
}

#[derive(Default)]
struct World {
    hosts: BTreeMap<String, Host>,
    /// The leader, and the time of its election.
    leader: Option<(String, Instant)>,
    events: Vec<(Instant, String)>,
}

/// The members `a`, `b` and so on have the ids 1, 2 and so on.
fn id_of(name: &str) -> u64 {
    u64::from(name.as_bytes()[0] - b'a') + 1
}

/// The view of one member on the [`World`].
#[derive(Clone)]
pub(super) struct FakeMember {
    name: String,
    world: Arc<Mutex<World>>,
}

impl FakeMember {
    fn log(&self, event: &str) {
        self.world.lock().events.push((Instant::now(), format!("{event} {}", self.name)));
    }

    fn condition(&self) -> Condition {
        self.world.lock().hosts[&self.name].condition
    }

    fn leader(&self) -> Option<String> {
        let (leader, elected) = self.world.lock().leader.clone()?;
        (elected <= Instant::now() && self.condition() != Condition::CutOff).then_some(leader)
    }

    pub fn revision(&self) -> u64 {
        self.world.lock().hosts[&self.name].revision
    }

    async fn thaw(&self) {
        while self.condition() == Condition::Frozen {
            sleep(Duration::from_millis(10)).await;
        }
    }

    pub async fn confirm_by_quorum(&self) {
        self.log("probe");
        self.thaw().await;
        while self.leader().is_none() {
            sleep(Duration::from_millis(10)).await;
        }
    }

    pub async fn serve(&self, grpc_timeout: &str) -> Result<(), Error> {
        self.log("send to");
        self.thaw().await;

        let work_time = self.world.lock().hosts[&self.name].work_time;
        if !work_time.is_zero() {
            sleep(work_time).await;
        }

        self.wait_for_leader(grpc_timeout).await?;
        self.world.lock().hosts[&self.name].error.clone().map_or(Ok(()), Err)
    }

    /// Holds a call until the member has a leader. Like a real member, it gives up just before the call's timeout.
    async fn wait_for_leader(&self, grpc_timeout: &str) -> Result<(), Error> {
        if self.condition() == Condition::WithoutQuorum {
            return Err(Error::NoQuorum);
        }
        let micros = grpc_timeout.trim_end_matches('u').parse().unwrap_or(0);
        let has_leader = async {
            while self.leader().is_none() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        let limit = Duration::from_micros(micros).saturating_sub(Duration::from_millis(5));
        timeout(limit, has_leader).await.map_err(|_| Error::NoLeader)
    }

    async fn accept(self) -> io::Result<BoxIo> {
        self.log("dial");
        let (connect_time, disconnect) = {
            let host = &self.world.lock().hosts[&self.name];
            (host.connect_time, host.disconnect.clone())
        };
        sleep(connect_time).await;
        let (near, mut far) = tokio::io::duplex(1 << 16);
        match self.condition() {
            Condition::Refusing => return Err(io::ErrorKind::ConnectionRefused.into()),
            Condition::Unreachable => pending().await,
            Condition::Frozen => {
                tokio::spawn(async move { tokio::io::copy(&mut far, &mut tokio::io::sink()).await });
            }
            Condition::Healthy | Condition::CutOff | Condition::WithoutQuorum | Condition::Stranger => {
                let (mut relayed, served) = tokio::io::duplex(1 << 16);
                let relay = async move { tokio::io::copy_bidirectional(&mut far, &mut relayed).await };
                tokio::spawn(disconnect.run_until_cancelled_owned(relay));
                let member = Member { fake: Some(self.clone()), ..Member::new(id_of(&self.name), []) };
                let server = Server::builder().add_service(KvServer::new(member));
                let server = server.add_service(AuthServer::new(login::Logins::at(self.clone())));
                let incoming = stream::iter([io::Result::Ok(BoxIo::new(served))]);
                let incoming = futures::StreamExt::chain(incoming, stream::pending());
                tokio::spawn(server.add_service(ClusterServer::new(self)).serve_with_incoming(incoming));
            }
        }
        Ok(BoxIo::new(near))
    }
}

#[tonic::async_trait]
impl Cluster for FakeMember {
    async fn members(&self, _: Request<v1::MembersRequest>) -> Result<Response<v1::MembersResponse>, Status> {
        self.thaw().await;
        let list_time = self.world.lock().hosts[&self.name].list_time;
        if !list_time.is_zero() {
            sleep(list_time).await;
        }
        let (leader, cluster_id) = (self.leader(), 7 + u64::from(self.condition() == Condition::Stranger));
        let member = |name: &String| v1::Member {
            id: id_of(name),
            client_addr: format!("{name}:1"),
            is_leader: leader.as_ref() == Some(name),
            ..Default::default()
        };
        let members = self.world.lock().hosts.keys().map(member).collect();
        let header = v1::Header { cluster_id, member_id: id_of(&self.name), term: 1, ..Default::default() };
        Ok(Response::new(v1::MembersResponse { header: Some(header), members }))
    }

    async fn status(&self, _: Request<v1::StatusRequest>) -> Result<Response<v1::StatusResponse>, Status> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn change_members(
        &self,
        _: Request<v1::ChangeMembersRequest>,
    ) -> Result<Response<v1::ChangeMembersResponse>, Status> {
        Err(Status::unimplemented("not scripted"))
    }
}

struct FakeNet {
    world: Arc<Mutex<World>>,
    /// The only port that the client can reach. The members advertise `:1`.
    port: String,
}

impl Net for FakeNet {
    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        let Some(name) = addr.strip_suffix(&self.port) else { return Box::pin(pending()) };
        Box::pin(FakeMember { name: name.into(), world: self.world.clone() }.accept())
    }

    fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Listener>> {
        Box::pin(pending())
    }
}

#[derive(Default)]
struct Timeline {
    world: Arc<Mutex<World>>,
    client: Option<Client>,
}

impl Timeline {
    /// Runs a command, and returns the events that happened meanwhile.
    async fn run(&mut self, command: &Command) -> ScriptResult<String> {
        let began = Instant::now();
        match &*command.name {
            "put" | "get" if command.consume_args().take_key("times").is_some() => {
                return self.repeat(command).await;
            }
            "warm_up" => self.warm_up().await?,
            "put" | "get" => self.call(command).await?,
            "sleep" => sleep(millis(command.consume_args().next_pos().ok_or("no time")?)?).await,
            "client" => self.create_client(command)?,
            _ => self.change_world(command)?,
        }
        let events = std::mem::take(&mut self.world.lock().events);
        let line = |(at, event): (Instant, String)| format!("{:>4} ms  {event}\n", (at - began).as_millis());
        Ok(events.into_iter().map(line).collect())
    }

    async fn warm_up(&self) -> ScriptResult<()> {
        let client = self.client.as_ref().ok_or("no client")?;
        client.put_with(put(), numbered(4000)).await?;
        client.range(KeyRange::all()).await?;
        for _ in 0..14 {
            client.get("k").await?;
        }
        self.world.lock().events.clear();
        Ok(())
    }

    async fn repeat(&self, command: &Command) -> ScriptResult<String> {
        let number = |key| command.consume_args().take_key(key).map_or(Ok(1), str::parse::<usize>);
        let mut slowest = Duration::ZERO;
        for _ in 0..number("times")? {
            let began = Instant::now();
            let calls = join_all((0..number("callers")?).map(|_| self.call(command))).await;
            calls.into_iter().collect::<ScriptResult<()>>()?;
            slowest = slowest.max(began.elapsed());
        }

        let mut counts = BTreeMap::<String, usize>::new();
        for (_, event) in std::mem::take(&mut self.world.lock().events) {
            *counts.entry(event).or_default() += 1;
        }
        let counts: Vec<_> = counts.iter().map(|(event, count)| format!("{count} x {event}")).collect();
        Ok(format!("within {} ms: {}\n", slowest.as_millis(), counts.join(", ")))
    }

    async fn call(&self, command: &Command) -> ScriptResult<()> {
        let name = command.name.as_str();
        let timeout = command.consume_args().take_key("timeout_ms").map(millis).transpose()?;
        let client = self.client.as_ref().ok_or("no client")?;
        let has = |word: &str| command.args.iter().any(|argument| argument.to_string() == word);
        let result = match name {
            "put" if has("no_session") => client.put("k", "v").await.map(drop),
            "put" if has("large") => client
                .put_with(Put { value: vec![0; 200_000].into(), ..put() }, numbered(4000))
                .await
                .map(drop),
            "get" if has("eventual") => client.get("k").at(Level::Eventual).await.map(drop),
            "get" if has("lease") => client.get("k").at(Level::Lease).await.map(drop),
            "get" if has("prefix") => client.range(KeyRange::prefix("k")).await.map(drop),
            "get" if has("follower") => client.get("k").route(Route::Follower).await.map(drop),
            "put" => client.put_with(put(), CallOptions { timeout, ..numbered(0) }).await.map(drop),
            _ => client.range_with(range(), Level::Linearizable.into(), Default::default()).await.map(drop),
        };
        let outcome = result.map_or_else(|error| format!("fails: {error}"), |()| "succeeds".to_owned());
        self.world.lock().events.push((Instant::now(), format!("{name} {outcome}")));
        Ok(())
    }

    fn create_client(&mut self, command: &Command) -> ScriptResult<()> {
        let mut args = command.consume_args();
        let timeout = millis(args.take_key("timeout_ms").unwrap_or("4000"))?;
        let port = format!(":{}", args.take_key("port").unwrap_or("1"));
        let endpoints = std::iter::from_fn(|| args.next_pos()).map(|name| format!("{name}{port}"));
        let net = FakeNet { world: self.world.clone(), port: port.clone() };
        let env = Env::new(Arc::new(SystemClock), Arc::new(net), Arc::new(|| 0));
        let client = ClientBuilder::new(endpoints).timeout(timeout).sessions(false);
        self.client = Some(client.env(env).build()?);
        Ok(())
    }

    fn change_world(&self, command: &Command) -> ScriptResult<()> {
        let mut world = self.world.lock();
        for argument in &command.args {
            let (name, value) = match argument {
                Argument::KeyValue(name, value) => (name.clone(), value.as_str()),
                name => (name.to_string(), "healthy"),
            };
            match (&*command.name, &*name) {
                ("leader", "in_ms") => world.leader.as_mut().ok_or("no leader")?.1 += millis(value)?,
                ("leader", _) => world.leader = Some((name, Instant::now())),
                ("members", _) => world.host(name).condition = condition(value)?,
                ("connect_ms", _) => world.host(name).connect_time = millis(value)?,
                ("list_ms", _) => world.host(name).list_time = millis(value)?,
                ("work_ms", _) => world.host(name).work_time = millis(value)?,
                ("revision", _) => world.host(name).revision = value.parse()?,
                ("error", _) if value == "none" => world.host(name).error = None,
                ("error", _) => world.host(name).error = Some(error(value)?),
                ("disconnect", _) => std::mem::take(&mut world.host(name).disconnect).cancel(),
                (other, _) => return Err(format!("unknown command {other}").into()),
            }
        }
        Ok(())
    }
}

impl World {
    fn host(&mut self, name: String) -> &mut Host {
        self.hosts.entry(name).or_insert(Host {
            condition: Condition::Healthy,
            connect_time: Duration::from_millis(10),
            list_time: Duration::ZERO,
            work_time: Duration::ZERO,
            revision: 0,
            error: None,
            disconnect: Default::default(),
        })
    }
}

fn millis(text: &str) -> ScriptResult<Duration> {
    Ok(Duration::from_millis(text.parse()?))
}

fn error(reason: &str) -> ScriptResult<Error> {
    let errors = [
        Error::SessionExpired(7),
        Error::LeaseNotFound(7),
        Error::UnknownOutcome("a new leader".into()),
        Error::NoLeader,
        Error::TooStale { have: None, want: Duration::from_secs(1) },
        Error::Overloaded { what: "reads".into(), limit: 1, retry_after: Duration::from_millis(100) },
    ];
    Ok(errors.into_iter().find(|error| error.reason() == reason).ok_or("unknown error")?)
}

fn condition(name: &str) -> ScriptResult<Condition> {
    Ok(match name {
        "healthy" => Condition::Healthy,
        "refusing" => Condition::Refusing,
        "unreachable" => Condition::Unreachable,
        "frozen" => Condition::Frozen,
        "cut_off" => Condition::CutOff,
        "without_quorum" => Condition::WithoutQuorum,
        "stranger" => Condition::Stranger,
        other => return Err(format!("unknown condition {other}").into()),
    })
}

/// A timeline, and the runtime whose paused clock it uses.
struct Script(Timeline, Runtime);

impl Script {
    fn new() -> Script {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        Script(Timeline::default(), runtime.expect("a runtime"))
    }
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> ScriptResult<String> {
        if command.name == "reset" {
            *self = Script::new();
            return Ok(String::new());
        }
        self.1.block_on(self.0.run(command))
    }
}

fn script(name: &str) {
    let path = format!("{}/src/tests/timelines/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    goldenscript::run(&mut Script::new(), path).expect("a script");
}

#[test]
fn first_connection() {
    script("first_connection");
}

#[test]
fn later_connections() {
    script("later_connections");
}

#[test]
fn cut_off_members() {
    script("cut_off_members");
}

#[test]
fn two_deaf_members_of_five() {
    script("two_deaf_members_of_five");
}

#[test]
fn refusals() {
    script("refusals");
}

#[test]
fn lease_reads() {
    script("lease_reads");
}

#[test]
fn hedges() {
    script("hedges");
}

#[test]
fn slow_members() {
    script("slow_members");
}
