//! The passwords and keys in the definitions of bridges, upstreams and migrations.
//!
//! A stored definition has [`MASK`] in place of each, and beside it all of them, encrypted with the key
//! ring. Only the code that connects calls [`Broker::open_secrets`]. Definitions stay in plain text
//! until the log has format 7, and while the nodes do not share a ring, so what is shown must still
//! pass through [`masked`].

mod places;
mod writer;

use std::sync::Arc;

use isthmus_model::{CommandError, SettingKey, SettingKind, Table, Value};

pub use self::places::{
    MASK, completed, is_masked_form, is_secret_header, masked, masked_api_url, missing, texts,
};
pub use self::writer::{WRITER, Writer};
use crate::Broker;

/// The field of a setting with its encrypted secrets.
pub const SEALED: &str = "secrets";

/// The fields that can have secrets: a parameter's value, and the URIs of a migration.
const FIELDS: [&str; 3] = ["value", "from", "management"];

/// The key ring, which a later crate implements.
pub trait SecretKeys: Send + Sync {
    /// Whether the next leader could decrypt what this node encrypts.
    fn is_shared(&self) -> bool;

    /// Encrypts with the newest key; `None` if the system gives no random numbers.
    fn encrypt(&self, context: &str, plain: &[u8]) -> Option<Vec<u8>>;

    /// `None` if the ring does not have the key.
    fn decrypt(&self, context: &str, sealed: &[u8]) -> Option<Vec<u8>>;

    /// Whether the newest key has encrypted `sealed`.
    fn is_newest(&self, sealed: &[u8]) -> bool;
}

/// Whether the parameters of `component` can have secrets.
pub fn is_in_component(component: &str) -> bool {
    matches!(component, "shovel" | "federation-upstream" | "federation-upstream-set")
}

fn is_in_setting(key: &SettingKey) -> bool {
    match key.component_and_name() {
        Some((component, _)) => is_in_component(component),
        None => key.kind == SettingKind::Parameter && &*key.name == "migration",
    }
}

/// Ties the encrypted secrets to their setting.
fn context(key: &SettingKey) -> String {
    format!("{}\n{}", key.vhost, key.name)
}

fn sealed(table: &Table) -> Option<&[u8]> {
    match table.get(SEALED)? {
        Value::Binary(bytes) => Some(bytes),
        _ => None,
    }
}

/// `table` without its encrypted secrets, and with each secret replaced in order.
fn replaced(table: &Table, mut replace: impl FnMut(&str) -> String) -> Table {
    let fields = table.0.iter().filter(|(name, _)| name != SEALED).map(|(name, value)| {
        let value = match FIELDS.contains(&name.as_str()) {
            true => places::replaced(value, name, &mut |secret| replace(secret.text)),
            false => value.clone(),
        };
        (name.clone(), value)
    });
    Table(fields.collect())
}

fn encode(secrets: &[String]) -> Vec<u8> {
    let each = |text: &String| [&(text.len() as u32).to_be_bytes()[..], text.as_bytes()].concat();
    secrets.iter().flat_map(each).collect()
}

fn decode_next(bytes: &mut &[u8]) -> Option<String> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let (text, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    *bytes = rest;
    String::from_utf8(text.to_vec()).ok()
}

impl Broker {
    /// Sets the ring that encrypts secrets. Only the first call has an effect.
    pub fn set_secret_keys(&self, keys: Arc<dyn SecretKeys>) {
        self.0.secret_keys.set(keys).ok();
    }

    /// The stored setting `table` with its secrets. They stay masked if the ring lacks their key.
    pub fn open_secrets(&self, key: &SettingKey, table: &Arc<Table>) -> Arc<Table> {
        let decrypted = || self.0.secret_keys.get()?.decrypt(&context(key), sealed(table)?);
        let Some(plain) = decrypted() else { return Arc::clone(table) };
        let mut rest = &plain[..];
        Arc::new(replaced(table, |_| decode_next(&mut rest).unwrap_or_else(|| MASK.to_owned())))
    }

    /// The form in which `table` is stored in place of the setting `key`.
    pub fn seal_secrets(&self, key: &SettingKey, table: Table) -> Table {
        let before = self.settings().borrow().get(key).cloned();
        self.seal_replacing(key, table, before.as_deref())
    }

    /// What is to be stored instead of `stored`, if its secrets are in plain text or have an old key.
    pub fn renewed_secrets(&self, key: &SettingKey, stored: &Arc<Table>) -> Option<Table> {
        let opened = Table::clone(&self.open_secrets(key, stored));
        let renewed = self.seal_replacing(key, opened, Some(&**stored));
        (sealed(&renewed) != sealed(stored)).then_some(renewed)
    }

    /// Renews the secrets of the settings that `is_wanted` accepts. The caller holds the lock under
    /// which these are changed.
    ///
    /// # Errors
    /// If this node no longer leads, or a virtual host has just been deleted.
    pub async fn renew_secrets(
        &self,
        is_wanted: impl Fn(&SettingKey) -> bool,
    ) -> Result<(), CommandError> {
        let settings = self.settings().borrow().clone();
        let kinds = [SettingKind::Parameter, SettingKind::ComponentParameter];
        let renewed: Vec<(SettingKey, Table)> = kinds
            .into_iter()
            .flat_map(|kind| settings.of_kind(kind))
            .filter(|(key, _)| is_in_setting(key) && is_wanted(key))
            .filter_map(|(key, table)| Some((key.clone(), self.renewed_secrets(key, table)?)))
            .collect();
        for (key, table) in renewed {
            self.operator().await?.set(key, Some(table)).await?;
        }
        Ok(())
    }

    fn seal_replacing(&self, key: &SettingKey, mut table: Table, before: Option<&Table>) -> Table {
        if !is_in_setting(key) {
            return table;
        }
        table.0.retain(|(name, _)| name != SEALED);
        let mut secrets = Vec::new();
        let mut hidden = replaced(&table, |text| {
            secrets.push(text.to_owned());
            MASK.to_owned()
        });
        let is_same = |old: &&Table| FIELDS.iter().all(|name| old.get(name) == hidden.get(name));
        let old = before.filter(is_same).and_then(sealed);
        let new = if secrets.iter().any(|text| text == MASK) {
            // They can be decrypted again once the node has the ring's secret.
            old.map(<[u8]>::to_vec)
        } else {
            self.encrypt_secrets(key, &secrets, old)
        };
        let Some(new) = new else { return table };
        hidden.0.push((SEALED.to_owned(), Value::Binary(new)));
        hidden
    }

    /// `None` if they must stay in plain text.
    fn encrypt_secrets(
        &self,
        key: &SettingKey,
        secrets: &[String],
        old: Option<&[u8]>,
    ) -> Option<Vec<u8>> {
        // Release 0.5 would log in with the mask.
        if secrets.is_empty() || self.check_newest_format("").is_err() {
            return None;
        }
        let keys = self.0.secret_keys.get().filter(|keys| keys.is_shared())?;
        let (context, plain) = (context(key), encode(secrets));
        // Each encryption differs, and the audit log would take that for a change.
        let is_current = |old: &&[u8]| {
            keys.is_newest(old) && keys.decrypt(&context, old).as_ref() == Some(&plain)
        };
        old.filter(is_current).map(<[u8]>::to_vec).or_else(|| keys.encrypt(&context, &plain))
    }
}
