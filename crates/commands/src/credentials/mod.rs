//! Finds the password or the token of a command, without its having to appear in a process list.

mod prompt;

use std::{convert::identity, env, ffi::OsStr, io, os::unix::ffi::OsStrExt, path::Path, process::Command};

use quorate_client::Credentials;
use quorate_types::{Error, Secret};

use crate::text_file::{self, single_line};

/// The longest password or token on standard input. A longer line was sent by mistake.
const LINE_BYTES_MAX: usize = 4096;

/// The ways to give one secret: a file, named by an option, or a variable.
#[derive(Clone, Copy)]
pub(crate) struct SecretSource {
    option: &'static str,
    variable: &'static str,
}

pub(crate) const PASSWORD: SecretSource =
    SecretSource { option: "--password-file", variable: "QUORATE_PASSWORD" };
pub(crate) const TOKEN: SecretSource = SecretSource { option: "--token-file", variable: "QUORATE_TOKEN" };
pub(crate) const NEW_PASSWORD: SecretSource =
    SecretSource { option: "--new-password-file", variable: "QUORATE_NEW_PASSWORD" };
pub(crate) const ETCD_PASSWORD: SecretSource =
    SecretSource { option: "--etcd-password-file", variable: "QUORATE_ETCD_PASSWORD" };

/// The variables that hold secrets.
pub const SECRET_VARIABLES: [&str; 4] =
    [PASSWORD.variable, TOKEN.variable, NEW_PASSWORD.variable, ETCD_PASSWORD.variable];

/// The variable for `--user`.
pub(crate) const USER_VARIABLE: &str = "QUORATE_USER";

impl SecretSource {
    /// Reads the secret from `file`, or else from the variable. The file `-` is a line of standard input.
    pub fn read(&self, file: Option<&Path>) -> Result<Option<Secret>, Error> {
        let (origin, text) = match (file, env::var_os(self.variable)) {
            (Some(file), _) => (format!("{} {}", self.option, file.display()), read_file(file)),
            (None, Some(value)) if !value.is_empty() => {
                (self.variable.into(), text_file::decode(value.as_bytes()))
            }
            (None, _) => return Ok(None),
        };
        let secret = text.and_then(|text| single_line(&text));
        secret.map(Some).map_err(|why| Error::Invalid(format!("{origin}: {why}")))
    }

    /// Returns the credentials of `user`, which is `NAME`, or `NAME:PASSWORD` as in etcdctl. Asks on the
    /// terminal if there is no other password.
    pub fn credentials(&self, user: &str, file: Option<&Path>) -> Result<Credentials, Error> {
        Ok(match (self.read(file)?, user.split_once(':')) {
            (Some(password), _) => self.following(file, Credentials::password(user, password), identity),
            (None, Some((user, password))) => Credentials::password(user, password),
            (None, None) => Credentials::password(user, self.ask(&format!("Password of {user}: "))?),
        })
    }

    /// Returns the token in `file`, or else in the variable.
    pub fn token(&self, file: Option<&Path>) -> Result<Option<Credentials>, Error> {
        Ok(self.read(file)?.map(|token| self.following(file, Credentials::token(trim(token)), trim)))
    }

    /// Makes a client read `file` again when its secret is refused. Standard input and pipes can be read only once.
    pub fn following(
        self,
        file: Option<&Path>,
        credentials: Credentials,
        tidy: fn(Secret) -> Secret,
    ) -> Credentials {
        let Some(file) = file.filter(|file| *file != "-" && file.is_file()).map(Path::to_owned) else {
            return credentials;
        };
        credentials
            .reload_with(move |refused| Ok(self.read(Some(&file))?.map_or_else(|| refused.clone(), tidy)))
    }

    /// Returns the password that `user` is to get. On the terminal it must be typed twice.
    pub fn new_password(&self, user: &str, file: Option<&Path>) -> Result<Secret, Error> {
        if let Some(password) = self.read(file)? {
            return Ok(password);
        }
        let password = self.ask(&format!("New password of {user}: "))?;
        if self.ask("The same again: ")? != password {
            return Err(Error::Invalid("the two passwords differ: nothing was changed".into()));
        }
        Ok(password)
    }

    fn ask(&self, question: &str) -> Result<Secret, Error> {
        let SecretSource { option, variable } = self;
        let typed = prompt::ask(question).map_err(|_| {
            Error::Invalid(format!(
                "a password is needed, and there is no terminal to ask on: use {option} FILE, {option} - for \
                 standard input, or {variable}"
            ))
        })?;
        let password = text_file::decode(&typed).and_then(|text| single_line(&text));
        password.map_err(|why| Error::Invalid(format!("the password: {why}")))
    }
}

/// Removes the spaces around a token.
pub(crate) fn trim(token: Secret) -> Secret {
    token.expose().trim().into()
}

/// Keeps the secrets in this process's environment from a child.
pub(crate) fn withhold(command: &mut Command) -> &mut Command {
    for (variable, _) in env::vars_os().filter(|(variable, _)| is_secret(variable)) {
        command.env_remove(variable);
    }
    command
}

/// Whether a variable of this process holds a secret.
pub(crate) fn is_secret(variable: &OsStr) -> bool {
    let has_password = || env::var_os(variable).is_some_and(|user| user.as_bytes().contains(&b':'));
    SECRET_VARIABLES.iter().any(|secret| variable == *secret) || variable == USER_VARIABLE && has_password()
}

fn read_file(file: &Path) -> Result<String, String> {
    if file != Path::new("-") {
        return text_file::read(file);
    }
    text_file::decode(&line_of_stdin().map_err(|error| error.to_string())?)
}

/// Reads a byte at a time, so that the rest of the input is left for this command or its child.
fn line_of_stdin() -> io::Result<Vec<u8>> {
    let (mut line, mut byte) = (Vec::new(), [0]);
    while rustix::io::retry_on_intr(|| rustix::io::read(io::stdin(), &mut byte))? == 1 && byte != *b"\n" {
        if line.len() == LINE_BYTES_MAX {
            return Err(io::Error::other(format!("its first line is longer than {LINE_BYTES_MAX} bytes")));
        }
        line.extend(byte);
    }
    Ok(line)
}
