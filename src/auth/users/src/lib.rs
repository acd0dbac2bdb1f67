//! Users, what they may do, and whether they are who they say.
//!
//! - [`User`], [`Permission`], [`TopicPermission`], [`Limits`]: what operators define, with their
//!   form as settings of the broker ([`isthmus_model::SettingKey`]).
//! - [`Hashing`], [`PasswordHash`]: how passwords are kept; [`PasswordFile`]: how other brokers keep them.
//! - [`Directory`]: a snapshot of all of these, indexed for look-ups.
//! - [`Authenticator`]: verifies passwords, expensive hashes on dedicated threads.
//! - [`Logins`]: authenticates a client by asking one [`Backend`] after the other: [`Internal`]
//!   (the users above, by password or certificate), [`OAuth2`] (access tokens), [`Ldap`], [`Http`].
//! - [`Team`]: which users and permissions a policymaker may change.
//! - [`Devices`]: permission templates for certificates, and blocked devices.
//! - [`KeyRing`]: the keys that all nodes share; [`AccessKeys`]: the users' keys for signed requests.
//! - [`single_sign_on`]: logins to the console by OpenID Connect.
//! - [`iam`]: the IAM policies of users, and roles.
//! - [`Access`]: what an internal user may do in one virtual host; checked for every action.

mod access;
mod access_key;
mod admission;
mod anonymous;
mod authenticator;
mod backend;
mod cipher;
mod compact_pattern;
mod containment;
mod devices;
mod directory;
mod exchanges;
mod failures;
mod hashers;
mod http;
pub mod iam;
mod internal;
mod key_ring;
mod ldap;
mod logins;
mod may;
mod oauth2;
mod outage;
mod password;
mod password_file;
mod remote;
pub mod single_sign_on;
mod stamp;
mod team;
mod topic_filters;
mod user;
mod wildcards;

pub use access::Access;
pub use access_key::{AccessKey, AccessKeys, DEFAULT_ACCESS_KEY, StoredAccessKey};
pub use admission::LoginClass;
pub use authenticator::{Authenticator, Rehashed, StartError};
pub use backend::{Attempt, Backend, Maintenance, Refusal, RefusalKind};
pub use devices::Devices;
pub use directory::{Directory, SharedDirectory};
pub use http::Http;
pub use internal::{CertificateName, Internal};
pub use key_ring::{KeyRing, RingError, RingState};
pub use ldap::Ldap;
pub use logins::Logins;
pub use may::{Question, Rule, Verdict};
pub use oauth2::OAuth2;
pub use outage::{Impact, Outage};
pub use password::{GeneratedPassword, HashCost, HashError, HashMemory, Hashing, PasswordHash};
pub use password_file::{FilePassword, LineError, PasswordFile};
pub use stamp::Stamp;
pub use team::{Membership, Team};
pub use topic_filters::TopicFilters;
pub use user::{
    FormError, GUEST, LOCAL_ADMIN, Limits, Patterns, Permission, TopicPermission, User,
};

/// Why a login is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// The name or the password is wrong; the error does not say which.
    #[error("the name or the password is wrong")]
    Refused,
    /// The password is right, but the user may only log in from the broker's machine.
    #[error(
        "this user may log in only from the broker's own machine (loopback); over HTTP, only at \
         localhost or a loopback address, and not through a proxy"
    )]
    LoopbackOnly,
    /// The verification itself failed, for want of memory or because the broker is stopping.
    #[error("the password could not be verified")]
    Unavailable,
}
