//! Password hashes of Mosquitto and Artemis. They are cheap to attack, so the first login replaces
//! them by argon2id, unless the operator keeps them.

use std::num::NonZeroU32;

use aws_lc_rs::{constant_time, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha512};

/// About 0.2 s of CPU for each login attempt. Both brokers use about a thousand rounds.
const ROUNDS_MAX: u32 = 250_000;

/// Covers both brokers' defaults, which take at most as long as a TLS handshake.
const CHEAP_ROUNDS_MAX: u32 = 1024;

const SALT_BYTES_MAX: usize = 64;
const DIGEST_BYTES: usize = 64;

/// How an imported hash was computed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scheme {
    /// PBKDF2-HMAC-SHA512.
    MosquittoPbkdf2,
    /// SHA-512 of password and salt. Despite the prefix this is not crypt(3).
    MosquittoSha512,
    /// PBKDF2-HMAC-SHA1.
    ArtemisPbkdf2,
}

impl Scheme {
    pub(super) const ALL: [Scheme; 3] =
        [Scheme::MosquittoPbkdf2, Scheme::MosquittoSha512, Scheme::ArtemisPbkdf2];

    /// Its `hashing_algorithm`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Scheme::MosquittoPbkdf2 => "mosquitto_pbkdf2_sha512",
            Scheme::MosquittoSha512 => "mosquitto_sha512",
            Scheme::ArtemisPbkdf2 => "artemis_pbkdf2_sha1",
        }
    }

    pub(super) fn prefix(self) -> &'static str {
        match self {
            Scheme::MosquittoPbkdf2 => "$7$",
            Scheme::MosquittoSha512 => "$6$",
            Scheme::ArtemisPbkdf2 => "ENC(",
        }
    }

    fn form(self) -> &'static str {
        match self {
            Scheme::MosquittoPbkdf2 => "Mosquitto's $7$ROUNDS$SALT$HASH in base64",
            Scheme::MosquittoSha512 => "Mosquitto's $6$SALT$HASH in base64",
            Scheme::ArtemisPbkdf2 => {
                "Artemis's ENC(ROUNDS:SALT:HASH) in hexadecimal; encrypted passwords cannot be \
                 imported"
            }
        }
    }

    /// The rounds, the salt and the digest in `text`.
    fn split(self, text: &str) -> Option<(u64, Vec<u8>, Vec<u8>)> {
        let text = text.strip_prefix(self.prefix())?;
        let (rounds, rest) = match self {
            Scheme::MosquittoPbkdf2 => text.split_once('$')?,
            Scheme::MosquittoSha512 => ("1", text),
            Scheme::ArtemisPbkdf2 => text.strip_suffix(')')?.split_once(':')?,
        };
        let (salt, digest) = if self == Scheme::ArtemisPbkdf2 {
            let (salt, digest) = rest.split_once(':')?;
            (hex::decode(salt).ok()?, hex::decode(digest).ok()?)
        } else {
            let (salt, digest) = rest.split_once('$')?;
            (STANDARD.decode(salt).ok()?, STANDARD.decode(digest).ok()?)
        };
        let is_whole = (1..=SALT_BYTES_MAX).contains(&salt.len()) && digest.len() == DIGEST_BYTES;
        is_whole.then_some((rounds.parse().ok()?, salt, digest))
    }
}

/// A password hash of Mosquitto or Artemis.
#[derive(Clone, PartialEq, Eq)]
pub struct ImportedHash {
    pub(super) scheme: Scheme,
    /// As it was imported, for exports.
    pub(super) text: String,
    rounds: NonZeroU32,
    salt: Vec<u8>,
    digest: Vec<u8>,
}

impl ImportedHash {
    /// # Errors
    /// What is wrong with `text`, as the end of a sentence.
    pub(super) fn read(scheme: Scheme, text: &str) -> Result<ImportedHash, String> {
        let (rounds, salt, digest) =
            scheme.split(text).ok_or_else(|| format!("is not {}", scheme.form()))?;
        let allowed = u32::try_from(rounds).ok().filter(|rounds| *rounds <= ROUNDS_MAX);
        let rounds = allowed
            .and_then(NonZeroU32::new)
            .ok_or_else(|| format!("has {rounds} rounds; supported are 1 to {ROUNDS_MAX}"))?;
        Ok(ImportedHash { scheme, text: text.to_owned(), rounds, salt, digest })
    }

    pub(super) fn is_cheap(&self) -> bool {
        self.rounds.get() <= CHEAP_ROUNDS_MAX
    }

    /// Compares in constant time.
    pub(super) fn matches(&self, password: &[u8]) -> bool {
        let ImportedHash { rounds, salt, digest, .. } = self;
        let derived =
            |algorithm| pbkdf2::verify(algorithm, *rounds, salt, password, digest).is_ok();
        match self.scheme {
            Scheme::MosquittoPbkdf2 => derived(pbkdf2::PBKDF2_HMAC_SHA512),
            Scheme::ArtemisPbkdf2 => derived(pbkdf2::PBKDF2_HMAC_SHA1),
            Scheme::MosquittoSha512 => {
                let computed = Sha512::new().chain_update(password).chain_update(salt).finalize();
                constant_time::verify_slices_are_equal(&computed, digest).is_ok()
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use crate::password::test_hashing;
    use crate::{AuthError, HashMemory, PasswordHash};

    /// Hashes of `secret`: two by `mosquitto_passwd`, one by Python's `hashlib`.
    pub(crate) const HASHES: [(&str, &str); 3] = [
        (
            "mosquitto_pbkdf2_sha512",
            "$7$101$0HSTW46u9c36AvGP$h2iueQYAA3PoBzVPJNXzA1gPLJAObbjE7b9y+voTEKPRPqENc6JRj42pBXppkS5uJ3cj/20hBhglvxWuJyGyyQ==",
        ),
        (
            "mosquitto_sha512",
            "$6$Qtzp0Ls2zKjuVxcj$w/Qj9ggHReI2keMB6nKIdtjaRZk3vRRNzrvbCaeO7RypsEObAg0EDv9giQ3w7eS9cUkxnQntnzPHgozBlLPr8A==",
        ),
        (
            "artemis_pbkdf2_sha1",
            "ENC(1024:6EC2049C3990682E12834398EE6D9409DB14F1D684D02AA908FA51F90B7D3E82:A089D7AF112A7F34AF3B459F8C425BE361ADBCAD3D22126B1241F7F32AAC9E355E7F3D11DB7605FB32DF33847215D335789BB2F7F5CAB26282B2D7FFDE1E41BF)",
        ),
    ];

    #[test]
    fn hashes_are_recognised_verified_and_exported_unchanged() {
        let hashing = test_hashing();
        for (algorithm, text) in HASHES {
            let hash = PasswordHash::read(text, None).expect(algorithm);
            assert_eq!((hash.algorithm(), &*hash.text()), (algorithm, text));
            assert_eq!(PasswordHash::read(text, Some(algorithm)).as_ref(), Ok(&hash));
            let verify =
                |password: &[u8]| hashing.verify(password, Some(&hash), &mut HashMemory::default());
            assert_eq!(verify(b"secret"), Ok(()), "{algorithm}");
            assert_eq!(verify(b"Secret"), Err(AuthError::Refused), "{algorithm}");
        }
    }

    #[test]
    fn malformed_and_expensive_hashes_are_refused() {
        let [(_, seven), (_, six), (_, artemis)] = HASHES;
        for (text, why) in [
            (seven.replace("$101$", "$250001$"), "1 to 250000"),
            (seven.replace("$101$", "$0$"), "1 to 250000"),
            (artemis.replace("(1024:", "(4294967297:"), "1 to 250000"),
            (seven[..seven.len() - 4].to_owned(), "$7$ROUNDS"),
            (six.replace("$6$", "$6$rounds=5000$"), "$6$SALT"),
            (artemis.replace(')', "0)"), "ENC(ROUNDS"),
            ("ENC(-5493dda9f3ad1dc5)".to_owned(), "encrypted passwords"),
        ] {
            let error = PasswordHash::read(&text, None).expect_err(why);
            assert!(error.contains(why), "{error}");
        }
    }
}
