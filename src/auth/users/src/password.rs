//! Password hashes. Hashing and verifying block for as long as a hash takes.

pub(crate) mod imported;

use std::fmt;

use argon2::password_hash::phc::{Output, PasswordHash as Phc, Salt};
use argon2::password_hash::{self, PasswordHasher};
use argon2::{Algorithm, Argon2, Block, Params, Version};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256, Sha512};

use self::imported::{ImportedHash, Scheme};
use crate::AuthError;

/// The most memory that verifying a hash may take, in KiB, and the most passes: a hash from
/// elsewhere with absurd parameters should be an error when it is set, not an outage at login.
const HASH_MEMORY_KIB_MAX: u32 = 256 * 1024;
const HASH_ITERATIONS_MAX: u32 = 16;

/// Bytes of salt in RabbitMQ's hashes.
const RABBIT_SALT_BYTES: usize = 4;

/// Letters and digits need no escaping in URLs, shells or CSV files.
const GENERATED_ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

/// 140 bits. Some devices limit passwords to 31 bytes.
const GENERATED_CHARACTERS: usize = 28;

/// A stored password hash.
#[derive(Clone, PartialEq, Eq)]
pub enum PasswordHash {
    /// argon2id, as a PHC string.
    Argon2id(String),
    /// RabbitMQ's: four bytes of salt, and SHA-256 of salt and password. For users imported from
    /// there, and for generated passwords.
    RabbitSha256(Vec<u8>),
    /// The same with SHA-512.
    RabbitSha512(Vec<u8>),
    /// Mosquitto's or Artemis's, by default until the user's first login.
    Imported(Box<ImportedHash>),
    /// No password is accepted: the user logs in by other means, such as a certificate.
    None,
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.algorithm())
    }
}

impl PasswordHash {
    /// The name of the algorithm, as RabbitMQ's definitions call theirs.
    pub fn algorithm(&self) -> &'static str {
        match self {
            PasswordHash::Argon2id(_) => "argon2id",
            PasswordHash::RabbitSha256(_) => "rabbit_password_hashing_sha256",
            PasswordHash::RabbitSha512(_) => "rabbit_password_hashing_sha512",
            PasswordHash::Imported(hash) => hash.scheme.name(),
            PasswordHash::None => "none",
        }
    }

    /// The hash as text: a PHC string, RabbitMQ's base64, or what was imported.
    pub fn text(&self) -> String {
        match self {
            PasswordHash::Argon2id(phc) => phc.clone(),
            PasswordHash::RabbitSha256(bytes) | PasswordHash::RabbitSha512(bytes) => {
                STANDARD.encode(bytes)
            }
            PasswordHash::Imported(hash) => hash.text.clone(),
            PasswordHash::None => String::new(),
        }
    }

    /// Whether `password` matches, if the hash is cheap enough to verify on an async thread.
    pub(crate) fn matches_cheaply(&self, password: &[u8]) -> Option<bool> {
        match self {
            PasswordHash::RabbitSha256(bytes) => Some(is_rabbit::<Sha256>(password, bytes)),
            PasswordHash::RabbitSha512(bytes) => Some(is_rabbit::<Sha512>(password, bytes)),
            PasswordHash::Imported(hash) if hash.is_cheap() => Some(hash.matches(password)),
            PasswordHash::Imported(_) | PasswordHash::Argon2id(_) | PasswordHash::None => None,
        }
    }

    /// Reads a hash of `algorithm`, which may be left out except for RabbitMQ's SHA-512.
    ///
    /// # Errors
    /// What is wrong with it, as the end of a sentence, without quoting it.
    pub fn read(text: &str, algorithm: Option<&str>) -> Result<PasswordHash, String> {
        if text.is_empty() {
            return Ok(PasswordHash::None);
        }
        let is_it = |scheme: &Scheme| match algorithm {
            Some(name) => name == scheme.name(),
            None => text.starts_with(scheme.prefix()),
        };
        if let Some(scheme) = Scheme::ALL.into_iter().find(is_it) {
            return ImportedHash::read(scheme, text)
                .map(|hash| PasswordHash::Imported(hash.into()));
        }
        let default =
            if text.starts_with('$') { "argon2id" } else { "rabbit_password_hashing_sha256" };
        let rabbit = |digest_bytes: usize| {
            let bytes = STANDARD.decode(text).ok();
            bytes.filter(|bytes| bytes.len() == RABBIT_SALT_BYTES + digest_bytes).ok_or_else(|| {
                format!(
                    "is not base64 of {RABBIT_SALT_BYTES} bytes of salt and {digest_bytes} of hash"
                )
            })
        };
        match algorithm.unwrap_or(default) {
            "argon2id" => check_phc(text).map(|()| PasswordHash::Argon2id(text.to_owned())),
            "rabbit_password_hashing_sha256" => rabbit(32).map(PasswordHash::RabbitSha256),
            "rabbit_password_hashing_sha512" => rabbit(64).map(PasswordHash::RabbitSha512),
            other => Err(format!(
                "has the unknown hashing_algorithm '{other}'; supported are argon2id, \
                 rabbit_password_hashing_sha256, rabbit_password_hashing_sha512, {}",
                Scheme::ALL.map(Scheme::name).join(", ")
            )),
        }
    }
}

/// A random password. It is too long to guess, so a slow hash would add no protection.
pub struct GeneratedPassword {
    /// The password.
    pub password: String,
    /// Salted SHA-256 in RabbitMQ's format, which every release reads and none upgrades.
    pub hash: PasswordHash,
}

/// What a new hash costs.
#[derive(Clone, Copy, Debug)]
pub struct HashCost {
    /// Memory in KiB.
    pub memory_kib: u32,
    /// Passes over it.
    pub iterations: u32,
    /// Lanes it is divided into.
    pub lanes: u32,
    /// The longest password in bytes; a longer one is refused before it is hashed.
    pub password_bytes_max: usize,
    /// Called after a hash, to return freed memory to the system.
    pub give_back: fn(),
}

/// How passwords are hashed and verified.
#[derive(Clone)]
pub struct Hashing {
    argon2: Argon2<'static>,
    cost: HashCost,
    /// Verified for unknown users, so that response times do not tell which users exist.
    dummy: PasswordHash,
}

/// Working memory for argon2, reused from one hash to the next.
#[derive(Default)]
pub struct HashMemory {
    blocks: Vec<Block>,
    /// [`HashCost::give_back`] of the last hash.
    give_back: Option<fn()>,
}

impl HashMemory {
    /// Whether nothing is allocated.
    pub(crate) fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Returns the memory to the system.
    pub(crate) fn give_back(&mut self) {
        self.blocks = Vec::new();
        if let Some(give_back) = self.give_back.take() {
            give_back();
        }
    }

    /// `count` blocks with undefined content.
    pub(crate) fn blocks(&mut self, count: usize, give_back: fn()) -> &mut [Block] {
        self.give_back = Some(give_back);
        if self.blocks.len() < count {
            // A new vector: growing the old one would copy its content for nothing.
            self.blocks = Vec::new();
            self.blocks.resize(count, Block::default());
        }
        &mut self.blocks[..count]
    }
}

/// Why a password cannot be hashed.
#[derive(Debug, thiserror::Error)]
pub enum HashError {
    /// It is empty or too long.
    #[error("the password must be 1 to {0} bytes")]
    Length(usize),
    /// A generated password would be too long.
    #[error(
        "cannot generate a password: it needs {GENERATED_CHARACTERS} bytes; raise \
         auth.password_bytes_max"
    )]
    LimitTooLow,
    /// The hash function or the system's random numbers failed.
    #[error("hashing the password failed: {0}")]
    Failed(String),
}

impl Hashing {
    /// Hashing at `cost`.
    ///
    /// # Errors
    /// If argon2 does not take the parameters together.
    pub fn new(cost: HashCost) -> Result<Hashing, HashError> {
        let params = Params::new(cost.memory_kib, cost.iterations, cost.lanes, None)
            .map_err(|error| HashError::Failed(error.to_string()))?;
        let dummy = random_hash(&params).map_err(HashError::Failed)?;
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        Ok(Hashing { argon2, cost, dummy })
    }

    /// A new hash of `password`.
    ///
    /// # Errors
    /// If the password is empty or too long, or hashing fails.
    pub fn hash(&self, password: &[u8]) -> Result<PasswordHash, HashError> {
        if !self.accepts(password) {
            return Err(HashError::Length(self.cost.password_bytes_max));
        }
        let failed = |error: &dyn fmt::Display| HashError::Failed(error.to_string());
        let mut salt = [0; 16];
        getrandom::fill(&mut salt).map_err(|error| failed(&error))?;
        let hash =
            self.argon2.hash_password_with_salt(password, &salt).map(|hash| hash.to_string());
        (self.cost.give_back)();
        hash.map(PasswordHash::Argon2id).map_err(|error| failed(&error))
    }

    /// A new random password with a cheap hash.
    ///
    /// # Errors
    /// If passwords of its length are not allowed, or the system gives no random numbers.
    pub fn generate(&self) -> Result<GeneratedPassword, HashError> {
        let mut random = [0; RABBIT_SALT_BYTES + GENERATED_CHARACTERS];
        getrandom::fill(&mut random).map_err(|error| HashError::Failed(error.to_string()))?;
        let (salt, secret) = random.split_at(RABBIT_SALT_BYTES);
        let letter = |byte: &u8| GENERATED_ALPHABET[usize::from(*byte) % GENERATED_ALPHABET.len()];
        let password: String = secret.iter().map(letter).map(char::from).collect();
        if !self.accepts(password.as_bytes()) {
            return Err(HashError::LimitTooLow);
        }
        let digest = Sha256::new().chain_update(salt).chain_update(&password).finalize();
        let hash = PasswordHash::RabbitSha256([salt, &digest[..]].concat());
        Ok(GeneratedPassword { password, hash })
    }

    /// The memory that verifying `hash` takes, in multiples of a new hash's, rounded up.
    pub(crate) fn memory_shares(&self, hash: Option<&PasswordHash>) -> u32 {
        let Some(PasswordHash::Argon2id(phc)) = hash else { return 1 };
        let params = Phc::new(phc).ok().and_then(|phc| Params::try_from(&phc).ok());
        params.map_or(1, |params| params.m_cost().div_ceil(self.cost.memory_kib))
    }

    /// `hash`, or the one that stands in for unknown users and those without a password.
    pub(crate) fn or_dummy<'h>(&'h self, hash: Option<&'h PasswordHash>) -> &'h PasswordHash {
        hash.filter(|hash| **hash != PasswordHash::None).unwrap_or(&self.dummy)
    }

    /// Whether the password's length is allowed.
    pub fn accepts(&self, password: &[u8]) -> bool {
        (1..=self.cost.password_bytes_max).contains(&password.len())
    }

    /// Verifies `password` against `hash`. Without a hash it verifies against one that nothing
    /// matches, which takes as long. With argon2id this takes about 20 ms.
    ///
    /// # Errors
    /// [`AuthError::Refused`], or [`AuthError::Unavailable`] if hashing failed.
    pub fn verify(
        &self,
        password: &[u8],
        hash: Option<&PasswordHash>,
        memory: &mut HashMemory,
    ) -> Result<(), AuthError> {
        if !self.accepts(password) {
            return Err(AuthError::Refused);
        }
        let known = hash.filter(|hash| **hash != PasswordHash::None);
        let right = match known.unwrap_or(&self.dummy) {
            PasswordHash::Argon2id(phc) => self.verify_phc(password, phc, memory)?,
            PasswordHash::RabbitSha256(bytes) => is_rabbit::<Sha256>(password, bytes),
            PasswordHash::RabbitSha512(bytes) => is_rabbit::<Sha512>(password, bytes),
            PasswordHash::Imported(hash) if hash.matches(password) => true,
            // A quick refusal would show that the user exists, and speed up guessing.
            PasswordHash::Imported(_) => return self.verify(password, None, memory),
            PasswordHash::None => false,
        };
        if right && known.is_some() { Ok(()) } else { Err(AuthError::Refused) }
    }

    /// Whether `hash` is a hash of `password`. It takes as long as [`Hashing::verify`].
    pub fn matches(&self, password: &[u8], hash: &PasswordHash) -> bool {
        let mut memory = HashMemory::default();
        let verified = self.verify(password, Some(hash), &mut memory);
        memory.give_back();
        verified.is_ok()
    }

    fn verify_phc(
        &self,
        password: &[u8],
        phc: &str,
        memory: &mut HashMemory,
    ) -> Result<bool, AuthError> {
        let phc = Phc::new(phc).map_err(|_| AuthError::Unavailable)?;
        let computed = self.compute(password, &phc, memory).map_err(|_| AuthError::Unavailable)?;
        // `Output` compares in constant time.
        Ok(phc.hash == Some(computed))
    }

    /// The hash of `password` with the parameters and the salt of `phc`.
    fn compute(
        &self,
        password: &[u8],
        phc: &Phc,
        memory: &mut HashMemory,
    ) -> password_hash::Result<Output> {
        let salt = phc.salt.ok_or(password_hash::Error::SaltInvalid)?;
        let params = Params::try_from(phc)?;
        let bytes = params.output_len().unwrap_or(Params::DEFAULT_OUTPUT_LEN);
        let blocks = memory.blocks(params.block_count(), self.cost.give_back);
        let version = phc.version.map_or(Ok(Version::default()), Version::try_from)?;
        let argon2 = Argon2::new(Algorithm::try_from(phc.algorithm.as_str())?, version, params);
        let mut output = vec![0; bytes];
        argon2.hash_password_into_with_memory(password, &salt, &mut output, blocks)?;
        Ok(Output::new(&output)?)
    }
}

/// A random hash that no password matches. Computing a real one would noticeably delay the start.
fn random_hash(params: &Params) -> Result<PasswordHash, String> {
    let mut random = [0; 16 + Params::DEFAULT_OUTPUT_LEN];
    getrandom::fill(&mut random).map_err(|error| error.to_string())?;
    let (salt, hash) = random.split_at(16);
    let phc = Phc {
        algorithm: Algorithm::Argon2id.ident(),
        version: Some(Version::V0x13.into()),
        params: params.try_into().map_err(|error: password_hash::Error| error.to_string())?,
        salt: Some(Salt::new(salt).map_err(|error| error.to_string())?),
        hash: Some(Output::new(hash).map_err(|error| error.to_string())?),
    };
    Ok(PasswordHash::Argon2id(phc.to_string()))
}

/// Whether `bytes` are salt and digest of `password`.
fn is_rabbit<D: Digest>(password: &[u8], bytes: &[u8]) -> bool {
    let (salt, digest) = bytes.split_at(RABBIT_SALT_BYTES.min(bytes.len()));
    let computed = D::new().chain_update(salt).chain_update(password).finalize();
    // Constant time: every byte is compared.
    computed.len() == digest.len()
        && computed.iter().zip(digest).fold(0, |differ, (a, b)| differ | (a ^ b)) == 0
}

/// Checks that a PHC string is an argon2id hash whose cost is within bounds.
fn check_phc(phc: &str) -> Result<(), String> {
    let malformed = || "is not an argon2id hash in PHC form".to_owned();
    let hash = Phc::new(phc).map_err(|_| malformed())?;
    let argon2id = hash.algorithm == Algorithm::Argon2id.ident();
    let params = Params::try_from(&hash).map_err(|_| malformed())?;
    if !argon2id || hash.salt.is_none() || hash.hash.is_none() {
        return Err(malformed());
    }
    if params.m_cost() > HASH_MEMORY_KIB_MAX || params.t_cost() > HASH_ITERATIONS_MAX {
        return Err(format!(
            "is too expensive to verify; at most m={HASH_MEMORY_KIB_MAX}, t={HASH_ITERATIONS_MAX}"
        ));
    }
    Ok(())
}

/// Hashing cheap enough for tests.
#[cfg(test)]
pub(crate) fn test_hashing() -> Hashing {
    let cost = HashCost {
        memory_kib: 64,
        iterations: 2,
        lanes: 1,
        password_bytes_max: 256,
        give_back: || {},
    };
    Hashing::new(cost).expect("valid parameters")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verify(
        hashing: &Hashing,
        password: &[u8],
        hash: Option<&PasswordHash>,
    ) -> Result<(), AuthError> {
        hashing.verify(password, hash, &mut HashMemory::default())
    }

    #[test]
    fn the_right_password_is_accepted_and_no_other() {
        let hashing = test_hashing();
        let hash = hashing.hash(b"secret").expect("hashed");
        assert_eq!(verify(&hashing, b"secret", Some(&hash)), Ok(()));
        for wrong in [&b"Secret"[..], b"", b"secret ", &[b'x'; 257]] {
            assert_eq!(verify(&hashing, wrong, Some(&hash)), Err(AuthError::Refused));
        }
    }

    #[test]
    fn reused_memory_does_not_change_hashes() {
        let hashing = test_hashing();
        let params = Params::new(256, 1, 2, None).expect("valid");
        let other = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        let larger = other.hash_password_with_salt(b"larger", b"another's salt");
        let larger = larger.expect("hashed").to_string();
        let hashes = [
            (&b"secret"[..], hashing.hash(b"secret").expect("hashed")),
            (&b"larger"[..], PasswordHash::read(&larger, None).expect("readable")),
            (&b"another"[..], hashing.hash(b"another").expect("hashed")),
        ];
        let mut memory = HashMemory::default();
        for (password, hash) in &hashes {
            assert_eq!(hashing.verify(b"wrong", Some(hash), &mut memory), Err(AuthError::Refused));
            assert_eq!(hashing.verify(password, Some(hash), &mut memory), Ok(()));
        }
    }

    #[test]
    fn rabbitmqs_hashes_are_understood() {
        // From RabbitMQ's documentation on credentials: "test12" with the salt 908D C60A.
        let text = "kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR";
        let hash = PasswordHash::read(text, None).expect("readable");
        assert_eq!(hash.algorithm(), "rabbit_password_hashing_sha256");
        assert_eq!(hash.text(), text);
        let hashing = test_hashing();
        assert_eq!(verify(&hashing, b"test12", Some(&hash)), Ok(()));
        assert_eq!(verify(&hashing, b"test13", Some(&hash)), Err(AuthError::Refused));
        let sha512 = [&b"salt"[..], &Sha512::digest(b"salttest12")].concat();
        let text = STANDARD.encode(sha512);
        let hash = PasswordHash::read(&text, Some("rabbit_password_hashing_sha512"));
        assert_eq!(verify(&hashing, b"test12", hash.ok().as_ref()), Ok(()));
    }

    #[test]
    fn generated_passwords_differ_and_have_a_cheap_hash() {
        let [one, other] = [(); 2].map(|()| test_hashing().generate().expect("generated"));
        let stored = PasswordHash::read(&one.hash.text(), None).expect("readable");
        assert_eq!(stored.matches_cheaply(one.password.as_bytes()), Some(true));
        assert_eq!(stored.matches_cheaply(other.password.as_bytes()), Some(false));
    }

    #[test]
    fn unknown_users_are_refused_at_the_same_cost() {
        let hashing = test_hashing();
        assert_eq!(verify(&hashing, b"nobody", None), Err(AuthError::Refused));
        assert_eq!(verify(&hashing, b"nobody", Some(&PasswordHash::None)), Err(AuthError::Refused));
        // All before salt and hash.
        let cost = |hash: &PasswordHash| hash.text().splitn(5, '$').take(4).collect::<String>();
        let known = hashing.hash(b"secret").expect("hashed");
        assert_eq!(cost(&hashing.dummy), cost(&known));
        assert_eq!(hashing.dummy.text().len(), known.text().len());
        assert_eq!(PasswordHash::read("", None), Ok(PasswordHash::None));
    }

    #[test]
    fn unsupported_and_too_expensive_hashes_are_refused() {
        let hash = test_hashing().hash(b"secret").expect("hashed");
        let good = hash.text();
        assert_eq!(PasswordHash::read(&good, None), Ok(hash));
        let refused =
            |text: &str, algorithm| PasswordHash::read(text, algorithm).expect_err("refused");
        assert!(refused(&good.replace("argon2id", "argon2i"), None).contains("argon2id"));
        assert!(refused(&good.replace("m=64", "m=4000000"), None).contains("too expensive"));
        assert!(refused("$argon2id$v=19$m=64,t=1,p=1", None).contains("PHC"));
        assert!(refused("aGFzaA==", None).contains("4 bytes of salt and 32"));
        assert!(refused("no base64!", None).contains("base64"));
        assert!(refused(&good, Some("md5")).contains("'md5'"));
    }

    #[test]
    fn debug_output_hides_the_hash() {
        let hash = test_hashing().hash(b"secret").expect("hashed");
        assert_eq!(format!("{hash:?}"), "argon2id");
    }
}
