//! Temporary credentials.
//!
//! Nothing is stored for them. The session token holds all that the broker must know, encrypted with
//! the cluster's key ring, so every node can verify it. A session depends on the access key that
//! asked for it: it ends with that key, and works only from where that key works.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use isthmus_iam::{Kind, Policy, Role};
use isthmus_model::Secret;
use serde::{Deserialize, Serialize};

use crate::common::error::{Code, Error};
use crate::common::keys::{AccessKey, AccessKeys};

/// What tokens are encrypted for.
const PURPOSE: &str = "session tokens";

/// How long a connection reuses a decrypted token. The key ring may lose its key meanwhile.
const REUSED_FOR: Duration = Duration::from_secs(1);

/// A role as somebody has assumed it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Assumed {
    pub(crate) vhost: String,
    pub(crate) role: String,
    /// See [`Role::created_ms`].
    pub(crate) created_ms: i64,
    pub(crate) session: String,
    /// Whose permissions the caller had: not the key's owner's, if it came by another role.
    pub(crate) by: String,
    /// The session policy.
    pub(crate) policy: Option<String>,
    #[serde(skip)]
    pub(crate) parsed: OnceLock<Policy>,
}

impl Assumed {
    /// The role as it is now; `None` if it was deleted.
    pub(crate) fn current(&self, keys: &dyn AccessKeys) -> Option<Arc<Role>> {
        keys.role(&self.vhost, &self.role).filter(|role| role.created_ms == self.created_ms)
    }

    /// The user whose permissions bound the session.
    pub(crate) fn user<'a>(&'a self, role: &'a Role) -> &'a str {
        role.user.as_deref().unwrap_or(&self.by)
    }

    pub(crate) fn policy(&self) -> Option<&Policy> {
        let text = self.policy.as_ref()?;
        Some(self.parsed.get_or_init(|| Policy::stored(text, Kind::Identity)))
    }

    /// The session's unique id, in AWS's form.
    pub(crate) fn id(&self) -> String {
        isthmus_iam::session_id(self.created_ms, &self.session)
    }
}

/// What a token grants.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Grant {
    /// The id of the access key that the session depends on.
    pub(crate) key: String,
    /// That key's [`AccessKey::revision`].
    pub(crate) revision: u64,
    pub(crate) issued_s: i64,
    pub(crate) expires_s: i64,
    pub(crate) assumed: Option<Assumed>,
    /// The earlier role in a chain that acts as [`Assumed::by`]. It is deleted with that user, which
    /// keeps the session from acting as a new user of the same name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) via: Option<Assumed>,
}

/// Temporary credentials, and what they grant.
pub(crate) struct Session {
    pub(crate) id: String,
    pub(crate) secret: Secret,
    pub(crate) token: String,
    pub(crate) grant: Grant,
    opened: Instant,
}

impl Session {
    /// Makes new credentials; `None` if the system gives no random numbers.
    pub(crate) fn issue(keys: &dyn AccessKeys, grant: Grant) -> Option<Session> {
        let mut random = [0; 28];
        getrandom::fill(&mut random).ok()?;
        let id = format!("ASIA{}", hex::encode_upper(&random[..8]));
        let secret = hex::encode(&random[8..]);
        let plain = serde_json::to_vec(&(&secret, &grant)).ok()?;
        let token = URL_SAFE_NO_PAD.encode(keys.seal(PURPOSE, &id, &plain)?);
        Some(Session { id, secret: Secret(secret), token, grant, opened: Instant::now() })
    }

    /// Decrypts a token; `None` if this cluster has not issued it for the key `id`.
    pub(crate) fn open(keys: &dyn AccessKeys, id: &str, token: &str) -> Option<Session> {
        let plain = keys.open(PURPOSE, id, &URL_SAFE_NO_PAD.decode(token).ok()?)?;
        let (secret, grant) = serde_json::from_slice(&plain).ok()?;
        let (id, token) = (id.to_owned(), token.to_owned());
        Some(Session { id, secret: Secret(secret), token, grant, opened: Instant::now() })
    }

    /// Whether it can serve another request with this key and token.
    pub(crate) fn is_reusable(&self, id: &str, token: &str) -> bool {
        self.id == id && self.token == token && self.opened.elapsed() < REUSED_FOR
    }

    /// # Errors
    /// If it has expired.
    pub(crate) fn check_time(&self, now_s: i64) -> Result<(), Error> {
        if now_s < self.grant.expires_s {
            return Ok(());
        }
        Err(Error::new(Code::ExpiredToken, "The security token included in the request is expired"))
    }
}

/// The credentials that a request names. Its signature is not verified yet.
pub(crate) struct Credentials {
    pub(crate) key: AccessKey,
    pub(crate) session: Option<Arc<Session>>,
    pub(crate) role: Option<Arc<Role>>,
}

impl Credentials {
    /// Those of a session; `None` if its access key or its role is gone.
    pub(crate) fn of_session(keys: &dyn AccessKeys, session: Arc<Session>) -> Option<Credentials> {
        let Grant { key, revision, assumed, via, .. } = &session.grant;
        keys.find(key).filter(|key| key.revision == *revision)?;
        let role = match assumed {
            Some(assumed) => Some(assumed.current(keys)?),
            None => None,
        };
        if let (Some(via), Some(assumed), Some(role)) = (via, assumed, &role)
            && role.user.is_none()
        {
            via.current(keys).filter(|earlier| earlier.user.as_deref() == Some(&*assumed.by))?;
        }
        let key = AccessKey { secret: session.secret.clone(), revision: *revision };
        Some(Credentials { key, session: Some(session), role })
    }
}
