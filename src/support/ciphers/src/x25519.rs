//! X25519 key agreement, for the recovery key of data at rest.

use aws_lc_rs::agreement::{self, PrivateKey, UnparsedPublicKey, X25519};
use zeroize::Zeroizing;

const ANY_KEY: &str = "any 32 bytes are an X25519 private key";

fn private_key(private: &[u8; 32]) -> PrivateKey {
    PrivateKey::from_private_key(&X25519, private).expect(ANY_KEY)
}

/// The public key of a private one.
#[must_use]
pub fn public_key(private: &[u8; 32]) -> [u8; 32] {
    let public = private_key(private).compute_public_key().expect(ANY_KEY);
    public.as_ref().try_into().expect("an X25519 public key has 32 bytes")
}

/// The shared secret; `None` if `public` has a low order, which would make it predictable.
#[must_use]
pub fn agree(private: &[u8; 32], public: &[u8; 32]) -> Option<Zeroizing<[u8; 32]>> {
    let copy = |shared: &[u8]| <[u8; 32]>::try_from(shared).map(Zeroizing::new).map_err(drop);
    agreement::agree(&private_key(private), UnparsedPublicKey::new(&X25519, public), (), copy).ok()
}
