//! Client identifiers of any length.

use std::sync::Arc;

use sha2::{Digest, Sha256};

use super::lanes::Lane;

/// Bytes at the beginning of a long identifier that stay readable.
const KEPT_BYTES: usize = 64;

const MARKER: &str = "...sha256:";

/// The name of a client's session. An identifier may have 65,535 bytes, but the name is part of
/// queue names, log entries and URLs, so a long one is replaced by its beginning and its hash.
pub(super) fn session_name(id: &str) -> Arc<str> {
    // An identifier that imitates such a name is hashed as well, so it cannot take that session.
    if id.len() <= Lane::CLIENT_ID_BYTES_MAX && !id.contains(MARKER) {
        return id.into();
    }
    let kept = &id[..id.floor_char_boundary(KEPT_BYTES)];
    format!("{kept}{MARKER}{}", hex::encode(Sha256::digest(id))).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_identifiers_get_short_names_of_their_own() {
        let fits = "c".repeat(Lane::CLIENT_ID_BYTES_MAX);
        assert_eq!(*session_name(&fits), fits);
        let long = "€".repeat(21_844);
        let name = session_name(&format!("{long}a"));
        assert!(name.len() <= Lane::CLIENT_ID_BYTES_MAX && name.starts_with("€€€"), "{name}");
        assert_ne!(name, session_name(&format!("{long}b")));
        assert_ne!(name, session_name(&name));
    }
}
