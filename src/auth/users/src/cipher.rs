//! Encryption of short secrets: AES-256-GCM with random nonces.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

fn cipher(key: &[u8; 32]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("the key has 256 bits"))
}

/// `plain`, encrypted. It can be decrypted only with the same `context`.
///
/// # Errors
/// If the system gives no random numbers.
pub(crate) fn encrypt(
    key: &[u8; 32],
    context: &str,
    plain: &[u8],
) -> Result<Vec<u8>, getrandom::Error> {
    let mut nonce = [0; NONCE_LEN];
    getrandom::fill(&mut nonce)?;
    let (mut sealed, unique) = (plain.to_vec(), Nonce::assume_unique_for_key(nonce));
    cipher(key)
        .seal_in_place_append_tag(unique, Aad::from(context.as_bytes()), &mut sealed)
        .expect("only texts of more than 60 GB are refused");
    Ok([&nonce[..], &sealed].concat())
}

/// What [`encrypt`] has encrypted; `None` if it was not encrypted with this key and context.
pub(crate) fn decrypt(key: &[u8; 32], context: &str, sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, sealed) = sealed.split_at_checked(NONCE_LEN)?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let mut bytes = sealed.to_vec();
    let context = Aad::from(context.as_bytes());
    let length = cipher(key).open_in_place(nonce, context, &mut bytes).ok()?.len();
    bytes.truncate(length);
    Some(bytes)
}
