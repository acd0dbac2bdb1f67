//! Names in the query instead of the path.
//!
//! Many proxies decode `%2F` in paths, and then the queue `a` in the virtual host `/` becomes the queue
//! of another one. They leave queries alone. So a path may have `-` in place of a name, which follows
//! in the query as `in`, one after the other: `/api/queues/-/-?in=%2F&in=orders`.

use axum::http::{Request, Uri};

/// What a name is called in the query.
const FIELD: &str = "in=";

/// The request with the names of its query in its path.
pub(crate) fn in_path<B>(mut request: Request<B>) -> Request<B> {
    if let Some(uri) = filled(request.uri()) {
        *request.uri_mut() = uri;
    }
    request
}

/// `None` if there are no names to fill in, or they make no path.
fn filled(uri: &Uri) -> Option<Uri> {
    let query = uri.query().filter(|_| uri.path().starts_with("/api/"))?;
    let (names, rest): (Vec<&str>, Vec<&str>) =
        query.split('&').partition(|field| field.starts_with(FIELD));
    if names.is_empty() {
        return None;
    }
    let mut names = names.iter().map(|name| {
        // In a query these may stand as they are.
        name[FIELD.len()..].replace('+', "%20").replace('/', "%2F").replace('?', "%3F")
    });
    let segments = uri.path().split('/').map(|segment| match segment {
        "-" => names.next().unwrap_or_else(|| segment.to_owned()),
        segment => segment.to_owned(),
    });
    let path = segments.collect::<Vec<_>>().join("/");
    let query = if rest.is_empty() { String::new() } else { format!("?{}", rest.join("&")) };
    format!("{path}{query}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(uri: &str) -> String {
        let request = Request::builder().uri(uri).body(()).expect("a request");
        in_path(request).uri().to_string()
    }

    #[test]
    fn names_take_their_places_in_order() {
        for (asked, meant) in [
            ("/api/queues/-/-?in=%2F&in=orders", "/api/queues/%2F/orders"),
            ("/api/queues/-/a?page=1&in=/&name=x", "/api/queues/%2F/a?page=1&name=x"),
            ("/api/queues/-/-/contents?in=a+b&in=c%3Fd", "/api/queues/a%20b/c%3Fd/contents"),
            ("/api/exchanges/-/-?in=%2F&in=", "/api/exchanges/%2F/"),
            // A queue may be called `-`.
            ("/api/queues/%2F/-?columns=name", "/api/queues/%2F/-?columns=name"),
            ("/api/queues/-/-?in=%2F", "/api/queues/%2F/-"),
            ("/metrics/-?in=a", "/metrics/-?in=a"),
        ] {
            assert_eq!(after(asked), meant);
        }
    }
}
