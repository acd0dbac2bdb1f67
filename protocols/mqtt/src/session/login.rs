//! Who a client says it is, and where it wants to go (section 3.1.3.5, 3.1.3.6).
//!
//! MQTT has no field for a virtual host. As in RabbitMQ a user name may begin with one: `things:sensor`
//! is the user `sensor` in the virtual host `things`, if that exists. A client with a certificate and
//! no password is whom the certificate names, whatever user name it sends.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_contract::{Credentials, Secret};

use super::OwnConfig;
use crate::ReasonCode;
use crate::codec::Connect;

/// The names of the virtual hosts.
pub(super) type Vhosts = BTreeSet<Arc<str>>;

/// Why a client is not let in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    /// What the client is told.
    pub(super) reason: ReasonCode,
    /// The same in more words, for the log.
    pub(super) why: &'static str,
}

/// How a client without user name and password is logged in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ImplicitLogin {
    None,
    Certificate,
    /// Even if it sends a password.
    CertificateAlways,
    Anonymous,
    /// Even if it sends credentials that no user can have.
    AnonymousFallback,
}

impl ImplicitLogin {
    pub(super) fn of(
        config: &OwnConfig,
        prefers_certificate: bool,
        has_fallback: bool,
    ) -> ImplicitLogin {
        match (config.has_certificate, config.allows_anonymous) {
            (true, _) if prefers_certificate => ImplicitLogin::CertificateAlways,
            (true, _) => ImplicitLogin::Certificate,
            (false, true) if has_fallback => ImplicitLogin::AnonymousFallback,
            (false, true) => ImplicitLogin::Anonymous,
            (false, false) => ImplicitLogin::None,
        }
    }
}

/// What a CONNECT says of its client.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Login<'a> {
    /// The virtual host that it names; `None` for the one that is configured.
    pub(super) vhost: Option<&'a str>,
    pub(super) credentials: Credentials,
}

/// Splits `name` behind the longest prefix that is a virtual host. Without `vhosts`, every prefix is.
fn split<'a>(name: &'a str, vhosts: Option<&Vhosts>) -> Option<(&'a str, &'a str)> {
    let mut splits = name.rmatch_indices(':').map(|(at, _)| (&name[..at], &name[at + 1..]));
    // `things:` names no user, so a misspelt virtual host is still refused.
    splits.find(|(vhost, user)| {
        vhost.is_empty() || user.is_empty() || vhosts.is_none_or(|all| all.contains(*vhost))
    })
}

impl<'a> Login<'a> {
    /// Reads `connect`.
    pub(super) fn of(
        connect: &Connect<'a>,
        implicit: ImplicitLogin,
        vhosts: Option<&Vhosts>,
    ) -> Result<Self, Refusal> {
        let (vhost, user) = match connect.user_name.map(|name| (name, split(name, vhosts))) {
            None => (None, None),
            Some((_, Some((vhost, user)))) => (Some(vhost), Some(user)),
            Some((user, None)) => (None, Some(user)),
        };
        // Before the colon stands a name, if anything does.
        let vhost = vhost.filter(|vhost| !vhost.is_empty());
        let is_complete = user.is_some()
            && connect
                .password
                .is_some_and(|bytes| !bytes.is_empty() && str::from_utf8(bytes).is_ok());
        let credentials = match (user, connect.password) {
            _ if implicit == ImplicitLogin::CertificateAlways => Credentials::Certificate,
            // AWS's SDKs send their version as the user name.
            (_, None) if implicit == ImplicitLogin::Certificate => Credentials::Certificate,
            // Some libraries send empty strings for what is not set.
            (None | Some(""), Some([])) if implicit == ImplicitLogin::Certificate => {
                Credentials::Certificate
            }
            (None | Some(""), None | Some([])) if implicit == ImplicitLogin::Anonymous => {
                Credentials::Anonymous
            }
            _ if implicit == ImplicitLogin::AnonymousFallback && !is_complete => {
                Credentials::Anonymous
            }
            (Some(user), Some(password)) => {
                let password = std::str::from_utf8(password).map_err(|_| Refusal {
                    reason: ReasonCode::BAD_USER_NAME_OR_PASSWORD,
                    why: "the password is not UTF-8",
                })?;
                Credentials::Password {
                    user: user.to_owned(),
                    password: Secret(password.to_owned()),
                }
            }
            (user, password) => {
                let why = match (user, password) {
                    (None | Some(""), None) => {
                        "no user name and password; give it a user, or set listeners.anonymous_users"
                    }
                    (None, Some(_)) => "a password without a user name",
                    (Some(_), _) => "a user name without a password",
                };
                return Err(Refusal { reason: ReasonCode::NOT_AUTHORIZED, why });
            }
        };
        Ok(Login { vhost, credentials })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{Properties, Version};

    fn login(
        user_name: Option<&str>,
        password: Option<&[u8]>,
        has_certificate: bool,
    ) -> Result<(Option<String>, Option<String>), ReasonCode> {
        let connect = Connect {
            version: Version::V5,
            clean_start: true,
            keep_alive_s: 0,
            properties: Properties::NONE,
            client_id: "",
            will: None,
            user_name,
            password,
        };
        let implicit =
            if has_certificate { ImplicitLogin::Certificate } else { ImplicitLogin::None };
        let login = Login::of(&connect, implicit, None).map_err(|refusal| refusal.reason)?;
        let user = match login.credentials {
            Credentials::Password { user, .. } => Some(user),
            Credentials::Certificate | Credentials::Anonymous => None,
        };
        Ok((login.vhost.map(str::to_owned), user))
    }

    #[test]
    fn user_names_may_begin_with_a_virtual_host() {
        let names =
            |vhost: Option<&str>, user: &str| Ok((vhost.map(str::to_owned), Some(user.to_owned())));
        let password = Some(&b"secret"[..]);
        assert_eq!(login(Some("ann"), password, false), names(None, "ann"));
        assert_eq!(login(Some("v:ann"), password, true), names(Some("v"), "ann"));
        assert_eq!(login(Some("/:ann"), password, false), names(Some("/"), "ann"));
        assert_eq!(login(Some("a:b:ann"), password, false), names(Some("a:b"), "ann"));
        assert_eq!(login(Some(":ann"), password, false), names(None, "ann"));
        assert_eq!(login(Some(""), password, false), names(None, ""), "a token names its user");
    }

    #[test]
    fn certificates_replace_only_a_missing_password() {
        assert_eq!(login(Some("v:ann"), None, true), Ok((Some("v".to_owned()), None)));
        assert_eq!(login(None, None, true), Ok((None, None)));
        assert_eq!(login(Some("v:"), None, true), Ok((Some("v".to_owned()), None)));
        for (user, password, has_certificate) in [
            (Some("ann"), None, false),
            (None, None, false),
            (Some("v:"), None, false),
            (None, Some(&b"x"[..]), true),
        ] {
            assert_eq!(login(user, password, has_certificate), Err(ReasonCode::NOT_AUTHORIZED));
        }
        assert_eq!(
            login(Some("ann"), Some(b"\xFF"), false),
            Err(ReasonCode::BAD_USER_NAME_OR_PASSWORD)
        );
    }
}
