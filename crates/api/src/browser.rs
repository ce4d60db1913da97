//! Keeps web pages from using a member through the browser of someone who can reach it.
//!
//! The client port serves no page, so every page is foreign. The content type of a JSON request says nothing, because
//! curl sends the same one as a form. So these checks rely on headers that a page can neither set nor remove.

use std::net::IpAddr;

use http::{HeaderMap, HeaderValue, Version, header, request::Parts, uri::Authority};
use quorate_node::Node;

/// The top-level domains in which a stranger cannot register a name.
const PRIVATE_DOMAINS: [&str; 4] = ["localhost", "local", "internal", "svc"];

/// Why a request is taken for that of a web page.
#[derive(Debug, thiserror::Error)]
#[error("web pages may not use this API: {0}")]
pub struct FromPage(&'static str);

impl FromPage {
    /// The name of this error for programs.
    pub const REASON: &str = "web_page";
}

/// Whether a browser has marked a request as that of a page. It marks every `POST`, even to the page's own host.
fn is_marked(headers: &HeaderMap) -> bool {
    headers.contains_key(header::ORIGIN) || headers.get("sec-fetch-site").is_some_and(|site| site != "none")
}

/// Whether a page has sent something that the gRPC services would take for a call. They ignore the content type, and
/// over TLS a browser uses HTTP/2. A page cannot send gRPC's own type without CORS, so such a call has come through a
/// proxy for gRPC-Web that has admitted the page.
pub fn imitates_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    !content_type.starts_with(b"application/grpc") && is_marked(headers)
}

/// Refuses a request that a page has sent, or may have sent.
pub fn refuse_pages(head: &Parts, node: &Node) -> Result<(), FromPage> {
    if is_marked(&head.headers) {
        return Err(FromPage("the request has the header Origin or Sec-Fetch-Site"));
    }

    // Without TLS, a page's GET to its own host has neither header, and the page's owner can point that host's name
    // at a member (DNS rebinding). The page still has no token, and browsers use HTTP/2 only with TLS.
    let is_open = node.config().tls_cert.as_os_str().is_empty() && !node.is_auth_enabled();
    if is_open
        && head.method.is_safe()
        && head.version < Version::HTTP_2
        && !head.headers.contains_key("sec-fetch-site")
        && !host(head).is_some_and(|host| is_own(&host, node))
    {
        return Err(FromPage(
            "the request names a host that this member does not advertise; send the header `Sec-Fetch-Site: none` \
             to show that it comes from a program",
        ));
    }
    Ok(())
}

fn host(head: &Parts) -> Option<String> {
    let from_header = || Authority::try_from(head.headers.get(header::HOST)?.as_bytes()).ok();
    Some(head.uri.authority().cloned().or_else(from_header)?.host().to_ascii_lowercase())
}

/// Whether `host` is beyond the control of a stranger's name server.
fn is_own(host: &str, node: &Node) -> bool {
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || host.trim_end_matches('.').rsplit_once('.').is_none_or(|(_, top)| PRIVATE_DOMAINS.contains(&top))
        || node
            .config()
            .advertised()
            .client
            .parse::<Authority>()
            .is_ok_and(|own| own.host().eq_ignore_ascii_case(host))
}

/// Forbids browsers to render or embed an answer, and caches to keep it.
pub fn restrict(headers: &mut HeaderMap) {
    for (name, value) in [
        ("x-content-type-options", "nosniff"),
        ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
        ("cross-origin-resource-policy", "same-origin"),
        ("cache-control", "no-store"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}
