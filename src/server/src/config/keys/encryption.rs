//! The keys of `[encryption]`.

use super::{Key, REQUEST_TIMEOUT, checked, empty_or, plain, ranged};
use crate::config::cloudwatch::credentials;
use crate::config::encryption::{kms_key_id, vault_key, vault_path};

pub(super) fn encryption_keys() -> Vec<Key> {
    let path = |key: &str| format!("encryption.{key}");
    vec![
        plain(&path("key_file"), |c| &mut c.encryption.key_file),
        checked(&path("kms_key_id"), |c| &mut c.encryption.kms.key_id, |id| kms_key_id(id)),
        plain(&path("kms_region"), |c| &mut c.encryption.kms.region),
        plain(&path("kms_endpoint"), |c| &mut c.encryption.kms.endpoint),
        checked(
            &path("kms_credentials"),
            |c| &mut c.encryption.kms.credentials,
            |source| credentials(source),
        ),
        checked(
            &path("vault_key"),
            |c| &mut c.encryption.vault.key,
            |key| empty_or(key, vault_key),
        ),
        plain(&path("vault_address"), |c| &mut c.encryption.vault.address),
        checked(&path("vault_mount"), |c| &mut c.encryption.vault.mount, |mount| vault_path(mount)),
        plain(&path("vault_token_file"), |c| &mut c.encryption.vault.token_file),
        checked(
            &path("vault_namespace"),
            |c| &mut c.encryption.vault.namespace,
            |name| empty_or(name, vault_path),
        ),
        plain(&path("vault_ca_file"), |c| &mut c.encryption.vault.ca_file),
        plain(&path("source"), |c| &mut c.encryption.source),
        ranged(&path("timeout"), |c| &mut c.encryption.timeout, REQUEST_TIMEOUT),
        plain(&path("rotate_data_key_after"), |c| &mut c.encryption.rotate_data_key_after),
        plain(&path("decrypt"), |c| &mut c.encryption.decrypt),
    ]
}
