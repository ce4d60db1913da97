//! A minimal HTTP/1.1 client that stands in for health probes and Prometheus.

use std::io;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Sends an HTTP request to `addr` and returns the status code and body.
pub async fn request(addr: &str, method: &str, path: &str) -> io::Result<(u16, String)> {
    let mut connection = TcpStream::connect(addr).await?;
    let request = format!("{method} {path} HTTP/1.1\r\nhost: member\r\nconnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await?;
    let (head, text) = answer.split_once("\r\n\r\n").ok_or_else(|| io::Error::other("no body"))?;
    let code = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    Ok((code.ok_or_else(|| io::Error::other("no status code"))?, text.to_owned()))
}
