//! Users and their passwords.

use std::collections::{BTreeSet, HashSet};

use isthmus_auth::{FilePassword, HashCost, Hashing, PasswordHash};
use serde_json::json;

use super::listeners::ClientAuth;
use super::placeholders::is_unresolved;
use crate::{Origin, Outcome, Plan};

/// The defaults of `[auth]`.
const COST: HashCost = HashCost {
    memory_kib: 19 << 10,
    iterations: 2,
    lanes: 1,
    password_bytes_max: 256,
    give_back: || {},
};

pub(crate) enum Login {
    Password(FilePassword),
    /// The password cannot be imported, for this reason.
    Unknown(String),
    Certificate,
    Anonymous,
}

pub(crate) struct User {
    /// Its name in Isthmus. With a certificate, that is the subject.
    pub(crate) name: String,
    pub(crate) source_name: String,
    pub(crate) login: Login,
    pub(crate) groups: BTreeSet<String>,
    pub(crate) origin: Origin,
    /// Whether it is unknown if the old broker accepts this user.
    pub(crate) is_assumed: bool,
    /// Whether clients with unknown or wrong credentials also become this anonymous user.
    pub(crate) accepts_any_credentials: bool,
    /// TLS listeners with at least this requirement use another realm, which lacks this user.
    pub(crate) refused_from: Option<ClientAuth>,
}

impl User {
    pub(crate) fn new(name: &str, login: Login, groups: &str, origin: Origin) -> User {
        let groups = super::list(groups).map(str::to_owned).collect();
        let (name, source_name) = (name.to_owned(), name.to_owned());
        User {
            name,
            source_name,
            login,
            groups,
            origin,
            is_assumed: false,
            accepts_any_credentials: false,
            refused_from: None,
        }
    }
}

/// The user for a broker that checks no credentials.
pub(crate) fn without_authentication(plan: &mut Plan, origin: Origin) -> User {
    let detail = "As in the old broker, anyone can connect: with auth.anonymous_fallback, any \
                  credentials log in as the anonymous user. Turn it off once clients have users.";
    plan.note(Outcome::Changed, origin.clone(), "no authentication", detail);
    plan.set("auth.guest", true);
    User { accepts_any_credentials: true, ..User::new("anonymous", Login::Anonymous, "", origin) }
}

/// Defines the users, and returns those that exist then. Of two with one name, the later one counts.
pub(crate) fn define(plan: &mut Plan, mut users: Vec<User>) -> Vec<User> {
    let is_anonymous = |user: &User| matches!(user.login, Login::Anonymous);
    let named: HashSet<_> =
        users.iter().filter(|user| !is_anonymous(user)).map(|user| user.name.clone()).collect();
    for user in users.iter_mut().filter(|user| is_anonymous(user)) {
        // Anonymous clients must not get the permissions of a namesake, or of the administrator.
        while named.contains(&user.name) || user.name == isthmus_auth::GUEST {
            user.name.push_str("-anonymous");
        }
    }
    let mut seen = HashSet::new();
    users.reverse();
    users.retain(|user| {
        let problem = if user.name.trim().is_empty() || is_unresolved(&user.name) {
            "Its name is missing, so it was not imported."
        } else if !seen.insert(user.name.clone()) {
            "A later entry has the same name, so this one was not imported."
        } else {
            return true;
        };
        plan.note(Outcome::Manual, user.origin.clone(), format!("user {}", user.name), problem);
        false
    });
    users.reverse();
    users.iter().for_each(|user| define_user(plan, user));
    users
}

fn hash(password: &FilePassword) -> Result<PasswordHash, String> {
    match password {
        FilePassword::Hash(hash) => Ok(hash.clone()),
        FilePassword::Plain(text) => Hashing::new(COST)
            .and_then(|hashing| hashing.hash(text.as_bytes()))
            .map_err(|error| error.to_string()),
    }
}

fn define_user(plan: &mut Plan, user: &User) {
    let name = &user.name;
    let mut definition = json!({ "name": name, "password_hash": "", "tags": [] });
    let without_password = |why: &str| {
        let detail = format!("It has no password: {why}. Set one in the console or with the CLI.");
        (Outcome::Manual, detail)
    };
    let (mut outcome, mut detail) = match &user.login {
        Login::Password(password) => match hash(password) {
            Ok(hash) => {
                definition["password_hash"] = hash.text().into();
                definition["hashing_algorithm"] = hash.algorithm().into();
                if let FilePassword::Plain(text) = password {
                    plan.for_start.passwords.insert(hash.text(), text.clone());
                }
                (Outcome::Same, "It keeps its password, which is stored as a hash.".to_owned())
            }
            Err(why) => without_password(&why),
        },
        Login::Unknown(why) => without_password(why),
        Login::Certificate => {
            (Outcome::Changed, format!("It is named after its certificate's subject: {name}."))
        }
        Login::Anonymous => {
            (Outcome::Changed, format!("Clients without credentials log in as the user {name}."))
        }
    };
    if user.is_assumed {
        definition["loopback_only"] = true.into();
        outcome = outcome.max(Outcome::Changed);
        detail += " Without login.config, it can log in only from the broker's machine.";
    }
    if name.contains(':') && matches!(user.login, Login::Password(_) | Login::Unknown(_)) {
        outcome = Outcome::Manual;
        detail += " A colon selects a virtual host in OpenWire and MQTT logins, so rename it.";
    }
    plan.define("users", definition);
    plan.note(outcome, user.origin.clone(), format!("user {}", user.source_name), detail);
}
