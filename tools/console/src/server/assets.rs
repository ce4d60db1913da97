//! The static files of the page. They hold no data of the cluster, so they need no token.

use std::future::ready;

use axum::{Router, http::header::CONTENT_TYPE, routing::get};

/// A file that is compiled into the program.
#[derive(Clone, Copy)]
pub(crate) struct Asset {
    /// The path under `src/`, which is also the path in the URL.
    pub path: &'static str,
    pub text: &'static str,
}

/// Compiles files into the program, as a slice of [`Asset`]. The paths are relative to `src/`.
macro_rules! assets {
    ($($path:literal),* $(,)?) => {
        &[$($crate::server::Asset {
            path: $path,
            text: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/src/", $path)),
        }),*]
    };
}
pub(crate) use assets;

/// The files that all tabs share.
const SHARED: &[Asset] = assets![
    "page/icon.svg",
    "page/lib/api.js",
    "page/lib/bytes.js",
    "page/lib/dom.js",
    "page/lib/draft.js",
    "page/main.js",
    "page/style.css",
];

const INDEX: Asset = Asset { path: "", text: include_str!("../page/index.html") };
const THEME: Asset = Asset { path: "theme.css", text: quorate_check::report::THEME };

/// Serves the shared files and those of a site.
pub(super) fn router(assets: &[Asset]) -> Router {
    [INDEX, THEME].iter().chain(SHARED).chain(assets).fold(Router::new(), |router, &Asset { path, text }| {
        router.route(&format!("/{path}"), get(move || ready(([(CONTENT_TYPE, media_type(path))], text))))
    })
}

fn media_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/html; charset=utf-8",
    }
}
