//! The options that the client commands share.

use std::{
    os::unix::ffi::OsStrExt,
    path::{self, Path, PathBuf},
    sync::OnceLock,
    time::Duration,
};

use clap::{Args, ValueEnum};
use futures::future::join_all;
use quorate_client::{ClientBuilder, Credentials, TlsFiles};
use quorate_common::env::{CONNECT_TIMEOUT, Tcp, check_srv_name, resolve_within, srv_name};
use quorate_types::{
    CallOptions, ClusterId, Consistency, Error, Level, Revision, Route, Secret,
    input::{Address, unquote},
};

use super::parsers::{level, positive_duration};
use crate::{
    credentials::{PASSWORD, TOKEN, USER_VARIABLE},
    launcher::CLUSTER_ID_VARIABLE,
    note,
    output::shell_word,
};

/// Options of the client commands. Each has one line of help. `src/cli/client_options` in the
/// root package defines which command accepts which option.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Client options")]
pub struct GlobalArgs {
    /// Members [env: QUORATE_ENDPOINTS] [default: 127.0.0.1:7401,…2,…3]
    #[arg(long, global = true, env = "QUORATE_ENDPOINTS", value_delimiter = ',', value_name = "HOST:PORT")]
    #[arg(default_value = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403")]
    #[arg(hide_default_value = true, hide_env = true)]
    pub endpoints: Vec<String>,
    /// Use only this cluster [env: QUORATE_CLUSTER_ID]
    #[arg(long, global = true, env = CLUSTER_ID_VARIABLE, hide_env = true, value_name = "ID")]
    #[arg(value_parser = cluster_id)]
    cluster_id: Option<GivenCluster>,
    /// True if the command connects to the endpoints.
    #[arg(skip)]
    pub uses_endpoints: bool,
    /// True if `--endpoints` was given on the command line.
    #[arg(skip)]
    pub endpoints_explicit: bool,
    /// True if `endpoints` is the default, in which case some of the members may not exist.
    #[arg(skip)]
    pub endpoints_defaulted: bool,
    /// Level such as lease or eventual [default: linearizable]
    #[arg(long, global = true, default_value = "linearizable", value_name = "LEVEL")]
    #[arg(value_parser = level())]
    #[arg(hide_possible_values = true, hide_default_value = true)]
    pub consistency: Level,
    /// With bounded: maximum age of the data [default: 500ms]
    #[arg(long, global = true, value_parser = positive_duration, value_name = "AGE")]
    pub max_age: Option<Duration>,
    /// With session: minimum revision the read must reflect
    #[arg(long, global = true, value_name = "REVISION")]
    pub min_revision: Option<Revision>,
    /// Read from: any, nearest, leader, follower, or an id
    #[arg(long, global = true, default_value = "any", value_name = "ROUTE")]
    pub route: Route,
    /// Time limit for each request, retries included
    #[arg(long, global = true, value_parser = positive_duration, value_name = "TIME", default_value = "5s")]
    pub timeout: Duration,
    /// Output format: simple, json or table
    #[arg(short, long, global = true, value_enum, default_value = "simple", value_name = "FORM")]
    #[arg(hide_possible_values = true)]
    pub output: OutputForm,
    /// Print how the read was served; JSON always includes it
    #[arg(long, global = true)]
    pub evidence: bool,
    /// Request id in the members' logs [default: random]
    #[arg(long, global = true, value_name = "ID")]
    pub request_id: Option<String>,
    /// Use TLS, and trust this CA [env: QUORATE_CLIENT_TLS_CA]
    #[arg(long, global = true, env = "QUORATE_CLIENT_TLS_CA", hide_env = true, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// Certificate of this client [env: QUORATE_CLIENT_TLS_CERT]
    #[arg(long, global = true, env = "QUORATE_CLIENT_TLS_CERT", hide_env = true, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// Private key of --tls-cert [env: QUORATE_CLIENT_TLS_KEY]
    #[arg(long, global = true, env = "QUORATE_CLIENT_TLS_KEY", hide_env = true, value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
    /// Log in as this user [env: QUORATE_USER]
    #[arg(long, global = true, env = USER_VARIABLE, hide_env = true, value_name = "NAME")]
    user: Option<Secret>,
    /// Password of --user; - is stdin [env: QUORATE_PASSWORD_FILE]
    #[arg(long, global = true, env = "QUORATE_PASSWORD_FILE", hide_env = true, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// Token from `auth login` [env: QUORATE_TOKEN_FILE]
    #[arg(long, global = true, env = "QUORATE_TOKEN_FILE", hide_env = true, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// Set once they have been read, because a prompt or standard input gives them only once.
    #[arg(skip)]
    credentials: OnceLock<Option<Credentials>>,
}

/// The value of `--cluster-id`. An empty variable gives none.
#[derive(Clone, Copy, Debug)]
struct GivenCluster(Option<ClusterId>);

fn cluster_id(text: &str) -> Result<GivenCluster, &'static str> {
    match unquote(text) {
        "" => Ok(GivenCluster(None)),
        id => match id.parse() {
            Ok(id @ 1..) => Ok(GivenCluster(Some(id))),
            _ => Err("expected the decimal `cluster_id` from the header of JSON output"),
        },
    }
}

/// Default for `--max-age`.
const MAX_AGE_DEFAULT: Duration = Duration::from_millis(500);

impl GlobalArgs {
    /// Returns the only cluster that the command may use, if it was given one.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id?.0
    }

    /// Fails if an endpoint leads to another cluster than the given one. This is for a command that opens connections
    /// without [`GlobalArgs::client`].
    ///
    /// # Errors
    /// `WrongCluster`, or those of [`GlobalArgs::client`].
    pub async fn check_cluster(&self) -> Result<(), Error> {
        if self.cluster_id().is_none() {
            return Ok(());
        }

        let client = self.client()?.build()?;
        let statuses = self.endpoints.iter().map(|endpoint| client.status(endpoint, CallOptions::default()));
        let mut errors = join_all(statuses).await.into_iter().filter_map(Result::err);
        errors.find(|error| matches!(error, Error::WrongCluster(_))).map_or(Ok(()), Err)
    }

    /// Returns the level and route of a read.
    ///
    /// # Errors
    /// Fails if an option contradicts the level, such as `--max-age` without `bounded`.
    pub fn consistency(&self) -> Result<Consistency, String> {
        if self.max_age.is_some() && !matches!(self.consistency, Level::Bounded { .. }) {
            return Err("--max-age needs --consistency bounded".into());
        }
        if self.min_revision.is_some() && !matches!(self.consistency, Level::Session { .. }) {
            return Err("--min-revision needs --consistency session".into());
        }
        if self.consistency == Level::LeaderLocal && self.route == Route::Follower {
            return Err("--consistency leader-local contradicts --route follower".into());
        }
        let level = match self.consistency {
            Level::Bounded { .. } => Level::Bounded { max_age: self.max_age.unwrap_or(MAX_AGE_DEFAULT) },
            Level::Session { .. } => Level::Session { min_revision: self.min_revision.unwrap_or(0) },
            level => level,
        };
        Ok(Consistency { level, route: self.route })
    }

    /// Returns the endpoints as `host:port` or `srv:NAME`, however they were written.
    ///
    /// # Errors
    /// Fails if there is none, one is not an address, or its scheme contradicts the TLS options.
    pub fn plain_endpoints(&self) -> Result<Vec<String>, String> {
        let plain = |text: &str| {
            if let Some(name) = srv_name(text) {
                return check_srv_name(name).map(|()| text.to_owned());
            }
            let address = Address::parse(text)?;
            address.check_scheme(self.tls().is_some(), "--tls-ca").map(|()| address.to_string())
        };
        // clap has split the list at its commas, so quotes around it are now on different entries.
        let endpoints =
            Address::split_list(&self.endpoints.join(",")).map(plain).collect::<Result<Vec<_>, _>>();
        let source = if self.endpoints_explicit { "--endpoints" } else { "QUORATE_ENDPOINTS" };
        match endpoints.map_err(|why| format!("{source}: {why}"))? {
            none if none.is_empty() => Err(format!("{source} is empty: list members as host:port")),
            endpoints => Ok(endpoints),
        }
    }

    /// Returns the endpoints with the targets of each `srv:NAME` in its place, for a command that opens connections without
    /// a client. A name whose lookup fails is left out, with a note.
    ///
    /// # Errors
    /// Returns the error of a lookup if no endpoint is left.
    pub async fn look_up_endpoints(&self) -> Result<Vec<String>, Error> {
        let look_up = async |endpoint: &String| {
            if srv_name(endpoint).is_none() {
                return Ok(vec![endpoint.clone()]);
            }
            let targets = resolve_within(self.timeout, &Tcp, endpoint.clone()).await;
            targets.map_err(|why| Error::Connection {
                endpoint: endpoint.clone(),
                why: why.to_string(),
                maybe_committed: false,
            })
        };

        let outcomes = join_all(self.endpoints.iter().map(look_up)).await;
        let found: Vec<_> = outcomes.iter().flatten().flatten().cloned().collect();
        for error in outcomes.into_iter().filter_map(Result::err) {
            if found.is_empty() {
                return Err(error);
            }
            note(error);
        }
        Ok(found)
    }

    /// Returns a client with the endpoints, the cluster's id, the timeout, the TLS files and the credentials.
    ///
    /// # Errors
    /// The same as for [`GlobalArgs::credentials`].
    pub fn client(&self) -> Result<ClientBuilder, Error> {
        let client =
            ClientBuilder::new(self.endpoints.clone()).cluster_id(self.cluster_id()).timeout(self.timeout);
        // A long timeout is how users allow for a slow network.
        let client = client.connect_timeout((self.timeout / 10).clamp(CONNECT_TIMEOUT, CONNECT_TIMEOUT * 5));
        Ok(client.tls(self.tls()).credentials(self.credentials()?))
    }

    /// Returns the password of `--user`, or else a token, or else `None`. May ask on the terminal.
    ///
    /// # Errors
    /// Fails if a file cannot be used, or if either the user or the password is missing.
    pub fn credentials(&self) -> Result<Option<Credentials>, Error> {
        if let Some(credentials) = self.credentials.get() {
            return Ok(credentials.clone());
        }
        let read = self.read_credentials()?;
        Ok(self.credentials.get_or_init(|| read).clone())
    }

    /// Ignores the credentials, for a command that turns out not to call the cluster.
    pub fn without_credentials(self) -> GlobalArgs {
        GlobalArgs { credentials: OnceLock::from(None), ..self }
    }

    fn read_credentials(&self) -> Result<Option<Credentials>, Error> {
        if let Some(user) = self.user.as_ref().map(Secret::expose).filter(|user| !user.is_empty()) {
            return PASSWORD.credentials(user, self.password_file.as_deref()).map(Some);
        }
        match TOKEN.token(self.token_file.as_deref())? {
            None if self.password_file.is_some() => {
                Err(Error::Invalid("--password-file needs --user".into()))
            }
            token => Ok(token),
        }
    }

    /// Returns the options with which another command reaches the same cluster as the same user, quoted for a shell. They
    /// contain no secret.
    pub fn access_options(&self) -> Vec<String> {
        let option = |name: &str, value: &[u8]| format!("--{name} {}", shell_word(value));
        let mut options = Vec::new();
        if !self.endpoints_defaulted {
            options.push(option("endpoints", self.endpoints.join(",").as_bytes()));
        }
        options.extend(self.cluster_id().map(|id| format!("--cluster-id {id}")));

        // The password can follow the name, after a colon.
        let user = self.user.as_ref().and_then(|user| user.expose().split(':').next());
        options.extend(user.filter(|name| !name.is_empty()).map(|name| option("user", name.as_bytes())));

        let files = [
            ("tls-ca", &self.tls_ca),
            ("tls-cert", &self.tls_cert),
            ("tls-key", &self.tls_key),
            ("password-file", &self.password_file),
            ("token-file", &self.token_file),
        ];
        for (name, file) in files {
            // The other command has its own standard input, and may run in another directory.
            let file = file.as_deref().filter(|file| *file != Path::new("-"));
            if let Some(Ok(file)) = file.map(path::absolute) {
                options.push(option(name, file.as_os_str().as_bytes()));
            }
        }
        options
    }

    /// Returns the TLS files, or `None` for a plaintext connection.
    pub fn tls(&self) -> Option<TlsFiles> {
        let [ca, cert, key] =
            [&self.tls_ca, &self.tls_cert, &self.tls_key].map(|path| path.clone().unwrap_or_default());
        TlsFiles { ca, cert, key }.if_any()
    }
}

/// Output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum OutputForm {
    /// Raw values, for people and pipes.
    #[default]
    Simple,
    /// JSON, one object or array per command; `scan` prints one object per line.
    Json,
    /// A table, for people.
    Table,
}
