//! Gets the token that each attempt carries, and replaces it when it is old or refused.
//!
//! A login runs in a task of its own, which all waiting calls share. Hashing a password is slow on purpose, so
//! a login that ended with its caller's deadline might never complete.

use std::time::Duration;

use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use quorate_common::pb::convert::answer;
use quorate_types::{CallOptions, Error, Refusal, Route, Secret};
use tokio::time::{Instant, timeout, timeout_at};

use super::{retry, retry::Kind};
use crate::{
    Client,
    connection::{
        pipeline::Transport,
        services,
        token::{Token, attach},
    },
    credentials::Credentials,
    pb::v1,
};

/// How often one call or watch replaces a refused token before it reports the refusal.
pub(crate) const LOGINS_MAX: u32 = 3;

/// The pause after a renewal has failed, and after a password has been refused repeatedly. It keeps a busy
/// client with an outdated password from flooding the members with logins.
const LOGIN_PAUSE: Duration = Duration::from_secs(1);

/// The least time that a login gets, however short the client's timeout is.
const LOGIN_TIME_MIN: Duration = Duration::from_secs(2);

/// Where a client's tokens come from.
pub(crate) enum Tokens {
    /// The client has no credentials, or only a certificate.
    None,
    Fixed(Token),
    Renewed(Box<Mutex<Account>>),
}

/// A password or a token that can be reloaded, and the state of the logins with it.
pub(crate) struct Account {
    credentials: Credentials,
    current: Option<Current>,
    logins: u64,
    pending: Option<Login>,
    /// The last login's refusal, if it was refused.
    refused: Option<Error>,
    /// The endpoint that refused the last token. The next login starts there, because that member is up to date. A member
    /// that is cut off or removed may sign every token with a key that the others have replaced.
    refused_by: Option<String>,
    /// Until this time, the client does not log in, and calls get the error in `refused`.
    paused_until: Option<Instant>,
}

type Login = Shared<BoxFuture<'static, Result<Token, Error>>>;

/// A new token with its life if that is known, or `None` if the cluster needs no token.
type Issued = Option<(Secret, Option<Life>)>;

struct Current {
    token: Token,
    /// When the token is renewed, and when it expires. `None` if it lasts until it is refused.
    life: Option<Life>,
}

#[derive(Clone, Copy)]
struct Life {
    renewal: Instant,
    end: Instant,
}

impl Tokens {
    /// Chooses the source of tokens that suits `credentials`.
    ///
    /// # Errors
    /// `Invalid` for an empty user name, or a token that cannot be sent.
    pub fn new(credentials: Option<Credentials>) -> Result<Tokens, Error> {
        let Some(credentials) = credentials else { return Ok(Tokens::None) };
        let current = match credentials.user.as_deref() {
            Some("") => return Err(Refusal::EmptyUserName.into()),
            Some(_) => None,
            None if credentials.reload.is_none() => {
                return Token::new(0, &credentials.secret).map(Tokens::Fixed);
            }
            None => Some(Current { token: Token::new(0, &credentials.secret)?, life: None }),
        };

        let account = Account {
            credentials,
            current,
            logins: 0,
            pending: None,
            refused: None,
            refused_by: None,
            paused_until: None,
        };
        Ok(Tokens::Renewed(Box::new(Mutex::new(account))))
    }

    /// Whether a new login may get past `error`.
    pub fn can_overcome(&self, error: &Error) -> bool {
        matches!(self, Tokens::Renewed(_)) && error.refusal().is_some_and(Refusal::needs_login)
    }

    /// Forgets `token` if `error` from `endpoint` says that it is invalid, unless it has been replaced already.
    /// Returns whether a new attempt may succeed.
    pub fn discard_after(&self, error: &Error, endpoint: &str, token: Option<&Token>) -> bool {
        let (Tokens::Renewed(account), Some(token)) = (self, token) else { return false };
        if !self.can_overcome(error) {
            return false;
        }

        let mut account = account.lock();
        account.refused_by = Some(endpoint.to_owned());
        account.current.take_if(|current| current.token.generation == token.generation);
        true
    }

    /// Uses `password` from now on, if `user` is the client's own.
    pub fn learn_password(&self, user: &str, password: &Secret) {
        let Tokens::Renewed(account) = self else { return };
        let mut account = account.lock();
        if account.credentials.user.as_deref() == Some(user) {
            account.credentials.secret = password.clone();
            account.current = None;
            account.paused_until = None;
        }
    }

    /// Returns the password of `user`, if that is the client's own user.
    pub fn password_of(&self, user: &str) -> Option<Secret> {
        let Tokens::Renewed(account) = self else { return None };
        let credentials = &account.lock().credentials;
        (credentials.user.as_deref() == Some(user)).then(|| credentials.secret.clone())
    }
}

impl Account {
    fn record(&mut self, login: Result<Issued, Error>) -> Result<Token, Error> {
        self.pending = None;
        self.logins += 1;

        let current = login.and_then(|login| match login {
            Some((token, life)) => Ok(Current { token: Token::new(self.logins, &token)?, life }),
            None => Ok(Current { token: Token::placeholder(self.logins), life: None }),
        });
        let current = current.inspect_err(|error| self.record_failure(error))?;

        self.refused = None;
        Ok(self.current.insert(current).token.clone())
    }

    fn record_failure(&mut self, error: &Error) {
        let later = Instant::now() + LOGIN_PAUSE;
        if let Some(life) = self.current.as_mut().and_then(|current| current.life.as_mut()) {
            life.renewal = later;
        }

        // Only a repeated refusal pauses the logins.
        if error.refusal().is_some() {
            if self.refused.is_some() {
                self.paused_until = Some(later);
            }
            self.refused = Some(error.clone());
        }
    }
}

impl Client {
    /// Returns the client's token, for another client or another gRPC library. Logs in if necessary. Returns
    /// `None` if the client has no credentials, or has a password while authentication is off.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{ClientBuilder, Credentials};
    ///
    /// let credentials = client.token().await?.map(Credentials::token);
    /// let without_password = ClientBuilder::new(client.endpoints()).credentials(credentials).build()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Refusal::LoginFailed`]; `Overloaded` after too many attempts; the errors of a read.
    pub fn token(&self) -> BoxFuture<'_, Result<Option<Secret>, Error>> {
        self.in_task(|client| async move {
            let token = client.token_by(Instant::now() + client.login_time()).await?;
            Ok(token.as_ref().and_then(Token::secret))
        })
    }

    /// The token for the next attempt. Waits for a login only if there is no unexpired token.
    pub(crate) async fn token_by(&self, deadline: Instant) -> Result<Option<Token>, Error> {
        let login = match &self.inner.tokens {
            Tokens::None => return Ok(None),
            Tokens::Fixed(token) => return Ok(Some(token.clone())),
            Tokens::Renewed(account) => {
                let mut account = account.lock();
                if let Some(token) = self.unexpired_token(&mut account) {
                    return Ok(Some(token));
                }
                self.login(&mut account)?
            }
        };

        let token = timeout_at(deadline, login).await.map_err(|_| self.timed_out("a login"))??;
        Ok(Some(token))
    }

    /// Like [`Client::token_by`], but continues without a token if the cluster cannot serve a login. A member without
    /// a quorum can then still report its status, at least while authentication is off.
    pub(crate) async fn token_if_available(&self, deadline: Instant) -> Result<Option<Token>, Error> {
        match self.token_by(deadline).await {
            Err(error) if error.refusal().is_none() => Ok(Some(Token::placeholder(0))),
            token => token,
        }
    }

    /// The current token, unless it has expired. Starts its renewal when that is due.
    fn unexpired_token(&self, account: &mut Account) -> Option<Token> {
        let Current { token, life } = account.current.as_ref()?;
        let token = token.clone();
        let Some(life) = *life else { return Some(token) };

        let now = Instant::now();
        if now >= life.renewal {
            // The login continues in the background. This call still uses the current token.
            drop(self.login(account));
        }
        (now < life.end).then_some(token)
    }

    /// Returns the login in progress, or starts one.
    fn login(&self, account: &mut Account) -> Result<Login, Error> {
        let is_paused = account.paused_until.is_some_and(|until| Instant::now() < until);
        if let Some(refusal) = account.refused.as_ref().filter(|_| is_paused) {
            return Err(refusal.clone());
        }

        // A login whose runtime has shut down could not remove itself, so a finished one is ignored.
        if let Some(pending) = account.pending.as_ref().filter(|pending| pending.peek().is_none()) {
            return Ok(pending.clone());
        }

        let task = tokio::spawn(self.clone().run_login());
        let login = task.map(|ended| ended.unwrap_or_else(|_| Err(Error::deadline("a login"))));
        Ok(account.pending.insert(login.boxed().shared()).clone())
    }

    /// Logs in and records the outcome. The future is boxed because it is recursive: a login is a call, and calls
    /// start logins.
    fn run_login(self) -> BoxFuture<'static, Result<Token, Error>> {
        Box::pin(async move {
            let Tokens::Renewed(account) = &self.inner.tokens else {
                return Err(Refusal::NoCredentials.into());
            };
            let login = self.obtain_token(account).await;
            account.lock().record(login)
        })
    }

    /// Logs in, and reloads the secret if it is refused.
    async fn obtain_token(&self, account: &Mutex<Account>) -> Result<Issued, Error> {
        let credentials = account.lock().credentials.clone();
        let reload =
            || timeout(self.login_time(), credentials.reloaded()).map(|secret| secret.ok().flatten());

        let Some(user) = &credentials.user else {
            // Another member may still accept the same token.
            let token = reload().await.unwrap_or_else(|| credentials.secret.clone());
            account.lock().credentials.secret = token.clone();
            return Ok(Some((token, None)));
        };

        let last = account.lock().current.as_ref().map(|current| current.token.clone());
        let first = account.lock().refused_by.take();
        let refusal = match self.request_token(user, &credentials.secret, last, first.clone()).await {
            Err(error) if error.refusal() == Some(Refusal::LoginFailed) => error,
            issued => return issued,
        };

        // The password may have changed. Keep the reloaded one only after it has worked.
        let password = reload().await.ok_or(refusal)?;
        let issued = self.request_token(user, &password, None, first).await?;
        account.lock().credentials.secret = password;
        Ok(issued)
    }

    /// Sends `Auth.Login`. With the `last` token, a stranger's failed logins from the same address do not count
    /// against this client.
    async fn request_token(
        &self,
        user: &str,
        password: &Secret,
        last: Option<Token>,
        first_endpoint: Option<String>,
    ) -> Result<Issued, Error> {
        let request = v1::LoginRequest { user: user.into(), password: password.expose().into() };
        let sent = Instant::now();
        let options = CallOptions { timeout: Some(self.login_time()), ..CallOptions::default() };
        let plan = self.plan(Kind::Read, Route::Any, options)?.for_login(first_endpoint);

        let send = |to: Transport, mut request| {
            attach(last.as_ref(), &mut request);
            async move { services::auth(to.channel).login(request).await }
        };
        let answered = match self.call(&plan, || request.clone(), send).await {
            Ok(answered) => answered,
            Err(error) if error.refusal() == Some(Refusal::AuthDisabled) => return Ok(None),
            Err(error) => return Err(error),
        };

        let v1::LoginResponse { header, token, ttl_ms } = answered.message;
        self.learn_term(&answered.endpoint, &answer::header(header)?)?;

        // Count the token's life from before the request, because the answer may have been delayed.
        let ttl = Duration::from_millis(ttl_ms).min(retry::TIMEOUT_MAX);
        Ok(Some((token.into(), Some(Life { renewal: sent + ttl / 2, end: sent + ttl }))))
    }

    fn login_time(&self) -> Duration {
        self.inner.settings.timeout.clamp(LOGIN_TIME_MIN, retry::TIMEOUT_MAX)
    }
}
