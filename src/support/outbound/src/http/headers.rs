//! Request headers that HTTP clients usually add.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH, HeaderValue, USER_AGENT};
use hyper::{Method, Request, Uri};

const AGENT: &str = concat!("isthmus/", env!("CARGO_PKG_VERSION"));

/// Adds the headers that `request` lacks, and without which some proxies and firewalls refuse it.
/// A user name and password in its URI become basic authentication.
///
/// Web hooks and signed requests choose all their headers themselves.
pub fn add_default_headers(request: &mut Request<Bytes>) {
    let authorization = basic_authentication(request.uri());
    let needs_length = matches!(*request.method(), Method::POST | Method::PUT);
    let length = needs_length.then(|| request.body().len().into());
    for (name, value) in [
        (USER_AGENT, Some(HeaderValue::from_static(AGENT))),
        (ACCEPT, Some(HeaderValue::from_static("*/*"))),
        (AUTHORIZATION, authorization),
        (CONTENT_LENGTH, length),
    ] {
        if let Some(value) = value {
            request.headers_mut().entry(name).or_insert(value);
        }
    }
}

fn basic_authentication(uri: &Uri) -> Option<HeaderValue> {
    let (credentials, _) = uri.authority()?.as_str().rsplit_once('@')?;
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_headers_are_added() {
        let request = Request::put("http://ann:secret@localhost/").header(ACCEPT, "text/plain");
        let mut request = request.body(Bytes::new()).expect("a valid request");
        add_default_headers(&mut request);
        let headers = request.headers();
        assert_eq!(headers[ACCEPT], "text/plain");
        assert_eq!(headers[USER_AGENT], AGENT);
        assert_eq!(headers[AUTHORIZATION], "Basic YW5uOnNlY3JldA==");
        assert_eq!(headers[CONTENT_LENGTH], "0");
    }
}
