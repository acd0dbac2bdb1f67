//! The encryption of this node in `/metrics`.

use isthmus_api::encryption::EncryptionState;
use isthmus_broker::EncryptionStatus;

use super::status::{encrypted_bytes, state};
use crate::api::Api;
use crate::metrics::Page;

impl Api {
    /// `status` is from [`Api::recent_encryption`]. A plain node reports no sizes.
    pub(crate) fn write_encryption(&self, status: Option<&EncryptionStatus>, page: &mut Page) {
        let Ok(broker) = self.broker() else { return };
        let help = "1 if this node encrypts the data that it stores";
        page.gauge("isthmus_encryption_enabled", help, u8::from(broker.is_encrypted()));
        let Some(status) = status.filter(|status| state(status) != EncryptionState::Plain) else {
            return;
        };
        let help = "0 if the master key is missing, or has failed its latest test";
        let is_available = self.encryption.key_problems().master_key_error().is_none();
        page.gauge("isthmus_encryption_master_key_available", help, u8::from(is_available));
        let help = "Size of the data files that are not encrypted";
        page.gauge("isthmus_encryption_plain_bytes", help, status.plain.bytes);
        let help = "Size of the data files that are encrypted";
        page.gauge("isthmus_encryption_encrypted_bytes", help, encrypted_bytes(status));
        let help =
            "Size of the data files that are still to be encrypted, re-encrypted or decrypted";
        page.gauge("isthmus_encryption_remaining_bytes", help, status.outdated.bytes);
        if let Some((key, _)) = status.keys.iter().find(|(key, _)| Some(key.id) == status.active) {
            let name = "isthmus_encryption_data_key_created_timestamp_seconds";
            page.gauge(name, "When the active data key was created", key.created_ms / 1000);
        }
    }
}
