//! Stores the argon2id hashes that replace imported ones.

use isthmus_auth::{Rehashed, User};
use isthmus_model::{SettingKey, SettingKind};

use crate::api::{Api, ApiError, set_with};

impl Api {
    /// Replaces a user's imported hash. If that fails, a later login tries again.
    pub async fn store_rehashed(&self, rehashed: Rehashed) {
        let user = rehashed.user.clone();
        match self.replace_hash(rehashed).await {
            Ok(true) => tracing::info!(user, "replaced an imported password hash with argon2id"),
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(user, ?error, "could not replace an imported password hash yet")
            }
        }
    }

    /// Returns false if the user was deleted or got another password since the login.
    async fn replace_hash(&self, rehashed: Rehashed) -> Result<bool, ApiError> {
        let key = SettingKey::global(SettingKind::User, &rehashed.user);
        let _guard = self.changing.lock().await;
        let stored = self.settings().await?.get(&key).and_then(|table| User::read(table).ok());
        let Some(user) = stored.filter(|user| user.password_hash == rehashed.old) else {
            return Ok(false);
        };
        let user = User { password_hash: rehashed.new, ..user };
        set_with(&mut self.operator().await?, key, Some(user.table())).await?;
        Ok(true)
    }
}
