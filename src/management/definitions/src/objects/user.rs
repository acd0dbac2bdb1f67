//! Users.

use isthmus_auth::{GUEST, Hashing, PasswordHash, User};
use isthmus_broker::Settings;
use isthmus_model::{SettingKey, SettingKind, Table, json as convert};
use serde::{Deserialize, Deserializer, de};
use serde_json::{Map, Value};

use super::lenient::object;
use crate::Error;

/// The longest name of a user, in bytes. RabbitMQ has no limit, and distinguished names of
/// certificates can be long; but a name that does not fit into the frame of an AMQP login is of no
/// use.
const NAME_BYTES_MAX: usize = 4096;

/// A user: RabbitMQ's fields, and `loopback_only`.
#[derive(Debug, Default, Deserialize)]
pub struct UserBody {
    pub(crate) name: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) password_hash: Option<String>,
    pub(crate) hashing_algorithm: Option<String>,
    /// `None` if the field is absent.
    #[serde(default, deserialize_with = "tags")]
    pub tags: Option<Vec<String>>,
    /// If absent, it stays as it was: RabbitMQ has this in its configuration and does not export
    /// it.
    pub(crate) loopback_only: Option<bool>,
    /// Stored apart from the user, so [`definition`] ignores them.
    #[serde(default, deserialize_with = "object")]
    pub limits: Map<String, Value>,
}

impl UserBody {
    /// Whether this is an administrator who will be able to log in.
    pub(crate) fn is_usable_administrator(&self) -> bool {
        let has_name = self.name.as_deref().is_some_and(|name| check_name(name).is_ok());
        let has_password = match (self.password.as_deref(), self.stored_hash()) {
            (Some(password), Ok(None)) => !password.is_empty(),
            (None | Some(""), Ok(Some(hash))) => hash != PasswordHash::None,
            _ => false,
        };
        has_name && has_password && self.tags.iter().flatten().any(|tag| tag == "administrator")
    }

    /// The password's hash, if the body has one.
    ///
    /// # Errors
    /// Why it cannot be used.
    pub(crate) fn stored_hash(&self) -> Result<Option<PasswordHash>, String> {
        let hash = |text| PasswordHash::read(text, self.hashing_algorithm.as_deref());
        let hash = self.password_hash.as_deref().map(hash).transpose();
        hash.map_err(|what| format!("password_hash {what}"))
    }
}

/// Tags: a list, or a string separated by commas.
fn tags<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    let tags = match Value::deserialize(deserializer)? {
        Value::Null => Vec::new(),
        Value::String(text) => text.split(',').map(str::to_owned).collect(),
        list => Vec::<String>::deserialize(list).map_err(de::Error::custom)?,
    };
    let tags = tags.iter().map(|tag| tag.trim()).filter(|tag| !tag.is_empty());
    Ok(Some(tags.map(str::to_owned).collect()))
}

fn check_name(name: &str) -> Result<(), Error> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(Error::Invalid(format!(
            "a user's name must be 1 to {NAME_BYTES_MAX} bytes without control characters"
        )));
    }
    Ok(())
}

/// The user that `body` describes, who was `before`. Hashes the password, which blocks for about 20
/// ms.
///
/// # Errors
/// If the name, the password or its hash is invalid.
pub fn definition(
    hashing: &Hashing,
    before: Option<&User>,
    name: &str,
    body: UserBody,
) -> Result<User, Error> {
    check_name(name)?;
    let stored = body.stored_hash().map_err(Error::Invalid)?;
    let password_hash = match (body.password, stored) {
        (Some(_), Some(_)) => {
            let text = "give password or password_hash, not both";
            return Err(Error::Invalid(text.to_owned()));
        }
        (Some(password), None) => {
            hashing.hash(password.as_bytes()).map_err(|error| Error::Invalid(error.to_string()))?
        }
        (None, Some(hash)) => hash,
        // As in RabbitMQ, such a user can log in only by other means.
        (None, None) => PasswordHash::None,
    };
    let before = before.map(|user| user.loopback_only);
    let loopback_only = body.loopback_only.or(before).unwrap_or(name == GUEST);
    Ok(User { password_hash, tags: body.tags.unwrap_or_default(), loopback_only })
}

/// All users, with their limits.
pub fn all(settings: &Settings) -> Vec<Value> {
    let users = settings.of_kind(SettingKind::User).map(|(key, table)| {
        let limits = SettingKey::global(SettingKind::UserLimit, &key.name);
        to_json(&key.name, table, settings.get(&limits).map(|limits| &**limits))
    });
    users.collect()
}

/// One user, with its limits.
pub fn to_json(name: &str, table: &Table, limits: Option<&Table>) -> Value {
    let mut user = convert::object(table);
    user["name"] = name.into();
    user["limits"] = limits.map_or_else(|| Value::Object(Map::new()), convert::object);
    user
}

/// The user to whom a setting belongs, and with whom it goes.
pub fn owner<'s>(key: &'s SettingKey, value: &'s Table) -> Option<&'s str> {
    match key.kind {
        SettingKind::Permission
        | SettingKind::TopicPermission
        | SettingKind::UserLimit
        | SettingKind::IdentityPolicy => Some(&key.name),
        SettingKind::AccessKey | SettingKind::Role => value.get("user")?.as_str(),
        _ => None,
    }
}
