//! The web server of the console and the playground.
//!
//! A [`Site`] lists tabs, static files and API routes. A [`Server`] serves it, and lets a request reach the
//! API only if it carries the token of [`Server::url`].

mod assets;
mod guard;
mod reply;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use axum::{Extension, Router, middleware, routing::get};
use clap::Args;
use quorate_commands::{Failure, note};
use quorate_types::input::Address;
use serde::Serialize;
use tokio::{net::TcpListener, time::sleep};
use tokio_util::sync::CancellationToken;

pub(crate) use self::assets::{Asset, assets};
use self::guard::Guard;
pub use self::reply::{Events, Exact, Problem};

/// How long a stopping server waits for the requests in progress.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// The option that chooses the address of the page.
#[derive(Clone, Debug, Args)]
pub struct ListenArgs {
    /// Address of the page; port 0 picks a free one
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:0", value_parser = Address::parse_listener)]
    listen: Address,
}

/// What a server offers.
#[derive(Default)]
pub struct Site {
    tabs: Vec<Tab>,
    assets: Vec<Asset>,
    api: Router,
}

/// A tab of the page. Its module exports `show`, as `View` in `page/main.js` describes.
#[derive(Clone, Copy, Serialize)]
pub(crate) struct Tab {
    /// The tab's name in the URL, after the `#`.
    pub id: &'static str,
    pub title: &'static str,
    /// The path of the module under `src/`.
    pub module: &'static str,
}

impl Site {
    /// Creates a site. The routes of `api` appear under `/api`.
    pub(crate) fn new(tabs: &[Tab], assets: &[Asset], api: Router) -> Site {
        Site { tabs: tabs.to_vec(), assets: assets.to_vec(), api }
    }

    /// Appends another site, whose tabs follow those of this one.
    #[must_use]
    pub fn followed_by(mut self, other: Site) -> Site {
        self.tabs.extend(other.tabs);
        self.assets.extend(other.assets);
        Site { api: self.api.merge(other.api), ..self }
    }
}

/// A server that listens, but does not answer yet.
pub struct Server {
    listener: TcpListener,
    guard: Arc<Guard>,
}

impl Server {
    /// Listens at the address, and draws the token.
    ///
    /// # Errors
    /// Fails if the address is in use, or not one of this machine.
    pub async fn bind(args: &ListenArgs) -> Result<Server, Failure> {
        let listen = &args.listen;
        if listen.wants_tls() == Some(true) {
            return Err(Failure::usage("--listen: the page is not served over TLS; leave out https://"));
        }
        let failed = |error| Failure::other(format!("cannot listen at {listen}: {error}; change --listen"));
        let listener = TcpListener::bind(listen.to_string()).await.map_err(failed)?;
        let address: SocketAddr = listener.local_addr().map_err(failed)?;
        if !address.ip().is_loopback() {
            note("the page is not encrypted: others on the network can read its token and its data");
        }
        Ok(Server { listener, guard: Arc::new(Guard::new(listen.host(), address)) })
    }

    /// Returns the URL of the page, with the token.
    pub fn url(&self) -> String {
        self.guard.url()
    }

    /// Serves the site until `stop` completes. Event streams then end, and other requests get a second to finish.
    pub async fn serve(self, site: Site, stop: impl Future) {
        let stopping = CancellationToken::new();
        let router = router(site, self.guard).layer(Extension(stopping.clone()));
        let serving =
            axum::serve(self.listener, router).with_graceful_shutdown(stopping.clone().cancelled_owned());
        let deadline = async {
            stop.await;
            stopping.cancel();
            sleep(STOP_GRACE).await;
        };
        tokio::select! {
            // axum retries a failed `accept`, so this never returns an error.
            _ = serving.into_future() => {}
            () = deadline => {}
        }
    }
}

fn router(site: Site, guard: Arc<Guard>) -> Router {
    let tabs = site.tabs;
    let api = site
        .api
        .route("/tabs", get(move || std::future::ready(Exact(tabs.clone()))))
        .fallback(async || Problem::not_found("no such route"))
        .layer(middleware::from_fn_with_state(guard.clone(), guard::require_token));
    assets::router(&site.assets)
        .nest("/api", api)
        .layer(middleware::from_fn_with_state(guard, guard::require_own_site))
        .layer(middleware::map_response(guard::add_headers))
}
