//! The user name and password in a URL, and Basic and Digest authentication (RFC 7617, RFC 7616).

use std::collections::BTreeMap;

use aws_lc_rs::{digest, rand};
use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::header::{HeaderValue, WWW_AUTHENTICATE};
use hyper::{HeaderMap, Method, Uri};
use md5::{Digest, Md5};
use percent_encoding::percent_decode_str;

/// A scheme in lower case, and its parameters.
type Challenge = (String, BTreeMap<String, String>);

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

    /// The value of `Authorization` for repeating a request that got 401 with these `headers`.
    /// `None` if they offer neither Digest nor Basic.
    pub fn answer(&self, headers: &HeaderMap, method: &Method, uri: &Uri) -> Option<HeaderValue> {
        let values = headers.get_all(WWW_AUTHENTICATE).iter();
        let all: Vec<_> = values
            .flat_map(|value| challenges(&String::from_utf8_lossy(value.as_bytes())))
            .collect();
        let mut random = [0; 16];
        rand::fill(&mut random).ok()?;
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let (target, cnonce) = (format!("{}{query}", uri.path()), hex::encode(random));
        let mut digests = all.iter().filter(|(scheme, _)| scheme == "digest");
        let digest = digests.find_map(|(_, given)| self.digest(given, method, &target, &cnonce));
        digest.or_else(|| all.iter().any(|(scheme, _)| scheme == "basic").then(|| self.basic()))
    }

    /// `None` if the algorithm or the quality of protection is not supported.
    fn digest(
        &self,
        given: &BTreeMap<String, String>,
        method: &Method,
        target: &str,
        cnonce: &str,
    ) -> Option<HeaderValue> {
        let (realm, nonce) = (given.get("realm")?, given.get("nonce")?);
        let algorithm = given.get("algorithm").map_or("MD5", String::as_str);
        let lower = algorithm.to_ascii_lowercase();
        let hash: fn(&str) -> String = match lower.strip_suffix("-sess").unwrap_or(&lower) {
            "md5" => |text| hex::encode(Md5::digest(text)),
            "sha-256" => {
                |text| hex::encode(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
            }
            _ => return None,
        };
        let [user, password] =
            [&self.user, &self.password].map(|part| String::from_utf8_lossy(part));
        let mut secret = hash(&format!("{user}:{realm}:{password}"));
        if lower.ends_with("-sess") {
            secret = hash(&format!("{secret}:{nonce}:{cnonce}"));
        }
        let request = hash(&format!("{method}:{target}"));
        let (response, protection) = match given.get("qop") {
            None => (hash(&format!("{secret}:{nonce}:{request}")), String::new()),
            Some(offered) if offered.split(',').any(|qop| qop.trim() == "auth") => (
                hash(&format!("{secret}:{nonce}:00000001:{cnonce}:auth:{request}")),
                format!(r#", qop=auth, nc=00000001, cnonce="{cnonce}""#),
            ),
            Some(_) => return None,
        };
        let quoted = |text: &str| format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""));
        let [user, realm, nonce, target] = [&*user, realm, nonce, target].map(quoted);
        let opaque = given.get("opaque").map(|opaque| format!(", opaque={}", quoted(opaque)));
        let value = format!(
            "Digest username={user}, realm={realm}, nonce={nonce}, uri={target}, \
             response=\"{response}\", algorithm={algorithm}{protection}{}",
            opaque.unwrap_or_default()
        );
        HeaderValue::from_bytes(value.as_bytes()).ok()
    }
}

/// Reads a `WWW-Authenticate` header, in which commas separate both challenges and parameters.
fn challenges(header: &str) -> Vec<Challenge> {
    let (mut items, mut item, mut is_quoted) = (Vec::new(), String::new(), false);
    let mut chars = header.chars();
    while let Some(c) = chars.next() {
        match (c, is_quoted) {
            ('"', _) => is_quoted = !is_quoted,
            ('\\', true) => item.extend(chars.next()),
            (',', false) => items.push(std::mem::take(&mut item)),
            _ => item.push(c),
        }
    }
    let mut all = Vec::<Challenge>::new();
    for item in items.iter().chain([&item]) {
        let (names, value) = item.split_once('=').map_or((&**item, None), |(n, v)| (n, Some(v)));
        let mut names = names.split_whitespace().map(str::to_ascii_lowercase);
        let parameter = value.and_then(|value| Some((names.next_back()?, value.trim().to_owned())));
        all.extend(names.next().map(|scheme| (scheme, BTreeMap::new())));
        if let Some((_, parameters)) = all.last_mut() {
            parameters.extend(parameter);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The examples of RFC 7616, section 3.9.1.
    #[test]
    fn digests_equal_those_of_the_rfc() {
        let login = Login::parse("Mufasa:Circle%20of%20Life");
        let cnonce = "f2/wE4q74E6zIJEtWaHKaf5wv/H5QzzpXusqGemxURZJ";
        for (algorithm, response) in [
            ("MD5", "8ca523f5e9506fed4657c9700eebdbec"),
            ("SHA-256", "753927fa0e85d155564e2e272a28d1802ca10daf4496794697cf8db5856cb6c1"),
        ] {
            let all = challenges(&format!(
                r#"Negotiate, Basic realm="a, \"b\"", Digest realm="http-auth@example.org",
                qop="auth, auth-int", algorithm={algorithm},
                nonce="7ypf/xlj9XXwfDPEoM4URrv/xwf94BcCAzFZH4GiTo0v""#
            ));
            assert_eq!(all[1].1["realm"], r#"a, "b""#);
            let value = login.digest(&all[2].1, &Method::GET, "/dir/index.html", cnonce);
            let value = value.expect("it is supported");
            assert!(value.to_str().expect("ASCII").contains(response), "{value:?}");
        }
    }
}
