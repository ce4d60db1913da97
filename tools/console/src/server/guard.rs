//! Keeps other sites and other users away from the API.
//!
//! The token stops other users of the machine or the network. The check of `Origin` stops a site that has
//! learned the token. The check of `Host` stops a site that points its own name at this address (DNS rebinding).

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

use axum::{
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, Uri, header, uri::Authority},
    middleware::Next,
    response::Response,
};

use super::Problem;

/// The page may load its own files and call its own API, and nothing else. Trusted Types make the browser reject
/// every string that is assigned as HTML.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'";

const HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", CONTENT_POLICY),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
];

/// What a request must know about the server.
pub(super) struct Guard {
    token: String,
    /// The host as `--listen` spelled it.
    host: String,
    address: SocketAddr,
}

impl Guard {
    pub fn new(host: &str, address: SocketAddr) -> Guard {
        // `rand::random` is a cryptographic generator that the operating system seeds.
        Guard { token: format!("{:032x}", rand::random::<u128>()), host: host.to_owned(), address }
    }

    pub fn url(&self) -> String {
        let mut address = self.address;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        format!("http://{address}/?token={}", self.token)
    }

    /// Returns true if `Host` names this server. The port may differ, as it does behind an SSH tunnel.
    fn is_own_host(&self, host: &str) -> bool {
        let Some(authority) = host.parse::<Authority>().ok().filter(|_| !host.contains('@')) else {
            return false;
        };
        let (name, own) = (authority.host(), self.address.ip());
        match name.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => ip.is_loopback() || ip == own || own.is_unspecified(),
            Err(_) => name.eq_ignore_ascii_case("localhost") || name.eq_ignore_ascii_case(&self.host),
        }
    }

    fn check_site(&self, headers: &HeaderMap) -> Result<(), &'static str> {
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let host = host.filter(|host| self.is_own_host(host));
        let host = host.ok_or("unknown Host: open the URL that the command printed")?;
        let own = format!("http://{host}");
        if headers.get_all(header::ORIGIN).iter().any(|origin| origin != own.as_str()) {
            return Err("requests from other sites are refused");
        }
        Ok(())
    }

    /// Compares in constant time, so that the time of a refusal reveals nothing about the token.
    fn has_token(&self, uri: &Uri) -> bool {
        let mut parameters = uri.query().unwrap_or_default().split('&');
        let given = parameters.find_map(|parameter| parameter.strip_prefix("token=")).unwrap_or_default();
        let difference = given.bytes().zip(self.token.bytes()).fold(0, |sum, (a, b)| sum | (a ^ b));
        given.len() == self.token.len() && difference == 0
    }
}

pub(super) async fn require_own_site(
    State(guard): State<Arc<Guard>>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    guard.check_site(request.headers()).map_err(|why| Problem::new(StatusCode::FORBIDDEN, why))?;
    Ok(next.run(request).await)
}

pub(super) async fn require_token(
    State(guard): State<Arc<Guard>>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if !guard.has_token(request.uri()) {
        let why = "the token is missing or outdated: open the URL that the command printed";
        return Err(Problem::new(StatusCode::UNAUTHORIZED, why));
    }
    Ok(next.run(request).await)
}

/// Adds the security headers, except for those that the handler has set.
pub(super) async fn add_headers(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}
