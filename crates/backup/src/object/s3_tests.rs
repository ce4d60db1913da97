//! Tests of the client for S3, against a local server. `make backup-s3` runs them.

use std::time::Duration;

use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    time,
};

use super::cloud;
use crate::{Location, Sink, location::Place};

/// How long a part of 16 MiB takes at the lowest rate that a member accepts.
const PART_TIME: Duration = Duration::from_secs(128);

/// Answers one request. An upload succeeds, but slowly, and all else is denied.
async fn answer(mut connection: BufReader<TcpStream>) -> std::io::Result<()> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && connection.read_line(&mut head).await? > 0 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    connection.read_exact(&mut vec![0; length.unwrap_or(0)]).await?;
    if head.contains("partNumber=") {
        time::pause();
        time::advance(PART_TIME).await;
        time::resume();
        time::sleep(Duration::from_millis(50)).await;
    }
    let status = if head.contains("upload") { "200 OK" } else { "403 Forbidden" };
    let body = "<Result><UploadId>1</UploadId><ETag>1</ETag></Result>";
    let reply = format!("HTTP/1.1 {status}\r\nETag: 1\r\nConnection: close\r\n\r\n{body}");
    connection.write_all(reply.as_bytes()).await
}

/// Starts a server, and returns an object on it. `more` are further environment variables.
async fn object(more: &[(&str, &str)]) -> Location {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(answer(BufReader::new(connection)));
        }
    });
    let variables = [
        ("AWS_ENDPOINT_URL", endpoint.as_str()),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
    ];
    let variables = variables.iter().chain(more).map(|(name, value)| (name.to_string(), value.to_string()));
    let url = "s3://bucket/backup";
    let object = cloud::open_with(url, &variables.collect::<Vec<_>>()).expect("a client");
    Location { place: Place::Object(object), shown: url.to_owned() }
}

async fn upload(file: Location) -> Result<(), crate::StorageError> {
    let mut sink = Sink::create(&file).await?;
    sink.put("a part".into()).await?;
    sink.complete().await
}

#[tokio::test]
async fn a_part_may_take_minutes() {
    upload(object(&[]).await).await.expect("an upload");
}

#[tokio::test]
async fn a_variable_sets_the_timeout() {
    let late = upload(object(&[("AWS_TIMEOUT", "30s")]).await).await.expect_err("a timeout");
    assert!(late.to_string().contains("partNumber=1"), "{late}");
}

#[tokio::test]
async fn an_error_names_the_ignored_ca_bundle() {
    let denied = object(&[("AWS_CA_BUNDLE", "ca.pem")]).await.names("").await.expect_err("no permission");
    assert!(denied.to_string().contains("ignores AWS_CA_BUNDLE (docs"), "{denied}");
}

#[tokio::test]
async fn a_profile_needs_keys() {
    let profile = ("AWS_PROFILE", "backups");
    upload(object(&[profile]).await).await.expect("an upload");

    // The location is valid, so a member starts with it.
    let local = "http://127.0.0.1:1";
    let variables = [profile, ("AWS_ENDPOINT_URL", local), ("AWS_METADATA_ENDPOINT", local)];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let without_keys = cloud::open_with("s3://bucket/backup", &variables).expect("a client");
    let refused = without_keys.names("").await.expect_err("no keys");
    assert!(refused.to_string().contains("AWS_PROFILE is set"), "{refused}");
}
