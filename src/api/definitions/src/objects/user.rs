//! Users.

use isthmus_api::common::Object;
use isthmus_api::users::{self as api, PutUser};
use isthmus_auth::{GUEST, Hashing, LOCAL_ADMIN, Membership, PasswordHash, Stamp, Team, User};
use isthmus_broker::Settings;
use isthmus_model::{SettingKey, SettingKind, Table, json};

use super::{is_set, text, texts, to_object};
use crate::Error;

/// The longest name of a user, in bytes. RabbitMQ has no limit, and distinguished names of
/// certificates can be long; but a name that does not fit into the frame of an AMQP login is of no
/// use.
const NAME_BYTES_MAX: usize = 4096;

/// Whether this is an administrator who will be able to log in.
pub(crate) fn is_usable_administrator(body: &PutUser) -> bool {
    let has_name = body.name.as_deref().is_some_and(|name| check_name(name).is_ok());
    let has_password = match (body.password.as_deref(), stored_hash(body)) {
        (Some(password), Ok(None)) => !password.is_empty(),
        (None | Some(""), Ok(Some(hash))) => hash != PasswordHash::None,
        _ => false,
    };
    has_name && has_password && body.tags.iter().flatten().any(|tag| tag == "administrator")
}

/// The password's hash, if the body has one.
///
/// # Errors
/// Why it cannot be used.
pub(crate) fn stored_hash(body: &PutUser) -> Result<Option<PasswordHash>, String> {
    let hash = |text| PasswordHash::read(text, body.hashing_algorithm.as_deref());
    let hash = body.password_hash.as_deref().map(hash).transpose();
    hash.map_err(|what| format!("password_hash {what}"))
}

fn check_name(name: &str) -> Result<(), Error> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(Error::Invalid(format!(
            "a user's name must be 1 to {NAME_BYTES_MAX} bytes without control characters"
        )));
    }
    Ok(())
}

/// The user that `body` describes, who was `before`. Hashes the password, which blocks for up to 40
/// ms. Limits are a setting of their own, and are ignored.
///
/// # Errors
/// If the name, the password or its hash is invalid.
pub fn definition(
    hashing: &Hashing,
    before: Option<&User>,
    name: &str,
    body: PutUser,
) -> Result<User, Error> {
    check_name(name)?;
    if name == LOCAL_ADMIN && before.is_none() {
        return Err(Error::Invalid(format!("{name} is reserved for the local credential")));
    }
    let invalid = |error: &dyn std::fmt::Display| Error::Invalid(error.to_string());
    let stored = stored_hash(&body).map_err(Error::Invalid)?;
    let password_hash = match (&body.password, stored) {
        (Some(_), Some(_)) => {
            let text = "give password or password_hash, not both";
            return Err(Error::Invalid(text.to_owned()));
        }
        // Tools set the same password again and again, which must not end the user's logins.
        (Some(password), None) => {
            match before.filter(|old| hashing.matches(password.as_bytes(), &old.password_hash)) {
                Some(before) => before.password_hash.clone(),
                None => hashing.hash(password.as_bytes()).map_err(|error| invalid(&error))?,
            }
        }
        (None, Some(hash)) => hash,
        // As in RabbitMQ, such a user can log in only by other means.
        (None, None) => PasswordHash::None,
    };
    let stamp = match before {
        Some(before) if before.password_hash == password_hash => before.stamp,
        Some(before) => Stamp::new(before.stamp.user, &password_hash),
        None => Stamp::random(&password_hash).map_err(|error| invalid(&error))?,
    };
    let team = membership(before, body.team.as_deref(), body.team_limits)?;
    let before = before.map(|user| user.loopback_only);
    let loopback_only = body.loopback_only.or(before).unwrap_or(name == GUEST);
    Ok(User { password_hash, tags: body.tags.unwrap_or_default(), loopback_only, stamp, team })
}

/// The team of a user who was `before`. What is not given stays.
///
/// # Errors
/// If a limit is invalid, or there is no team to have limits.
pub fn membership(
    before: Option<&User>,
    vhost: Option<&str>,
    limits: Option<Object>,
) -> Result<Option<Box<Membership>>, Error> {
    let old = before.and_then(|user| user.team.as_deref());
    let limits = limits.map(|given| Membership::read_limits(&json::table(given))).transpose();
    let limits = limits.map_err(|error| Error::Invalid(error.to_string()))?;
    match vhost.or(old.map(|old| &*old.vhost)).filter(|vhost| !vhost.is_empty()) {
        Some(vhost) => {
            let limits = limits.or_else(|| Some(old?.limits.clone())).unwrap_or_default();
            Ok(Some(Box::new(Membership { vhost: vhost.into(), limits })))
        }
        None if limits.is_none_or(|limits| limits.is_empty()) => Ok(None),
        None => Err(Error::Invalid("team_limits needs a team; use limits instead".to_owned())),
    }
}

/// Completes a user that a team has sent: it belongs to the team, and so do its limits.
///
/// # Errors
/// If the team may not change or create a user of this name.
pub fn for_team(team: &Team, name: &str, body: &mut PutUser) -> Result<(), Error> {
    body.team = Some(team.claim(name, body.team.as_deref())?.to_string());
    if !body.limits.is_empty() {
        body.team_limits.get_or_insert_default().append(&mut body.limits);
    }
    Ok(())
}

/// All users, with their limits.
pub(crate) fn all(settings: &Settings) -> Vec<api::User> {
    settings
        .of_kind(SettingKind::User)
        .map(|(key, table)| show(settings, &key.name, table))
        .collect()
}

/// One user, with its limits.
pub fn show(settings: &Settings, name: &str, table: &Table) -> api::User {
    let limits = settings.get(&SettingKey::global(SettingKind::UserLimit, name));
    let team = Membership::read(table).ok().flatten();
    let team_limits = team.iter().flat_map(|team| &team.limits);
    api::User {
        team: team.as_ref().map(|team| team.vhost.to_string()),
        team_limits: team_limits.map(|(name, value)| (name.clone(), (*value).into())).collect(),
        name: name.to_owned(),
        password_hash: text(table, "password_hash").unwrap_or_default(),
        hashing_algorithm: text(table, "hashing_algorithm").unwrap_or_default(),
        tags: texts(table, "tags"),
        loopback_only: is_set(table, "loopback_only"),
        limits: limits.map(|limits| to_object(limits)).unwrap_or_default(),
        vhosts: None,
        has_password: None,
    }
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
