//! A client's settings from the environment variables that the commands read.

use std::{env, os::unix::ffi::OsStrExt, path, path::PathBuf};

use quorate_common::text_file;
use quorate_types::{Error, Secret, input::unquote};

use crate::{ClientBuilder, Credentials, TlsFiles};

/// The members that `quorate cluster start` runs.
const LOCAL_CLUSTER: &str = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403";

impl ClientBuilder {
    /// Starts with the settings in the environment, which mean what they mean to the commands. An empty variable counts
    /// as not set.
    ///
    /// | variable | meaning |
    /// |---|---|
    /// | `QUORATE_ENDPOINTS` | the endpoints; by default, those of `quorate cluster start` |
    /// | `QUORATE_CLUSTER_ID` | see [`ClientBuilder::cluster_id`] |
    /// | `QUORATE_CLIENT_TLS_CA`, `QUORATE_CLIENT_TLS_CERT`, `QUORATE_CLIENT_TLS_KEY` | see [`ClientBuilder::tls`] |
    /// | `QUORATE_USER` | the user, whose password is in the file `QUORATE_PASSWORD_FILE`, or else in `QUORATE_PASSWORD` |
    /// | `QUORATE_TOKEN_FILE`, or else `QUORATE_TOKEN` | without a user, a token from `quorate auth login` |
    ///
    /// A file is read again when the cluster refuses its secret.
    ///
    /// ```no_run
    /// # use quorate_client as quorate;
    /// let client = quorate::ClientBuilder::from_env()?.build()?;
    /// # Ok::<(), quorate::Error>(())
    /// ```
    ///
    /// # Errors
    /// `Invalid`, with the name of the variable, if a value or a file cannot be used.
    pub fn from_env() -> Result<ClientBuilder, Error> {
        let endpoints = text("QUORATE_ENDPOINTS")?.unwrap_or_else(|| LOCAL_CLUSTER.to_owned());
        let [ca, cert, key] = ["QUORATE_CLIENT_TLS_CA", "QUORATE_CLIENT_TLS_CERT", "QUORATE_CLIENT_TLS_KEY"]
            .map(|name| file(name).unwrap_or_default());

        let cluster_id = text("QUORATE_CLUSTER_ID")?.unwrap_or_default();
        let cluster_id = Some(unquote(&cluster_id)).filter(|id| !id.is_empty()).map(str::parse).transpose();
        let cluster_id =
            cluster_id.map_err(|_| invalid("QUORATE_CLUSTER_ID", "it must be a decimal number"))?;

        let builder = ClientBuilder::new([endpoints]).cluster_id(cluster_id);
        Ok(builder.tls(TlsFiles { ca, cert, key }.if_any()).credentials(credentials()?))
    }
}

fn credentials() -> Result<Option<Credentials>, Error> {
    let Some(user) = text("QUORATE_USER")? else {
        let token = SecretVariable::Token.credentials(Credentials::token)?;
        if token.is_none() && file("QUORATE_PASSWORD_FILE").is_some() {
            return Err(invalid("QUORATE_PASSWORD_FILE", "it needs QUORATE_USER"));
        }
        return Ok(token);
    };

    let separate = SecretVariable::Password.credentials(|password| Credentials::password(&user, password))?;
    let inline = user.split_once(':').map(|(user, password)| Credentials::password(user, password));
    let missing = || invalid("QUORATE_USER", "it needs QUORATE_PASSWORD_FILE or QUORATE_PASSWORD");
    separate.or(inline).map(Some).ok_or_else(missing)
}

#[derive(Clone, Copy)]
enum SecretVariable {
    Password,
    Token,
}

impl SecretVariable {
    /// Returns the credentials that `wrap` makes of the secret in the file, or else in the variable.
    fn credentials(self, wrap: impl Fn(Secret) -> Credentials) -> Result<Option<Credentials>, Error> {
        let (variable, file_variable) = match self {
            SecretVariable::Password => ("QUORATE_PASSWORD", "QUORATE_PASSWORD_FILE"),
            SecretVariable::Token => ("QUORATE_TOKEN", "QUORATE_TOKEN_FILE"),
        };
        let Some(path) = file(file_variable) else {
            let secret = text(variable)?.map(|text| self.parse(&text).map_err(|why| invalid(variable, &why)));
            return Ok(secret.transpose()?.map(wrap));
        };

        // The program may change its working directory.
        let path = path::absolute(&path).unwrap_or(path);
        let read = move || {
            let secret = text_file::read(&path).and_then(|text| self.parse(&text));
            secret.map_err(|why| invalid(&format!("{file_variable} {}", path.display()), &why))
        };
        Ok(Some(wrap(read()?).reload_with(move |_| read())))
    }

    /// Spaces may be part of a password, but not of a token.
    fn parse(self, text: &str) -> Result<Secret, String> {
        match self {
            SecretVariable::Password => text_file::single_line(text),
            SecretVariable::Token => text_file::single_line(text.trim()),
        }
    }
}

fn file(variable: &str) -> Option<PathBuf> {
    env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from)
}

fn text(variable: &str) -> Result<Option<String>, Error> {
    let value = env::var_os(variable).filter(|value| !value.is_empty());
    value.map(|value| text_file::decode(value.as_bytes()).map_err(|why| invalid(variable, &why))).transpose()
}

fn invalid(variable: &str, why: &str) -> Error {
    Error::Invalid(format!("{variable}: {why}"))
}
