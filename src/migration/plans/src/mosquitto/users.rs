//! Users and their permissions. They apply at every listener, so each gets what all listeners allow.

use std::collections::BTreeMap;
use std::path::PathBuf;

use isthmus_auth::PasswordHash;
use isthmus_definitions::{Document, preview};
use serde_json::{Value, json};

use super::VHOST;
use super::acl::{self, Access, Acl};
use super::file::Config;
use super::listeners::Listener;
use super::passwords::{self, Passwords};
use super::patterns::{Client, Identity, allowed};
use crate::conf::{self, Entry};
use crate::{Error, Files, Origin, Outcome, Plan, SourceFile};

/// A listener with the content of its files.
struct Gate<'a> {
    listener: &'a Listener<'a>,
    passwords: Option<&'a Passwords>,
    acl: Option<&'a Acl>,
    /// Whether its permissions are unknown.
    is_unknown: bool,
}

impl Gate<'_> {
    fn hash(&self, name: &str) -> Option<&PasswordHash> {
        self.passwords?.get(name).map(|(_, hash)| hash)
    }

    fn takes_any_name(&self) -> bool {
        self.listener.allows_anonymous && self.listener.security.password_file.is_none()
    }

    /// Whether any client may do anything.
    fn is_open(&self) -> bool {
        self.takes_any_name()
            && self.acl.is_none()
            && !self.is_unknown
            && !self.listener.needs_certificate
    }

    /// Whether Mosquitto admits a client with this name and password.
    fn admits(&self, name: &str, hash: &PasswordHash) -> bool {
        self.takes_any_name()
            || self.listener.has_certificate_logins
            || self.hash(name) == Some(hash)
    }
}

pub(super) fn plan(
    config: &Config,
    listeners: &[Listener<'_>],
    files: &Files<'_>,
    plan: &mut Plan,
) -> Result<(), Error> {
    let find = |entry: Option<&Entry>| config.find(entry?, files);
    let (mut passwords, mut acls) = (BTreeMap::new(), BTreeMap::new());
    for security in listeners.iter().map(|listener| &listener.security) {
        if let Some(file) = unread(find(security.password_file), &passwords, files)? {
            passwords.insert(file.path.clone(), passwords::read(&file, plan));
        }
        if let Some(file) = unread(find(security.acl_file), &acls, files)? {
            acls.insert(file.path.clone(), acl::read(&file, files, plan)?);
        }
    }
    let gates: Vec<Gate<'_>> = listeners
        .iter()
        .map(|listener| {
            let security = &listener.security;
            let acl: Option<&Acl> = find(security.acl_file).and_then(|path| acls.get(&path));
            let is_acl_unknown =
                security.acl_file.is_some() && acl.is_none_or(|acl| acl.is_incomplete);
            let passwords = find(security.password_file).and_then(|path| passwords.get(&path));
            Gate {
                listener,
                passwords,
                acl,
                is_unknown: security.has_unknown_check || is_acl_unknown,
            }
        })
        .collect();
    gates.iter().for_each(describe_files);
    if !acls.is_empty() {
        plan.set("mqtt.authorize_deliveries", true);
        plan.set("mqtt.acknowledge_forbidden", true);
    }
    let mut users = named(&gates);
    for (name, (origin, hash)) in &users {
        plan_user(name, origin, hash, &gates, plan);
    }
    for entry in config.entries.iter().filter(|entry| entry.subject == "plugin_opt_config_file") {
        let Some(file) = unread(find(Some(entry)), &passwords, files)? else { continue };
        entry.say(
            Outcome::Manual,
            "its clients are imported, but not its roles, groups and default access",
        );
        for (name, (origin, hash)) in passwords::read_dynamic(&file, plan)? {
            let detail =
                "is imported with its password, but without permissions; set those of its roles";
            plan.note(Outcome::Manual, origin.clone(), format!("client {name}"), detail);
            if users.insert(name.clone(), (origin, hash.clone())).is_none() {
                define_user(&name, &hash, false, plan);
            }
        }
    }
    plan_devices(&gates, &users, config.main.origin(), plan);
    plan_anonymous(&gates, &users, plan);
    if gates.is_empty() || !gates.iter().all(Gate::is_open) {
        // Mosquitto has no administrator to migrate, and its clients need none.
        plan.set("auth.guest", false);
    }
    Ok(())
}

fn unread<T>(
    path: Option<PathBuf>,
    read: &BTreeMap<PathBuf, T>,
    files: &Files<'_>,
) -> Result<Option<SourceFile>, Error> {
    path.filter(|path| !read.contains_key(path)).map(|path| files.read(&path)).transpose()
}

fn describe_files(gate: &Gate<'_>) {
    const COPY: &str = "the file was not found; copy it next to the configuration, with its \
                        folder if two files have one name, and plan again";
    let security = &gate.listener.security;
    match (security.password_file, gate.passwords) {
        (Some(entry), Some(_)) => entry.say(Outcome::Same, "its users keep their passwords"),
        (Some(entry), None) => entry.say(Outcome::Manual, format!("no users are imported: {COPY}")),
        (None, _) => {}
    }
    match (security.acl_file, gate.acl) {
        (Some(entry), Some(_)) => entry.say(
            Outcome::Changed,
            "becomes topic permissions, which are checked at delivery. A forbidden publish at QoS 1 or 2 \
             disconnects an MQTT 3.1.1 client",
        ),
        (Some(entry), None) => entry.say(Outcome::Manual, format!("no client gets permissions: {COPY}")),
        (None, _) => {}
    }
}

/// The users of the password files, and those that only an ACL names.
fn named(gates: &[Gate<'_>]) -> Passwords {
    let mut users = Passwords::new();
    // Mosquitto ignores passwords where the name comes from a certificate.
    let mut by_priority: Vec<_> = gates.iter().collect();
    by_priority.sort_by_key(|gate| gate.listener.has_certificate_logins);
    for gate in by_priority {
        for (name, (origin, hash)) in gate.passwords.into_iter().flatten() {
            let is_used = !gate.listener.has_certificate_logins;
            let hash = if is_used { hash.clone() } else { PasswordHash::None };
            users.entry(name.clone()).or_insert((origin.clone(), hash));
        }
    }
    for (name, (origin, _)) in gates.iter().filter_map(|gate| gate.acl).flat_map(|acl| &acl.users) {
        users.entry(name.clone()).or_insert((origin.clone(), PasswordHash::None));
    }
    users
}

fn plan_user(
    name: &str,
    origin: &Origin,
    hash: &PasswordHash,
    gates: &[Gate<'_>],
    plan: &mut Plan,
) {
    let subject = format!("user {name}");
    if name.len() > 4096 || name.contains(char::is_control) {
        let detail = "is not imported: its name is too long, or has control characters";
        plan.note(Outcome::Unsupported, origin.clone(), "user", detail);
        return;
    }
    let has_password = *hash != PasswordHash::None;
    let (admitting, refusing): (Vec<_>, Vec<_>) =
        gates.iter().partition(|gate| !has_password || gate.admits(name, hash));
    let verifying = || gates.iter().filter(|gate| gate.hash(name) == Some(hash));
    let is_local = has_password && verifying().all(|gate| gate.listener.is_loopback);
    // A certificate listener ignores passwords, so it gives a local user no remote access.
    let is_refused = refusing.iter().any(|gate| !gate.listener.is_loopback)
        || is_local && admitting.iter().any(|gate| gate.listener.has_certificate_logins);
    define_user(name, hash, is_refused, plan);
    let granted = grant(name, Identity::User(name), &admitting, plan);
    let has_certificate = gates.iter().any(|gate| gate.listener.has_certificate_logins);
    let (outcome, detail) = match granted {
        Err(why) => (Outcome::Manual, why),
        _ if is_refused && is_local => {
            (Outcome::Changed, "can log in only from the broker's machine, as at its listener")
        }
        _ if is_refused => (
            Outcome::Manual,
            "can log in only from the broker's machine, because some listeners refuse it; set \
             loopback_only to false if it may use all",
        ),
        _ if !has_password && !has_certificate => {
            (Outcome::Manual, "is in no password file, and cannot log in until you set a password")
        }
        Ok(Granted::Narrower) => {
            (Outcome::Changed, "gets only what the ACLs of all its listeners allow")
        }
        Ok(Granted::Same) if has_password => (Outcome::Same, "keeps its password and its topics"),
        Ok(Granted::Same) => (Outcome::Same, "logs in with its certificate, and keeps its topics"),
    };
    // Mosquitto has no password for it either.
    plan.note(outcome, origin.clone(), subject, detail).is_advisory =
        granted.is_ok() && !is_refused && !has_password;
}

/// Gives certificates that no file names the `pattern` rules, through a template.
fn plan_devices(gates: &[Gate<'_>], users: &Passwords, origin: Origin, plan: &mut Plan) {
    let gates: Vec<_> = gates.iter().filter(|gate| gate.listener.template_ca.is_some()).collect();
    let Some(ca) = gates.first().and_then(|gate| gate.listener.template_ca) else { return };
    let name = conf::unused_name("devices", |name| users.contains_key(name));
    // Without the tag, a named user's certificate would get the template instead of its own rules.
    let named = plan.definitions.get_mut("users").and_then(Value::as_array_mut);
    for user in named.into_iter().flatten() {
        user["tags"] = json!([format!("certificate:{name}")]);
    }
    define_user(&name, &PasswordHash::None, false, plan);
    plan.set(&format!("auth.certificate_templates.{name}"), ca);
    plan.set("auth.any_device_client_id", true);
    let (outcome, detail) = match grant(&name, Identity::Device, &gates, plan) {
        Ok(_) => (Outcome::Changed, "has the permissions of certificates that no file names"),
        Err(why) => (Outcome::Manual, why),
    };
    plan.note(outcome, origin, format!("template {name}"), detail);
}

fn plan_anonymous(gates: &[Gate<'_>], users: &Passwords, plan: &mut Plan) {
    // The setting applies to all listeners, and drops the name that an ACL would need.
    let mut anonymous = gates.iter().filter(|gate| gate.listener.allows_anonymous).peekable();
    let accepts_any = anonymous.peek().is_some() && anonymous.all(Gate::is_open);
    if accepts_any {
        plan.set("auth.anonymous_fallback", true);
    }
    let mut by_name: BTreeMap<&str, Vec<&Gate<'_>>> = BTreeMap::new();
    gates.iter().for_each(|gate| by_name.entry(gate.listener.name).or_default().push(gate));
    for (listener, gates) in by_name {
        let name =
            conf::unused_name(&format!("anonymous-{listener}"), |name| users.contains_key(name));
        let granted = gates.iter().all(|gate| gate.listener.allows_anonymous).then(|| {
            define_user(&name, &PasswordHash::None, false, plan);
            plan.set(&format!("listeners.anonymous_users.{listener}"), name.as_str());
            grant(&name, Identity::Anonymous, &gates, plan)
        });
        for Gate { listener, .. } in gates {
            let Some(entry) = listener.security.allow_anonymous else { continue };
            match granted {
                _ if !listener.allows_anonymous => entry.say(Outcome::Same, "clients must log in"),
                None => entry.say(
                    Outcome::Manual,
                    "anonymous clients are refused, because listeners with other rules were merged",
                ),
                Some(Err(why)) => entry.say(Outcome::Manual, format!("the anonymous user {why}")),
                Some(Ok(_)) if listener.security.password_file.is_some() => {
                    entry.say(Outcome::Same, "becomes listeners.anonymous_users");
                }
                Some(Ok(_)) if accepts_any => entry.say(
                    Outcome::Same,
                    "becomes listeners.anonymous_users and auth.anonymous_fallback",
                ),
                Some(Ok(_)) => entry.say(
                    Outcome::Changed,
                    "becomes listeners.anonymous_users. Mosquitto also accepted any user name and \
                     password; create the users that clients send",
                ),
            }
        }
    }
}

fn define_user(name: &str, hash: &PasswordHash, loopback_only: bool, plan: &mut Plan) {
    let mut user = json!({ "name": name, "password_hash": hash.text(), "tags": [], "loopback_only": loopback_only });
    if *hash != PasswordHash::None {
        user["hashing_algorithm"] = hash.algorithm().into();
    }
    plan.define("users", user);
}

#[derive(Clone, Copy)]
enum Granted {
    Same,
    Narrower,
}

/// Gives `user` the topics that `identity` has at all `gates`, and no queue or other exchange.
fn grant(
    user: &str,
    identity: Identity<'_>,
    gates: &[&Gate<'_>],
    plan: &mut Plan,
) -> Result<Granted, &'static str> {
    if gates.iter().any(|gate| gate.is_unknown) {
        return Err("gets no permissions, because not all of Mosquitto's rules could be read");
    }
    let clients: Vec<Client<'_>> = gates
        .iter()
        .filter_map(|gate| {
            Some(Client { acl: gate.acl?, identity, has_name_as_id: gate.listener.has_name_as_id })
        })
        .collect();
    let mut topics = Vec::new();
    if !clients.is_empty() {
        topics.push((
            "amq.topic",
            allowed(&clients, Access::Write, false),
            allowed(&clients, Access::Read, false),
        ));
        topics.push(("amq.mqtt.system", String::new(), allowed(&clients, Access::Read, true)));
    }
    if topics.iter().any(|(_, write, read)| !fits(write) || !fits(read)) {
        return Err(
            "gets no permissions, because its rules are too many for one pattern; merge them with wildcards",
        );
    }
    for (exchange, write, read) in topics {
        let permission = json!({ "user": user, "vhost": VHOST, "exchange": exchange, "write": write, "read": read });
        plan.define("topic_permissions", permission);
    }
    let (write, read) = (r"^amq\.topic$", r"^amq\.(topic|mqtt\.system)$");
    plan.define(
        "permissions",
        json!({ "user": user, "vhost": VHOST, "configure": "", "write": write, "read": read }),
    );
    let file = |gate: &&Gate<'_>| gate.acl.map(std::ptr::from_ref);
    let is_same = gates.windows(2).all(|pair| file(&pair[0]) == file(&pair[1]));
    Ok(if is_same { Granted::Same } else { Granted::Narrower })
}

/// Whether the broker accepts a pattern of this size.
fn fits(pattern: &str) -> bool {
    // Compiling every pattern would take most of the time.
    if pattern.len() < 2000 {
        return true;
    }
    let permission =
        json!({ "user": "u", "vhost": VHOST, "exchange": "e", "write": pattern, "read": "" });
    let mut document = Document::default();
    document.push("users", json!({ "name": "u" }));
    document.push("topic_permissions", permission);
    preview(document, VHOST, &|_| Default::default()).is_ok_and(|left_out| left_out.is_empty())
}
