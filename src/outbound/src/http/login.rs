//! The user name and password in a URL.

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::Uri;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;

/// A user name and a password, without percent escapes.
pub struct Login {
    user: Vec<u8>,
    password: Vec<u8>,
}

impl Login {
    /// The login in `uri`, if it has one.
    pub fn of(uri: &Uri) -> Option<Login> {
        uri.authority()?.as_str().rsplit_once('@').map(|(login, _)| Login::parse(login))
    }

    /// Reads `USER[:PASSWORD]`.
    pub(crate) fn parse(text: &str) -> Login {
        let (user, password) = text.split_once(':').unwrap_or((text, ""));
        let [user, password] = [user, password].map(|part| percent_decode_str(part).collect());
        Login { user, password }
    }

    /// The value of `Authorization` for Basic authentication.
    pub fn basic(&self) -> HeaderValue {
        let encoded = BASE64_STANDARD.encode([&self.user[..], &self.password].join(&b':'));
        let mut value = HeaderValue::try_from(format!("Basic {encoded}")).expect("it is ASCII");
        value.set_sensitive(true);
        value
    }
}
