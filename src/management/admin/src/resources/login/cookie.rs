//! The cookie of a login: the credentials, encrypted with the key ring, which only the nodes have.
//!
//! Because the credentials themselves are in it, it works on every node and after a restart, with every
//! backend. It ends with a changed password, a removed user or a [logout](super::logouts). Scripts cannot read it, and browsers
//! send it only with requests of the node's own pages.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::{HeaderMap, HeaderValue, header};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use isthmus_auth::{KeyRing, Stamp};

use super::logouts::SessionId;

/// How long a login lasts that is not used.
pub(super) const LIFETIME: Duration = Duration::from_secs(8 * 3600);

/// A login that is used gets a new cookie once the old one has this age.
const RENEWED_AFTER: Duration = Duration::from_secs(600);

/// Browsers take no larger cookies than 4,096 bytes with name and attributes. Access tokens can be
/// larger, so a login may have several.
const PART_BYTES_MAX: usize = 3800;

/// More do not fit into the head of a request.
const PARTS_MAX: usize = 3;

/// How a user has logged in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Password,
    SingleSignOn,
}

impl Kind {
    /// What the key ring encrypts here. Each kind has its own key, so that no node takes
    /// a session for a password.
    fn purpose(self) -> &'static str {
        match self {
            Kind::Password => "console sessions",
            Kind::SingleSignOn => "single sign-on sessions",
        }
    }
}

/// The credentials of a login.
#[cfg_attr(test, derive(Clone, Debug, PartialEq, Eq))]
pub(crate) struct Sealed {
    pub(crate) kind: Kind,
    pub(crate) user: String,
    /// A password, an access token, or a single sign-on session.
    pub(crate) secret: String,
    /// Whether the browser may send the cookie over TLS only.
    pub(crate) is_secure: bool,
    pub(crate) session: SessionId,
    /// The stamp that an internal user had at the login.
    pub(crate) stamp: Stamp,
}

/// Makes and reads the cookies of logins.
pub(crate) struct Cookies {
    ring: KeyRing,
    /// Made from the secret of the ring: cookies know no ports, and two brokers on one machine must not log
    /// out each other's users.
    name: String,
}

/// The system gives no random numbers, or the credentials are too long for cookies.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CannotSeal;

impl Cookies {
    pub(crate) fn new(ring: KeyRing) -> Cookies {
        let name = ring.of_secret("name of console cookies");
        let name = format!("isthmus-{:02x}{:02x}", name[0], name[1]);
        Cookies { ring, name }
    }

    /// The cookies of a login at `now`.
    pub(crate) fn seal(
        &self,
        login: &Sealed,
        now: SystemTime,
    ) -> Result<Vec<HeaderValue>, CannotSeal> {
        let user_len = u32::try_from(login.user.len()).map_err(|_| CannotSeal)?;
        let mut bytes = (seconds(now) + LIFETIME.as_secs()).to_be_bytes().to_vec();
        bytes.push(login.is_secure.into());
        let (SessionId { user, began }, stamp) = (login.session, login.stamp);
        bytes
            .extend([user, began, stamp.user, stamp.password].map(u64::to_be_bytes).as_flattened());
        bytes.extend(user_len.to_be_bytes());
        bytes.extend([login.user.as_bytes(), login.secret.as_bytes()].concat());
        let sealed =
            self.ring.seal(login.kind.purpose(), &self.name, &bytes).map_err(|_| CannotSeal)?;
        let text = URL_SAFE_NO_PAD.encode(sealed);
        let parts = text.len().div_ceil(PART_BYTES_MAX);
        if parts > PARTS_MAX {
            return Err(CannotSeal);
        }
        let secure = if login.is_secure { "; Secure" } else { "" };
        let cookie = |(at, part): (usize, &[u8])| {
            // The number of parts, so that those of an earlier, longer login are not read.
            let count = if at == 0 { parts.to_string() } else { String::new() };
            let part = String::from_utf8_lossy(part);
            let (name, age) = (self.part(at, login.is_secure), LIFETIME.as_secs());
            // Without a path it is for all that is beside `api/login`, also behind a proxy with a
            // prefix of its own.
            let text =
                format!("{name}={count}{part}; Max-Age={age}; HttpOnly; SameSite=Strict{secure}");
            HeaderValue::from_str(&text).map_err(|_| CannotSeal)
        };
        text.as_bytes().chunks(PART_BYTES_MAX).enumerate().map(cookie).collect()
    }

    /// What makes a browser forget a login.
    pub(crate) fn clear(&self) -> impl Iterator<Item = HeaderValue> {
        let parts = (0..PARTS_MAX)
            .flat_map(move |at| [false, true].map(|is_secure| self.part(at, is_secure)));
        let cleared = parts.map(|name| format!("{name}=; Max-Age=0; HttpOnly; SameSite=Strict"));
        cleared.filter_map(|text| HeaderValue::from_str(&text).ok())
    }

    /// The login in the cookies of a request, and whether it is to be renewed; `None` if there is none
    /// that is valid at `now`.
    pub(crate) fn open(&self, headers: &HeaderMap, now: SystemTime) -> Option<(Sealed, bool)> {
        let opened = [false, true].map(|is_secure| self.open_kind(headers, now, is_secure));
        // Over TLS a browser sends both kinds. The later login counts.
        let (login, left) = opened.into_iter().flatten().max_by_key(|(_, left)| *left)?;
        Some((login, left + RENEWED_AFTER.as_secs() < LIFETIME.as_secs()))
    }

    /// All logins in the cookies of a request that are valid at `now`.
    pub(crate) fn open_all(&self, headers: &HeaderMap, now: SystemTime) -> Vec<Sealed> {
        let opened = [false, true].map(|is_secure| self.open_kind(headers, now, is_secure));
        opened.into_iter().flatten().map(|(login, _)| login).collect()
    }

    /// The login in the cookies that are sent over TLS only, or in the others, and for how many seconds it
    /// is valid.
    fn open_kind(
        &self,
        headers: &HeaderMap,
        now: SystemTime,
        is_secure: bool,
    ) -> Option<(Sealed, u64)> {
        let first = find(headers, &self.part(0, is_secure))?;
        let count = first.get(..1)?.parse::<usize>().ok().filter(|count| *count <= PARTS_MAX)?;
        let mut text = first[1..].to_owned();
        for at in 1..count {
            text.push_str(find(headers, &self.part(at, is_secure))?);
        }
        let sealed = URL_SAFE_NO_PAD.decode(text).ok()?;
        let open = |kind: Kind| Some((kind, self.ring.open(kind.purpose(), &self.name, &sealed)?));
        let (kind, opened) = open(Kind::Password).or_else(|| open(Kind::SingleSignOn))?;
        let (ends_at, rest) = opened.split_first_chunk()?;
        let (is_secure, rest) = rest.split_first()?;
        let (numbers, rest) = rest.split_first_chunk::<32>()?;
        let number = |at: usize| u64::from_be_bytes(numbers.as_chunks().0[at]);
        let session = SessionId { user: number(0), began: number(1) };
        let stamp = Stamp { user: number(2), password: number(3) };
        let (user_len, rest) = rest.split_first_chunk()?;
        let left = u64::from_be_bytes(*ends_at).checked_sub(seconds(now)).filter(|s| *s > 0)?;
        let (user, secret) = rest.split_at_checked(u32::from_be_bytes(*user_len) as usize)?;
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
        let (user, secret) = (text(user)?, text(secret)?);
        let login = Sealed { kind, user, secret, is_secure: *is_secure != 0, session, stamp };
        Some((login, left))
    }

    /// The cookie with the secret that binds single sign-on attempts to a browser.
    pub(crate) fn of_browser(
        &self,
        secret: &str,
        is_secure: bool,
        lifetime: Duration,
    ) -> Option<HeaderValue> {
        let (name, age) = (self.browser_name(is_secure), lifetime.as_secs());
        let secure = if is_secure { "; Secure" } else { "" };
        let text = format!("{name}={secret}; Max-Age={age}; HttpOnly; SameSite=Strict{secure}");
        HeaderValue::from_str(&text).ok()
    }

    /// That secret in the cookies of a request.
    pub(crate) fn browser<'h>(&self, headers: &'h HeaderMap, is_secure: bool) -> Option<&'h str> {
        // An empty one would match the browsers that have none.
        find(headers, &self.browser_name(is_secure)).filter(|secret| !secret.is_empty())
    }

    fn browser_name(&self, is_secure: bool) -> String {
        format!("{}-oidc", self.part(0, is_secure))
    }

    /// The name of a part. Those that are sent over TLS only have names of their own: without TLS a
    /// browser lets nobody replace them, and then nobody could log in.
    fn part(&self, at: usize, is_secure: bool) -> String {
        let name = format!("{}{}", self.name, if is_secure { "-tls" } else { "" });
        if at == 0 { name } else { format!("{name}.{at}") }
    }
}

pub(super) fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// The value of a cookie.
fn find<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|pair| {
        let (name, value) = pair.split_once('=')?;
        Some((name.trim(), value.trim()))
    });
    pairs.find(|(known, _)| *known == name).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(password: &str) -> Sealed {
        let (user, secret) = ("anna".to_owned(), password.to_owned());
        let (session, stamp) = (SessionId { user: 1, began: 2 }, Stamp { user: 3, password: 4 });
        Sealed { kind: Kind::Password, user, secret, is_secure: false, session, stamp }
    }

    fn with_secret(secret: &[u8]) -> Cookies {
        Cookies::new(KeyRing::new(secret, &[], true))
    }

    /// The headers of a browser that has these cookies.
    fn sent(cookies: &[HeaderValue]) -> HeaderMap {
        let pairs = cookies.iter().map(|cookie| {
            let text = cookie.to_str().expect("text");
            text.split(';').next().expect("a pair").to_owned()
        });
        let all = ["theme=dark".to_owned()].into_iter().chain(pairs).collect::<Vec<_>>().join("; ");
        let mut headers = HeaderMap::new();
        headers.insert(header::COOKIE, HeaderValue::from_str(&all).expect("a header"));
        headers
    }

    #[test]
    fn logins_come_back_until_they_end() {
        let (cookies, now) = (with_secret(b"secret"), SystemTime::now());
        for password in ["a", "pass;wörd=", &"t".repeat(8000)] {
            let set = cookies.seal(&login(password), now).expect("sealed");
            assert!(set.iter().all(|cookie| cookie.len() < 4096 && !cookie.is_empty()));
            let headers = sent(&set);
            let at = |seconds| cookies.open(&headers, now + Duration::from_secs(seconds));
            assert_eq!(at(0), Some((login(password), false)));
            assert_eq!(at(3600), Some((login(password), true)), "it is to be renewed");
            assert_eq!(at(8 * 3600 + 1), None, "it has ended");
        }
        assert_eq!(cookies.seal(&login(&"t".repeat(9000)), now), Err(CannotSeal));
    }

    #[test]
    fn sessions_are_not_passwords() {
        let (cookies, now) = (with_secret(b"secret"), SystemTime::now());
        let session = Sealed { kind: Kind::SingleSignOn, ..login("{}") };
        let set = cookies.seal(&session, now).expect("sealed");
        assert_eq!(cookies.open(&sent(&set), now), Some((session, false)));
    }

    #[test]
    fn parts_of_an_earlier_login_do_not_matter() {
        let (cookies, now) = (with_secret(b"secret"), SystemTime::now());
        let long = cookies.seal(&login(&"t".repeat(5000)), now).expect("sealed");
        let mut both = cookies.seal(&login("short"), now).expect("sealed");
        both.extend(long.into_iter().skip(1));
        assert_eq!(cookies.open(&sent(&both), now), Some((login("short"), false)));
    }

    #[test]
    fn logins_with_and_without_tls_do_not_replace_each_other() {
        let (cookies, now) = (with_secret(b"secret"), SystemTime::now());
        let over_tls = Sealed { is_secure: true, ..login("over TLS") };
        let mut both = cookies.seal(&over_tls, now).expect("sealed");
        assert_eq!(cookies.open(&sent(&both), now), Some((over_tls.clone(), false)));
        let later = now + Duration::from_secs(5);
        both.extend(cookies.seal(&login("plain"), later).expect("sealed"));
        assert_eq!(cookies.open(&sent(&both), later), Some((login("plain"), false)));
        let cleared: Vec<_> = cookies.clear().collect();
        let name = |cookie: &HeaderValue| {
            cookie.to_str().expect("text").split('=').next().expect("a name").to_owned()
        };
        assert!(both.iter().all(|set| cleared.iter().any(|cookie| name(cookie) == name(set))));
    }

    #[test]
    fn only_the_key_opens_a_cookie() {
        let (cookies, now) = (with_secret(b"secret"), SystemTime::now());
        let login = Sealed { is_secure: true, ..login("secret") };
        let set = cookies.seal(&login, now).expect("sealed");
        let text = set[0].to_str().expect("text");
        assert!(text.ends_with("; HttpOnly; SameSite=Strict; Secure") && !text.contains("secret"));
        let mut other = with_secret(b"other");
        assert_ne!(other.name, cookies.name);
        other.name.clone_from(&cookies.name);
        assert_eq!(other.open(&sent(&set), now), None);
        let changed = HeaderValue::from_str(&text.replacen("=1", "=1A", 1)).expect("a header");
        assert_eq!(cookies.open(&sent(&[changed]), now), None);
        for value in ["", "9x", "1", "3abc", "1AAAA", "x", "ä"] {
            let cookie = HeaderValue::from_bytes(format!("{}={value}", cookies.name).as_bytes());
            let mut headers = HeaderMap::new();
            headers.insert(header::COOKIE, cookie.expect("a header"));
            assert_eq!(cookies.open(&headers, now), None, "{value}");
        }
    }
}
