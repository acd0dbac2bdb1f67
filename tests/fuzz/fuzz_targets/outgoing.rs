//! What outgoing connections read: AWS's shared files, proxy URLs and authentication challenges.

#![no_main]

use hyper::header::{HeaderValue, WWW_AUTHENTICATE};
use hyper::{HeaderMap, Method, Uri};
use isthmus_notify::outbound::aws::parse_shared_file;
use isthmus_notify::outbound::{Login, Proxy};
use isthmus_notify::{has_login, masked};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let _ = parse_shared_file(text);
    if let Ok(proxy) = text.parse::<Proxy>() {
        assert!(!proxy.to_string().contains('@'));
    }
    assert!(has_login(text) || masked(text) == text);
    if let Ok(challenge) = HeaderValue::from_str(text) {
        let uri = Uri::from_static("https://user:password@host/path");
        let headers = HeaderMap::from_iter([(WWW_AUTHENTICATE, challenge)]);
        let _ = Login::of(&uri).expect("it has one").answer(&headers, &Method::POST, &uri);
    }
});
