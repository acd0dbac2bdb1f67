//! The web console: static files that are embedded in the binary and use the management API.
//!
//! Every node serves them itself, also without a leader. The page at `/` is never cached; what it
//! loads lies below a hash of all files, so caches may keep it for good and an upgrade is seen at
//! once.

use std::sync::{Arc, OnceLock};

use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use isthmus_broker::Peer;
use sha2::{Digest, Sha256};

use crate::Api;

/// What the page may load and run: nothing but this node's files and answers. Text cannot become
/// markup or code (`require-trusted-types-for`).
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
     connect-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; \
     frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// Stands in the page for the directory of the other files.
const DIRECTORY: &str = "{directory}";

/// The files of the console.
#[derive(Debug)]
pub struct Console {
    page: &'static str,
    files: &'static [(&'static str, &'static [u8])],
    hash: OnceLock<String>,
}

impl Console {
    /// A console with the template of its start page, and its other files by path.
    pub fn new(page: &'static str, files: &'static [(&'static str, &'static [u8])]) -> Console {
        Console { page, files, hash: OnceLock::new() }
    }

    /// A hash of all files: any change gives every one of them a new URL.
    fn hash(&self) -> &str {
        self.hash.get_or_init(|| {
            let mut hash = Sha256::new();
            for (path, content) in self.files {
                hash.update(path);
                hash.update(content.len().to_be_bytes());
                hash.update(content);
            }
            hex::encode(&hash.finalize()[..8])
        })
    }
}

/// Stands in the page for whether the broker is new to whoever opens it.
const IS_NEW: &str = "{is-new}";

/// The user that a new broker has, who may log in from its own machine.
const FIRST_USER: &str = "guest";

/// The routes of the console.
pub(crate) fn router(console: Console, api: Option<Arc<Api>>) -> Router {
    let page = get(move |State(console): State<Arc<Console>>, peer: Option<Extension<Peer>>| {
        let is_new = is_new(api.as_deref(), peer);
        async move { page(&console, is_new) }
    });
    Router::new()
        .route("/", page)
        .route("/console/{hash}/{*path}", get(file))
        .with_state(Arc::new(console))
}

/// Whether the first user is the only one and may log in from where the browser is: then the login
/// page fills in the name.
fn is_new(api: Option<&Api>, peer: Option<Extension<Peer>>) -> bool {
    let is_local = peer.is_some_and(|peer| peer.address.ip().to_canonical().is_loopback());
    is_local && api.is_some_and(|api| api.has_only_user(FIRST_USER))
}

fn page(console: &Console, is_new: bool) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    let page = console.page.replace(DIRECTORY, &format!("console/{}", console.hash()));
    (headers, page.replace(IS_NEW, if is_new { "true" } else { "false" })).into_response()
}

async fn file(
    State(console): State<Arc<Console>>,
    Path((hash, path)): Path<(String, String)>,
) -> Response {
    let found = console.files.iter().find(|(name, _)| *name == path && hash == console.hash());
    let Some((_, content)) = found else {
        return (StatusCode::NOT_FOUND, [(header::CACHE_CONTROL, "no-store")]).into_response();
    };
    let headers = [
        (header::CONTENT_TYPE, content_type(&path)),
        (header::CACHE_CONTROL, "public, max-age=31536000, immutable"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, *content).into_response()
}

fn content_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn answer(response: Response) -> (StatusCode, String, String) {
        let status = response.status();
        let caching = response.headers()[header::CACHE_CONTROL].to_str().expect("text").to_owned();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.expect("a body");
        (status, caching, String::from_utf8(body.to_vec()).expect("text"))
    }

    #[tokio::test]
    async fn only_files_below_the_current_hash_are_cached() {
        let template = "<script src=\"{directory}/main.js\">";
        let console = Arc::new(Console::new(template, &[("main.js", b"start()")]));
        let (status, caching, html) = answer(page(&console, false)).await;
        assert_eq!((status, &*caching), (StatusCode::OK, "no-store"));
        let script = format!("src=\"console/{}/main.js\"", console.hash());
        assert!(html.contains(&script) && !html.contains(DIRECTORY), "{html}");

        let ask = |hash: &str| {
            file(State(Arc::clone(&console)), Path((hash.to_owned(), "main.js".to_owned())))
        };
        let (status, caching, _) = answer(ask(console.hash()).await).await;
        assert_eq!(status, StatusCode::OK);
        assert!(caching.ends_with("immutable"), "{caching}");
        let (status, caching, _) = answer(ask("of-another-version").await).await;
        assert_eq!((status, &*caching), (StatusCode::NOT_FOUND, "no-store"));
    }
}
