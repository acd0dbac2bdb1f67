//! Which user and which password a login was made with (ADR 68).

use isthmus_model::{Table, Value, now_ms, users};
use sha2::{Digest, Sha256};

use crate::PasswordHash;

const PASSWORD_ID: &str = "password_id";

/// A connection or a console session lasts only while its user has the stamp that it began with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// Tells users of the same name apart. It is 0 for the default user and those of earlier releases.
    pub user: u64,
    /// A digest of the hash that was set. It stays when the broker replaces an imported hash, so
    /// neither that nor another import of the same file ends a login.
    pub password: u64,
}

fn digest(bytes: impl AsRef<[u8]>) -> u64 {
    let digest = Sha256::digest(bytes);
    u64::from_le_bytes(std::array::from_fn(|at| digest[at]))
}

impl Stamp {
    /// The stamp of the user with the ID `user`, whose password is set to `hash`.
    pub fn new(user: u64, hash: &PasswordHash) -> Stamp {
        Stamp { user, password: digest(hash.text()) }
    }

    /// The stamp of a new user.
    ///
    /// # Errors
    /// If the system gives no random numbers.
    pub fn random(hash: &PasswordHash) -> Result<Stamp, getrandom::Error> {
        Ok(Stamp::new(users::new_id(now_ms(), getrandom::u64()?), hash))
    }

    /// The stamp of a deleted user who is restored: it is the same user, but its logins have ended.
    #[must_use]
    pub fn restored(self) -> Stamp {
        Stamp { password: digest(self.password.to_le_bytes()), ..self }
    }

    pub(crate) fn read(user: &Table, hash: &PasswordHash) -> Stamp {
        let stamp = Stamp::new(users::id(user), hash);
        let stored = user.get(PASSWORD_ID).and_then(Value::as_i64).map(i64::cast_unsigned);
        Stamp { password: stored.unwrap_or(stamp.password), ..stamp }
    }

    /// The fields that [`Stamp::read`] cannot derive.
    pub(crate) fn fields(self, hash: &PasswordHash) -> impl Iterator<Item = (String, Value)> {
        let derived = Stamp::new(0, hash);
        let fields =
            [(users::ID, self.user, derived.user), (PASSWORD_ID, self.password, derived.password)];
        let own = fields.into_iter().filter(|(_, value, derived)| value != derived);
        own.map(|(name, value, _)| (name.to_owned(), Value::Int(value.cast_signed())))
    }
}
