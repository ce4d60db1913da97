//! A minimal HTTP/1.1 client that stands in for health probes, Prometheus and users of etcd's gateway.

use std::io;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Sends an HTTP request to `addr` and returns the status code and body.
pub async fn request(addr: &str, method: &str, path: &str) -> io::Result<(u16, String)> {
    send(addr, method, path, "").await
}

/// Calls etcd's JSON gateway at `/v3/{path}`, and returns the status code and body.
pub async fn gateway(addr: &str, path: &str, body: &str) -> io::Result<(u16, String)> {
    send(addr, "POST", &format!("/v3/{path}"), body).await
}

/// Sends an HTTP request with a body.
pub async fn send(addr: &str, method: &str, path: &str, body: &str) -> io::Result<(u16, String)> {
    let mut connection = TcpStream::connect(addr).await?;
    let headers = format!("host: member\r\nconnection: close\r\ncontent-length: {}", body.len());
    let request = format!("{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}");
    connection.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await?;
    let (head, text) = answer.split_once("\r\n\r\n").ok_or_else(|| io::Error::other("no body"))?;
    let code = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    Ok((code.ok_or_else(|| io::Error::other("no status code"))?, text.to_owned()))
}
