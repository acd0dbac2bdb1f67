//! The `NextToken` of lists: a name in padded base64.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};

pub(super) fn encode(name: impl AsRef<[u8]>) -> String {
    STANDARD.encode(name)
}

/// Also accepts the unpadded tokens of earlier releases.
pub(super) fn decode(token: &str) -> Option<Vec<u8>> {
    STANDARD.decode(token).or_else(|_| URL_SAFE_NO_PAD.decode(token)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_padded_and_unpadded_ones_are_accepted() {
        assert_eq!(encode("jobs"), "am9icw==");
        for token in ["am9icw==", "am9icw"] {
            assert_eq!(decode(token), Some(b"jobs".to_vec()));
        }
        assert_eq!(decode("!"), None);
    }
}
