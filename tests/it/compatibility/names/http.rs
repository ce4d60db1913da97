//! Asks running members for their HTTP routes and metrics.

use std::{fs, io, path::Path};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::Names;
use crate::support::{cluster::Cluster, http};

/// Returns the strings in a release's source that could be paths.
pub fn paths_in(source: &Path) -> Names {
    let dirs = ["crates/api/src", "src/api"].map(|dir| source.join(dir));
    let api = dirs.iter().find(|dir| dir.exists()).expect("the source of the APIs");
    let read = |file: &str| fs::read_to_string(api.join(file)).unwrap_or_default();
    let code = ["pages.rs", "probes/pages.rs", "etcd/gateway/health.rs", "etcd/gateway/routes.rs"]
        .map(read)
        .concat();
    let is_path = |text: &&str| text.chars().all(|c| c.is_ascii_lowercase() || "/-".contains(c));
    let path = |text: &str| if text.starts_with('/') { text.to_owned() } else { format!("/v3/{text}") };
    code.split('"').filter(is_path).map(path).filter(|path| !path.ends_with('/')).collect()
}

/// Returns the `paths` that a member serves.
pub async fn routes(cluster: &Cluster, paths: Names) -> Names {
    let mut names = Names::new();
    for path in paths {
        if status_of(cluster.client_addr(1), &path).await.unwrap() != "404" {
            names.insert(format!("route {path}"));
        }
    }
    names
}

/// Requests a path. The body is not JSON, so that a route of the gateway refuses the request and does nothing.
async fn status_of(addr: &str, path: &str) -> io::Result<String> {
    let (method, body) = if path.starts_with("/v3/") { ("POST", "?") } else { ("GET", "") };
    let mut connection = TcpStream::connect(addr).await?;
    let head = format!("{method} {path} HTTP/1.1\r\nhost: member\r\ncontent-length: {}", body.len());
    connection.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await?;
    let mut answer = [0; "HTTP/1.1 200".len()];
    connection.read_exact(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer["HTTP/1.1 ".len()..]).into_owned())
}

/// Returns the metrics of all members: the type of each family, and the label names of each series.
pub async fn metrics(cluster: &Cluster) -> Names {
    let mut names = Names::new();
    for endpoint in cluster.endpoints() {
        // The first release has no such page.
        let (_, page) = http::request(&endpoint, "GET", "/metrics").await.unwrap_or_default();
        names.extend(page.lines().filter_map(metric).map(|name| format!("metric {name}")));
    }
    names
}

fn metric(line: &str) -> Option<String> {
    if line.starts_with('#') {
        return line.strip_prefix("# TYPE ").map(str::to_owned);
    }
    // Label values are quoted, so they are every second part.
    let (series, _) = line.rsplit_once(' ')?;
    Some(series.split('"').step_by(2).collect::<String>().replace('=', ""))
}
