//! Reads password files, and the clients of the dynamic security plugin.

use std::collections::BTreeMap;

use isthmus_auth::{FilePassword, PasswordFile, PasswordHash};
use serde_json::Value;

use crate::conf::Objects;
use crate::{Error, Origin, Outcome, Plan, SourceFile};

/// Hashes by user name.
pub(super) type Passwords = BTreeMap<String, (Origin, PasswordHash)>;

/// Like Mosquitto, skips the lines that it cannot use.
pub(super) fn read(file: &SourceFile, plan: &mut Plan) -> Passwords {
    let mut passwords = Passwords::new();
    for (line, number) in file.text.lines().zip(1..) {
        let origin = file.line(number);
        match PasswordFile::Mosquitto.read(line).map(|mut users| users.pop()) {
            Ok(Some((name, FilePassword::Hash(hash)))) => {
                if let Some((earlier, _)) = passwords.insert(name.clone(), (origin, hash)) {
                    let detail = format!("is overridden by line {number}");
                    plan.note(Outcome::Changed, earlier, format!("user {name}"), detail);
                }
            }
            Ok(_) => {}
            Err(errors) => {
                for error in errors {
                    let detail = format!("is not imported: {}", error.what);
                    plan.note(Outcome::Manual, origin.clone(), "password line", detail);
                }
            }
        }
    }
    passwords
}

/// The clients of `dynamic-security.json` that can log in with a password alone.
pub(super) fn read_dynamic(file: &SourceFile, plan: &mut Plan) -> Result<Passwords, Error> {
    let mut passwords = Passwords::new();
    for (section, objects) in Objects::read(file)?.sections {
        for (origin, object) in objects {
            let (kind, field) = match &*section {
                "clients" => ("client", "username"),
                "groups" => ("group", "groupname"),
                "roles" => ("role", "rolename"),
                other => (other, "name"),
            };
            let name = object[field].as_str().unwrap_or_default();
            let (outcome, detail) = match (kind, hash(&object)) {
                ("client", _) if object["disabled"] == true => {
                    (Outcome::Changed, "is disabled, and not imported")
                }
                ("client", Some(hash)) if object.get("clientid").is_none() && !name.is_empty() => {
                    passwords.insert(name.to_owned(), (origin, hash));
                    continue;
                }
                ("client", _) => (
                    Outcome::Manual,
                    "is not imported: it has no password, or is tied to a client id",
                ),
                _ => (Outcome::Manual, "is not imported; give its clients topic permissions"),
            };
            plan.note(outcome, origin, format!("{kind} {name}"), detail);
        }
    }
    Ok(passwords)
}

fn hash(client: &Value) -> Option<PasswordHash> {
    let text = match client["encoded_password"].as_str() {
        Some(encoded) => encoded.to_owned(),
        None => {
            let (salt, hash) = (client["salt"].as_str()?, client["password"].as_str()?);
            format!("$7${}${salt}${hash}", client["iterations"].as_u64()?)
        }
    };
    PasswordHash::read(&text, None).ok()
}
