//! A stored map from names to numbers, in the notes of a persistent session.
//!
//! It has only hashes of the names. Each note is a bucket, because a session has at most 200,000.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use isthmus_broker::clients::{ClientKey, Clients};
use isthmus_broker::{Broker, Client, Unrestricted};
use isthmus_model::{BRIDGE_CLIENT_PREFIX, CommandError, Note};

use crate::message::hash;

pub(crate) fn fingerprint(bytes: &[u8]) -> u64 {
    hash(&[bytes]) as u64
}

#[derive(Default)]
pub(crate) struct Fingerprints {
    buckets: BTreeMap<u16, Arc<[u8]>>,
    changed: BTreeSet<u16>,
}

fn entries(bucket: &[u8]) -> impl Iterator<Item = (u64, u64)> {
    let pairs = bucket.as_chunks().0.iter().copied().map(u128::from_be_bytes);
    pairs.map(|pair| ((pair >> 64) as u64, pair as u64))
}

fn bucket_of(entries: impl Iterator<Item = (u64, u64)>) -> Arc<[u8]> {
    entries.flat_map(|(key, value)| [key, value]).flat_map(u64::to_be_bytes).collect()
}

impl Fingerprints {
    fn of(notes: impl Iterator<Item = Note>) -> Fingerprints {
        let bucket = |note: Note| Some((u16::from_be_bytes(*note.key.first_chunk()?), note.value?));
        Fingerprints { buckets: notes.filter_map(bucket).collect(), changed: BTreeSet::new() }
    }

    /// A copy of the map in `session`, which stays open for its writer.
    pub(crate) fn read(clients: &Clients, vhost: &Arc<str>, session: &str) -> Fingerprints {
        let client = format!("{BRIDGE_CLIENT_PREFIX}{session}").into();
        let found = clients.get(&ClientKey { vhost: Arc::clone(vhost), client });
        Fingerprints::of(found.iter().flat_map(|it| it.notes.iter()))
    }

    /// The map in `session`, and the client that stores its changes.
    pub(crate) async fn open(
        broker: &Broker,
        vhost: &Arc<str>,
        session: &str,
    ) -> Result<(Fingerprints, Client), CommandError> {
        let client = broker.client(Arc::clone(vhost), Box::new(Unrestricted)).await?;
        Ok((Fingerprints::of(client.open_bridge_session(session).await?.into_iter()), client))
    }

    pub(crate) fn get(&self, name: &str) -> Option<u64> {
        let key = fingerprint(name.as_bytes());
        entries(self.buckets.get(&(key as u16))?).find(|it| it.0 == key).map(|it| it.1)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = u64> {
        self.buckets.values().flat_map(|bucket| entries(bucket)).map(|(_, value)| value)
    }

    pub(crate) fn set(&mut self, name: &str, value: Option<u64>) {
        if self.get(name) == value {
            return;
        }
        let key = fingerprint(name.as_bytes());
        let bucket = self.buckets.entry(key as u16).or_default();
        let all = entries(bucket).filter(|it| it.0 != key).chain(value.map(|value| (key, value)));
        *bucket = bucket_of(all);
        self.changed.insert(key as u16);
    }

    /// Removes all other names.
    pub(crate) fn keep_only(&mut self, names: impl Iterator<Item = String>) {
        let keys: BTreeSet<u64> = names.map(|name| fingerprint(name.as_bytes())).collect();
        for (number, bucket) in &mut self.buckets {
            if entries(bucket).any(|(key, _)| !keys.contains(&key)) {
                *bucket = bucket_of(entries(bucket).filter(|(key, _)| keys.contains(key)));
                self.changed.insert(*number);
            }
        }
    }

    /// The notes that store the changes since the last call.
    pub(crate) fn take_changes(&mut self) -> Vec<Note> {
        let note = |number: u16| Note {
            key: number.to_be_bytes().into(),
            value: self.buckets.get(&number).filter(|bucket| !bucket.is_empty()).cloned(),
        };
        std::mem::take(&mut self.changed).into_iter().map(note).collect()
    }
}
