//! Compares passwords, of which the broker has only hashes.

use isthmus_api::common::Object;
use isthmus_auth::{HashMemory, Hashing, PasswordHash};
use serde_json::Value;

fn password_hash(user: &Object) -> Option<PasswordHash> {
    let algorithm = user.get("hashing_algorithm").and_then(Value::as_str);
    PasswordHash::read(user.get("password_hash")?.as_str()?, algorithm).ok()
}

/// Compares the passwords of a document's users with those of the broker.
pub(super) struct Passwords {
    hashing: Hashing,
    memory: HashMemory,
    /// The users whose hashes cannot be compared.
    pub(super) unchecked: Vec<String>,
}

impl Passwords {
    pub(super) fn new(hashing: Hashing) -> Passwords {
        Passwords { hashing, memory: HashMemory::default(), unchecked: Vec::new() }
    }

    /// Leaves both users with fields that are equal unless the password changes.
    pub(super) fn compare(&mut self, old: &mut Object, new: &mut Object) {
        let Some(before) = password_hash(old) else { return };
        if let Some(plain) = new.get("password").and_then(Value::as_str).filter(|it| !it.is_empty())
        {
            if self.hashing.verify(plain.as_bytes(), Some(&before), &mut self.memory).is_err() {
                old.insert("password".to_owned(), "".into());
            }
        } else if let Some(after) = password_hash(new) {
            // The broker replaces an imported hash at the next login.
            let is_rehashed =
                matches!((&before, &after), (PasswordHash::Argon2id(_), PasswordHash::Imported(_)));
            if is_rehashed {
                self.unchecked.extend(new.get("name").and_then(Value::as_str).map(str::to_owned));
            }
            if is_rehashed || before == after {
                new.remove("password_hash");
            }
            new.remove("hashing_algorithm");
        }
    }
}
