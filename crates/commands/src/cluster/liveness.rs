//! `health --local`: whether one member is live, for a supervisor that replaces it otherwise.
//!
//! The verdict is that of the member's `/livez`, which needs no login and depends on no other member.

use std::{env, error::Error, future::poll_fn, pin::Pin, process::ExitCode, sync::Arc};

use hyper::{Request, body::Body as _};
use quorate_client::TlsFiles;
use quorate_common::{
    env::{Net, Tcp, resolve_within},
    pb::convert::error::root_cause,
    tls::TlsNet,
};
use quorate_types::input::Address;
use tokio::time::{Instant, timeout};
use tonic::{body::Body, transport::Channel};
use tower::ServiceExt;

use super::health::report;
use crate::{Context, Failure, GlobalArgs};

/// The member's own settings, which a health check in its container inherits.
const PROBES_VARIABLE: &str = "QUORATE_LISTEN_PROBES";
const CLIENT_VARIABLE: &str = "QUORATE_LISTEN_CLIENT";

/// The most bytes that are read of a page, because another program may have the port.
const PAGE_BYTES_MAX: usize = 4096;

pub async fn liveness(context: &mut Context<'_>) -> Result<ExitCode, Failure> {
    let (address, tls) = match own_target(&context.global).map_err(Failure::usage)? {
        Some(target) => target,
        None => match context.global.look_up_endpoints().await {
            Ok(endpoints) => (only_endpoint(&endpoints, &context.global)?, context.global.tls()),
            Err(error) => {
                return report(context, &[error.to_string()], &[], "", "unhealthy: the member was not found");
            }
        },
    };

    let net: Arc<dyn Net> = match tls {
        Some(files) => Arc::new(TlsNet::new(Arc::new(Tcp), files).map_err(Failure::usage)?),
        None => Arc::new(Tcp),
    };
    let channel = net.channel(&address).map_err(Failure::usage)?;

    let limit = context.global.timeout;
    let began = Instant::now();
    let checked = match resolve_within(limit, &Tcp, address.clone()).await {
        // The channel would give up on a slow name server, but can now use the addresses that were found.
        Ok(_) => timeout(limit.saturating_sub(began.elapsed()), failed_checks(channel)).await,
        Err(error) => Ok(Err(error.into())),
    };
    let problems = match checked {
        Ok(Ok(failed)) => failed,
        Ok(Err(error)) => vec![format!("cannot reach {address}: {}", root_cause(&*error))],
        Err(_) => vec![format!("no answer from {address} within {limit:?}")],
    };

    let healthy = format!("healthy: the member at {address} is live");
    report(context, &problems, &[], &healthy, &format!("unhealthy: the member at {address} is not live"))
}

/// Returns the address that the member's own variables give, and the TLS files for it. The probe port is preferred, because
/// only it answers while the member waits for its peers or recovers its data.
fn own_target(global: &GlobalArgs) -> Result<Option<(String, Option<TlsFiles>)>, String> {
    if !global.endpoints_explicit
        && let Some(address) = own_port(PROBES_VARIABLE)?
    {
        return Ok(Some((address, None)));
    }
    if global.endpoints_defaulted
        && let Some(address) = own_port(CLIENT_VARIABLE)?
    {
        return Ok(Some((address, global.tls())));
    }
    Ok(None)
}

fn only_endpoint(endpoints: &[String], global: &GlobalArgs) -> Result<String, Failure> {
    match endpoints {
        [first, others @ ..] if others.is_empty() || global.endpoints_defaulted => Ok(first.clone()),
        all => Err(Failure::usage(format!(
            "--local checks one member, but there are {} endpoints: name one with --endpoints",
            all.len()
        ))),
    }
}

/// Returns the address at which this machine reaches the listener in `variable`, if that is set.
fn own_port(variable: &str) -> Result<Option<String>, String> {
    let text = env::var(variable).unwrap_or_default();
    if text.is_empty() {
        return Ok(None);
    }

    let listener = Address::parse_listener(&text).map_err(|why| format!("{variable}: {why}"))?;
    if listener.is_unspecified() {
        return Ok(Some(format!("127.0.0.1:{}", listener.port())));
    }
    Ok(Some(listener.to_string()))
}

async fn failed_checks(channel: Channel) -> Result<Vec<String>, Box<dyn Error>> {
    let mut response = channel.oneshot(Request::get("/livez").body(Body::empty())?).await?;
    let mut page: Vec<u8> = Vec::new();
    while page.len() < PAGE_BYTES_MAX
        && let Some(frame) = poll_fn(|context| Pin::new(response.body_mut()).poll_frame(context)).await
    {
        page.extend(frame?.into_data().unwrap_or_default());
    }

    // The status is not enough, because a gRPC server, such as the peer port, answers any request with 200.
    let page = String::from_utf8_lossy(&page);
    if response.status().is_success() && page.trim() == "ok" {
        return Ok(Vec::new());
    }

    let failed: Vec<_> =
        page.lines().filter_map(|line| Some(line.strip_prefix("[-]")?.trim().to_owned())).collect();
    if failed.is_empty() {
        return Err("it does not serve /livez: is it a peer port, or another program?".into());
    }
    Ok(failed)
}
