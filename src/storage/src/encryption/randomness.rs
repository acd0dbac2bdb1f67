//! Random bytes for keys, salts and nonces: the operating system's, or seeded ones in simulations.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;

use super::{NONCE_BYTES, TAG_BYTES};
use crate::fs::Rng;

/// A source of random bytes. Clones share it.
#[derive(Clone, Debug)]
pub struct Randomness(Option<Arc<Mutex<Simulated>>>);

#[derive(Debug)]
struct Simulated {
    rng: Rng,
    /// The tag of each text, by the salt of its key and its nonce.
    encrypted: HashMap<([u8; 32], [u8; NONCE_BYTES]), [u8; TAG_BYTES]>,
}

impl Randomness {
    /// The operating system's generator.
    #[must_use]
    pub fn system() -> Randomness {
        Randomness(None)
    }

    /// Bytes that depend only on `seed`, and are not secret. Encrypting two texts with one key and
    /// nonce panics; use clones for all nodes and restarts of a simulation.
    #[must_use]
    pub fn simulated(seed: u64) -> Randomness {
        let simulated = Simulated { rng: Rng::new(seed), encrypted: HashMap::new() };
        Randomness(Some(Arc::new(Mutex::new(simulated))))
    }

    /// How many texts a simulation has encrypted.
    #[must_use]
    pub fn encrypted_texts(&self) -> usize {
        self.0.as_ref().map_or(0, |simulated| simulated.lock().encrypted.len())
    }

    /// Makes a simulation's bytes continue from `seed`. A test repeats them with this.
    pub fn reseed(&self, seed: u64) {
        if let Some(simulated) = &self.0 {
            simulated.lock().rng = Rng::new(seed);
        }
    }

    pub(crate) fn bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        match &self.0 {
            // Not a generator in this process: a cloned virtual machine would repeat its output.
            None => getrandom::fill(&mut bytes).expect("the system has random numbers"),
            Some(simulated) => {
                let rng = &mut simulated.lock().rng;
                for chunk in bytes.chunks_mut(8) {
                    chunk.copy_from_slice(&rng.next_u64().to_le_bytes()[..chunk.len()]);
                }
            }
        }
        bytes
    }

    /// Notes that a text was encrypted.
    pub(super) fn audit(&self, salt: [u8; 32], nonce: [u8; NONCE_BYTES], tag: [u8; TAG_BYTES]) {
        let Some(simulated) = &self.0 else { return };
        let earlier = simulated.lock().encrypted.insert((salt, nonce), tag);
        assert!(earlier.is_none_or(|earlier| earlier == tag), "one key and nonce cover two texts");
    }
}
