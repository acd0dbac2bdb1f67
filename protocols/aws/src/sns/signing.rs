//! When envelopes are signed, and the key that signs them.
//!
//! The first leader that needs the key creates it, and stores it as a setting, encrypted by the key
//! ring. A publish for several queues is signed at once and stores its signature. Everything else is
//! signed when it is first delivered, so nobody pays for messages that are never wrapped.

use std::sync::Arc;

use isthmus_model::{SettingKey, SettingKind, Table, Value};
use isthmus_notify::{Digest, SignatureVersion, Signer, SigningKey};
use tokio::sync::Mutex;

use super::topic::Topic;
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;

/// The name of the setting, and the purpose in the key ring.
const NAME: &str = "sns signing key";

/// Certificates that are served. Dead letters may carry signatures of earlier keys.
const CERTIFICATES_MAX: usize = 8;

fn stored(shared: &Shared) -> Option<Arc<Table>> {
    shared
        .broker
        .settings()
        .borrow()
        .get(&SettingKey::global(SettingKind::Parameter, NAME))
        .cloned()
}

/// The certificates in the setting, the current one first.
fn certificates(table: &Table) -> impl Iterator<Item = &str> {
    let named = table.0.iter().filter(|(name, _)| name == "certificate");
    named.filter_map(|(_, value)| value.as_str())
}

/// The certificate with this path.
pub(super) fn certificate(shared: &Shared, path: &str) -> Option<String> {
    let table = stored(shared)?;
    certificates(&table).find(|pem| SigningKey::path_of(pem) == path).map(str::to_owned)
}

/// The signer, with the setting that it was made from.
#[derive(Default)]
pub(crate) struct Signing(Mutex<Option<(Arc<Table>, Arc<Signer>)>>);

impl Signing {
    /// The signer, if envelopes in queues are signed.
    pub(crate) async fn for_queues(&self, shared: &Shared) -> Result<Option<Arc<Signer>>, Error> {
        match shared.sns().options.signs_for_queues {
            // Boxed, so that every request does not have room for it.
            true => Box::pin(self.signer(shared)).await.map(Some),
            false => Ok(None),
        }
    }

    /// The signatures to store with a publish to `topic`; none unless several queues need them.
    pub(super) async fn for_publish(
        &self,
        shared: &Shared,
        topic: &Topic,
        digests: impl FnOnce(SignatureVersion) -> Vec<Digest>,
    ) -> Vec<Option<Vec<u8>>> {
        let is_shared = !topic.is_fifo() && shared.sns().catalog().envelope_count(&topic.key) > 1;
        if !is_shared {
            return Vec::new();
        }
        // A publish does not fail for lack of a key: its receivers ask for one again.
        let Ok(Some(signer)) = self.for_queues(shared).await else { return Vec::new() };
        signer.sign_for_storage(digests(topic.signature_version())).await
    }

    pub(super) async fn signer(&self, shared: &Shared) -> Result<Arc<Signer>, Error> {
        let mut known = self.0.lock().await;
        let mut table = stored(shared).unwrap_or_default();
        if let Some((_, signer)) = known.as_ref().filter(|(of, _)| Arc::ptr_eq(of, &table)) {
            return Ok(Arc::clone(signer));
        }
        // There is no key yet, or the ring's key that encrypted it was rotated away.
        if open(shared, &table).is_none() {
            table = replace(shared, &table).await?;
        }
        let signer = Arc::new(open(shared, &table).ok_or_else(failed)?);
        *known = Some((table, Arc::clone(&signer)));
        Ok(signer)
    }
}

fn failed() -> Error {
    Error::new(Code::InternalFailure, "cannot create the key that signs notifications")
}

fn open(shared: &Shared, table: &Table) -> Option<Signer> {
    let Value::Binary(sealed) = table.get("key")? else { return None };
    let certificate = certificates(table).next()?.to_owned();
    let key = SigningKey { private: shared.keys.open(NAME, &certificate, sealed)?, certificate };
    Signer::new(&key, Arc::clone(&shared.counts.sns_signatures))
}

async fn replace(shared: &Shared, old: &Table) -> Result<Arc<Table>, Error> {
    let made = tokio::task::spawn_blocking(SigningKey::generate).await;
    let made = made.ok().and_then(Result::ok).ok_or_else(failed)?;
    let sealed = shared.keys.seal(NAME, &made.certificate, &made.private).ok_or_else(failed)?;
    let mut table = Table(vec![("key".to_owned(), Value::Binary(sealed))]);
    for pem in [&*made.certificate].into_iter().chain(certificates(old)).take(CERTIFICATES_MAX) {
        table.0.push(("certificate".to_owned(), Value::String(pem.to_owned())));
    }
    let key = SettingKey::global(SettingKind::Parameter, NAME);
    shared.broker.operator().await?.set(key, Some(table)).await?;
    stored(shared).ok_or_else(failed)
}
