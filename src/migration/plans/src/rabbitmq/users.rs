//! Users: the default user, passwords, `loopback_users` and anonymous clients.

use std::collections::HashMap;

use isthmus_auth::{GUEST, HashMemory, PasswordHash};
use serde_json::json;

use super::definitions::Object;
use super::permissions;
use super::source::Source;
use crate::conf::{self, Entry, Listeners};
use crate::{Outcome, Plan};

/// The subject of the item that says why guest is restricted.
pub const REMOTE_GUEST: &str = "remote logins of guest";

const NO_INTERNAL: &str =
    "is imported without its password, because the internal backend is not enabled";

pub(super) fn plan(
    source: &Source,
    listeners: &Listeners<'_>,
    has_internal_logins: bool,
    objects: &mut Vec<Object>,
    plan: &mut Plan,
) {
    let loopback = loopback_users(source);
    let is_guest_remote = !loopback.get(GUEST).copied().unwrap_or(false);
    let keeps_guest = default_user(source, is_guest_remote, objects, plan);
    for user in objects.iter_mut().filter(|object| object.is("users")) {
        hash_password(user, plan);
        let is_local =
            loopback.get(user.text("name")) == Some(&true) || user.value["loopback_only"] == true;
        user.value["loopback_only"] = is_local.into();
        if !has_internal_logins {
            user.value["password_hash"] = "".into();
            user.note(Outcome::Changed, NO_INTERNAL);
        } else if user.text("name") == GUEST && is_local {
            user.note(Outcome::Same, "can log in only from the broker's machine");
        } else if user.text("name") == GUEST && !source.is_live {
            user.note(
                Outcome::Manual,
                "can log in from other machines, as before; change its password",
            );
        }
    }
    for (name, entry) in source.below("loopback_users").into_iter().filter(|_| source.is_live) {
        let name = name.replace("\\.", ".");
        let is_defined = objects.iter().any(|it| it.is("users") && it.text("name") == name);
        if loopback[&name] && name != GUEST && !is_defined {
            let detail = "applies only to users in the definitions; create this user with \
                          loopback_only, and remove the line";
            entry.say(Outcome::Manual, detail);
        }
    }
    permissions::narrow(objects, super::settings::event_vhost(source));
    for protocol in ["mqtt", "stomp"] {
        anonymous(source, protocol, listeners, objects, plan);
    }
    // After the anonymous users are copied, because the source has asked for those.
    for user in objects.iter_mut().filter(|user| source.is_live && is_public_login(user)) {
        user.value["loopback_only"] = true.into();
        let detail = "can log in only from the broker's machine, because its password is public; \
                      to allow other machines as before, set ISTHMUS__AUTH__REMOTE_GUEST=true";
        plan.advise(user.origin.clone(), REMOTE_GUEST, detail);
    }
    if !keeps_guest || !has_internal_logins {
        let is_administrator =
            |o: &Object| o.is("users") && o.value["tags"].to_string().contains("administrator");
        let has_external = !has_internal_logins
            && plan.settings["auth"]["backends"][0].as_str() != Some("internal");
        let has_administrator =
            has_external || has_internal_logins && objects.iter().any(is_administrator);
        conf::turn_guest_off(plan, source.origin.clone(), has_administrator);
    }
}

/// Whether other machines can log in as guest with the password guest.
fn is_public_login(user: &Object) -> bool {
    user.is("users")
        && user.text("name") == GUEST
        && user.value["loopback_only"] != true
        && has_password(user, GUEST)
}

/// Whether users are restricted to local clients, by name.
fn loopback_users(source: &Source) -> HashMap<String, bool> {
    let mut users = HashMap::new();
    let (none, listed) = (source.get("loopback_users"), source.below("loopback_users"));
    users.insert(GUEST.to_owned(), none.and_then(Entry::text) != Some("none"));
    for (name, entry) in &listed {
        users.insert(name.replace("\\.", "."), entry.flag() != Some(false));
    }
    for entry in listed.iter().map(|(_, entry)| *entry).chain(none) {
        entry.say(Outcome::Same, "becomes loopback_only of the users");
    }
    users
}

/// Adds the user of RabbitMQ's first start. Returns whether Isthmus's own `guest` is just like it.
fn default_user(
    source: &Source,
    is_guest_remote: bool,
    objects: &mut Vec<Object>,
    plan: &mut Plan,
) -> bool {
    // A missing file may replace the well-known password.
    if source.has_definitions || !source.is_complete && source.get("default_pass").is_none() {
        return false;
    }
    let (mut entries, tags) =
        (source.below("default_permissions"), source.below("default_user_tags"));
    let own = ["default_user", "default_pass", "default_user_tags"]
        .map(|key| Some((key, source.get(key)?)));
    entries.extend(own.into_iter().flatten().chain(tags.iter().copied()));
    if entries.is_empty() && !is_guest_remote {
        return true;
    }
    let text = |key, default| source.get(key).map_or(Some(default), Entry::text);
    let (Some(name), Some(password)) = (text("default_user", GUEST), text("default_pass", GUEST))
    else {
        entries
            .iter()
            .for_each(|(_, entry)| entry.say(Outcome::Manual, "the default user is not created"));
        return false;
    };
    entries
        .iter()
        .for_each(|(_, entry)| entry.say(Outcome::Same, "becomes part of the default user"));
    let tags: Vec<&str> = match tags.is_empty() && own[2].is_none() {
        true => vec!["administrator"],
        false => tags
            .iter()
            .filter(|(_, entry)| entry.flag() == Some(true))
            .map(|(tag, _)| *tag)
            .collect(),
    };
    let [configure, write, read] =
        ["default_permissions.configure", "default_permissions.write", "default_permissions.read"]
            .map(|key| text(key, ".*").unwrap_or_default());
    let origin = own[0].map_or(&source.origin, |(_, entry)| &entry.origin);
    let vhost = source.default_vhost();
    plan.for_start.default_user = Some(name.to_owned());
    let user = json!({ "name": name, "password": password, "tags": tags });
    let permission = json!({ "user": name, "vhost": vhost, "configure": configure, "write": write, "read": read });
    objects.extend(
        [("users", user), ("permissions", permission)]
            .map(|(section, value)| Object::new(section, value, origin.clone())),
    );
    false
}

fn hash_password(user: &mut Object, plan: &mut Plan) {
    let Some(password) = user.remove("password") else { return };
    // As in RabbitMQ, a hash takes precedence.
    if !user.text("password_hash").is_empty() {
        return;
    }
    if password == "" {
        user.value["password_hash"] = "".into();
        return;
    }
    let password = password.as_str();
    match password.zip(password.and_then(|text| conf::hashing()?.hash(text.as_bytes()).ok())) {
        Some((password, hash)) => {
            plan.for_start.passwords.insert(hash.text(), password.to_owned());
            user.value["password_hash"] = hash.text().into();
            user.value["hashing_algorithm"] = hash.algorithm().into();
        }
        None => user.note(Outcome::Manual, "its password is too long or not text; set another"),
    }
}

/// Clients without credentials get a copy of the default user that has no tags, and no password.
fn anonymous(
    source: &Source,
    protocol: &str,
    listeners: &Listeners<'_>,
    objects: &mut Vec<Object>,
    plan: &mut Plan,
) {
    // With certificate logins, RabbitMQ refuses a certificate that names no user.
    let has_certificate_logins = source
        .get(&format!("{protocol}.ssl_cert_login"))
        .is_some_and(|entry| entry.flag() != Some(false));
    let names: Vec<String> = [protocol.to_owned(), format!("{protocol}s")]
        .into_iter()
        .filter(|name| listeners.is_open(name) && (name == protocol || !has_certificate_logins))
        .collect();
    let get = |key| {
        // The STOMP plugin does not read `anonymous_login_user`.
        let shared = source.get(&format!("anonymous_login_{key}")).filter(|_| protocol == "mqtt");
        shared.or_else(|| source.get(&format!("{protocol}.default_{key}")))
    };
    let (user, password, switch) =
        (get("user"), get("pass"), source.get(&format!("{protocol}.allow_anonymous")));
    let entries: Vec<&Entry> = [user, password, switch].into_iter().flatten().collect();
    let say = |outcome, detail| entries.iter().for_each(|entry| entry.say(outcome, detail));
    if names.is_empty() {
        return;
    }
    if switch.is_some_and(|entry| entry.flag() != Some(true))
        || user.and_then(Entry::text) == Some("none")
    {
        return say(Outcome::Same, "clients must log in");
    }
    if entries.is_empty() {
        let detail = "clients without credentials are refused, where RabbitMQ logs them in as guest; see listeners.anonymous_users";
        let subject = format!("anonymous {protocol} clients");
        plan.note(Outcome::Changed, source.origin.clone(), subject, detail);
        return;
    }
    let [name, password] = [user, password].map(|entry| entry.map_or(Some(GUEST), Entry::text));
    let found =
        objects.iter().rfind(|object| object.is("users") && Some(object.text("name")) == name);
    let Some(found) =
        found.filter(|user| password.is_some_and(|password| has_password(user, password)))
    else {
        return say(
            Outcome::Manual,
            "anonymous clients are refused: the plan has no user with this name and password",
        );
    };
    let is_taken = |name: &str| {
        objects.iter().any(|object| object.section == "users" && object.text("name") == name)
    };
    let (original, copy) =
        (found.text("name"), conf::unused_name(&format!("anonymous-{protocol}"), is_taken));
    let user = json!({ "name": copy, "password_hash": "", "tags": [], "loopback_only": found.value["loopback_only"], "limits": found.value["limits"] });
    let origin = &entries[0].origin;
    let mut copies = vec![Object::new("users", user, origin.clone())];
    let vhost = source
        .get(if protocol == "mqtt" { "mqtt.vhost" } else { "stomp.default_vhost" })
        .map_or(Some("/"), Entry::text);
    for object in objects.iter().filter(|o| o.is("permissions") || o.is("topic_permissions")) {
        if object.text("user") == original && Some(object.text("vhost")) == vhost {
            let mut value = object.value.clone();
            value["user"] = copy.as_str().into();
            for field in ["write", "read"].into_iter().filter(|_| object.is("topic_permissions")) {
                value[field] =
                    object.text(field).replace("{username}", &regex::escape(original)).into();
            }
            let wider = object.wider.clone();
            copies.push(Object { wider, ..Object::new(object.section, value, origin.clone()) });
        }
    }
    for name in names {
        plan.set(&format!("listeners.anonymous_users.{name}"), copy.as_str());
    }
    say(
        Outcome::Changed,
        "becomes listeners.anonymous_users, with a copy of the user's permissions",
    );
    objects.extend(copies);
}

fn has_password(user: &Object, password: &str) -> bool {
    let hash =
        PasswordHash::read(user.text("password_hash"), user.value["hashing_algorithm"].as_str());
    conf::hashing().is_some_and(|hashing| {
        hashing.verify(password.as_bytes(), hash.ok().as_ref(), &mut HashMemory::default()).is_ok()
    })
}
