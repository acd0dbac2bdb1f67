//! The `NextToken` of lists: a name in padded base64.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

pub(super) fn encode(name: impl AsRef<[u8]>) -> String {
    STANDARD.encode(name)
}

pub(super) fn decode(token: &str) -> Option<Vec<u8>> {
    STANDARD.decode(token).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_padded() {
        assert_eq!(encode("jobs"), "am9icw==");
        assert_eq!(decode("am9icw=="), Some(b"jobs".to_vec()));
        assert_eq!(decode("!"), None);
    }
}
