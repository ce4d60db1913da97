//! The variables through which a program learns how to reach a cluster.

use std::{path, process::Command};

use quorate_client::TlsFiles;

/// The variables that give clients their CA, certificate and key.
pub const TLS_VARIABLES: [&str; 3] =
    ["QUORATE_CLIENT_TLS_CA", "QUORATE_CLIENT_TLS_CERT", "QUORATE_CLIENT_TLS_KEY"];

/// The variable that names the only cluster that a client may use.
pub const CLUSTER_ID_VARIABLE: &str = "QUORATE_CLUSTER_ID";

/// Returns the names and values of the variables that a client needs.
pub fn client_variables(endpoints: &[String], tls: Option<TlsFiles>) -> Vec<(&'static str, String)> {
    let files = tls.into_iter().flat_map(|TlsFiles { ca, cert, key }| [ca, cert, key]);
    // The client may change its directory. An empty path, which means no file, is left out.
    let variable = |(name, file)| Some((name, path::absolute(file).ok()?.display().to_string()));
    let tls = TLS_VARIABLES.into_iter().zip(files).filter_map(variable);
    [("QUORATE_ENDPOINTS", endpoints.join(","))].into_iter().chain(tls).collect()
}

/// Gives a command the [`client_variables`], in place of those that it would inherit.
pub fn connect_client(command: &mut Command, endpoints: &[String], tls: Option<TlsFiles>) {
    for name in TLS_VARIABLES {
        command.env_remove(name);
    }
    command.envs(client_variables(endpoints, tls));
}
