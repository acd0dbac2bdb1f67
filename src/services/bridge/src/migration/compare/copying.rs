//! Copies new exchanges, queues and bindings to the other broker, once.
//!
//! What has been at both brokers is remembered in a persistent session. If one of them lacks it later,
//! it was deleted there. It is forgotten when both lack it, so that it can be created again.
//!
//! Non-durable objects are remembered only until either broker restarts, which removes them too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use isthmus_broker::Client;
use isthmus_model::CommandError;
use tokio::time::Instant;

use super::connection::OldConnection;
use super::differences::{Difference, How, Side};
use super::inventory::{Id, Object, has_exact_arguments};
use super::{Comparison, Pair, here};
use crate::context::Context;
use crate::definition::Place;
use crate::end::Failure;
use crate::local::end_session;
use crate::migration::fingerprints::Fingerprints;
use crate::supervisor::Bridges;

/// The pause before a failed copy is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(15);

/// When and why copies have failed.
pub(super) type Failures = BTreeMap<Id, (Instant, String)>;

/// Creates objects with the permissions of the move's owner here, and of its login there.
struct Writer<'a> {
    pair: &'a Pair<'a>,
    here: Option<Client>,
    /// After a failure to connect, the other objects do not wait for the same timeout.
    old: Option<Result<OldConnection, Failure>>,
}

impl Writer<'_> {
    async fn create_here(&mut self, object: (&Id, &Object)) -> Result<(), Failure> {
        if matches!(object.1, Object::Binding(binding) if !has_exact_arguments(binding)) {
            return Err(Failure::refused("RabbitMQ does not report the types of its arguments"));
        }
        let Pair { cx, vhost, .. } = *self.pair;
        let client = match self.here.take() {
            Some(client) => client,
            None => cx.client(&Place { vhost: vhost.to_owned(), user: None }).await?,
        };
        Ok(here::create(self.here.insert(client), vhost, object, self.pair.is_activemq()).await?)
    }

    async fn create_there(&mut self, object: (&Id, &Object)) -> Result<(), Failure> {
        let opened = match self.old.take() {
            Some(opened) => opened,
            None => OldConnection::open(self.pair.cx).await,
        };
        let connection = self.old.insert(opened).as_mut().map_err(|failure| failure.clone())?;
        let result = connection.create(object).await;
        if result.is_err() {
            self.close().await;
        }
        result
    }

    async fn close(&mut self) {
        if let Some(Ok(connection)) = self.old.take() {
            connection.close().await;
        }
    }
}

/// Copies what is new, and removes it from the differences. `earlier` failures wait for their retry.
async fn copy(pair: &Pair<'_>, compared: &mut Comparison, earlier: &Failures) {
    let (mut writer, mut missing) = (Writer { pair, here: None, old: None }, BTreeSet::new());
    for Difference { id, how } in std::mem::take(&mut compared.differences) {
        let is_possible =
            id.stored_name().is_some() && !id.parents().iter().any(|it| missing.contains(it));
        let failed = earlier.get(&id);
        match how {
            How::OnlyAt(_) if failed.is_some_and(|(at, _)| at.elapsed() < RETRY_AFTER) => {
                compared.failures.extend(failed.map(|failure| (id.clone(), failure.clone())));
            }
            How::OnlyAt(side) if is_possible => {
                let (from, to) = match side {
                    Side::Old => (&compared.old, &mut compared.here),
                    Side::Here => (&compared.here, &mut compared.old),
                };
                let object = &from.0[&id];
                let (result, target) = match side {
                    Side::Old => (writer.create_here((&id, object)).await, "this broker"),
                    Side::Here => (writer.create_there((&id, object)).await, "the old broker"),
                };
                let (vhost, name) = (pair.vhost, id.to_string());
                let Err(Failure { text, .. }) = result else {
                    tracing::info!(vhost, object = name, to = target, "copied a new definition");
                    to.0.insert(id, object.clone());
                    continue;
                };
                if failed.is_none() {
                    tracing::warn!(
                        vhost,
                        object = name,
                        to = target,
                        error = &*text,
                        "cannot copy a new definition; fix the cause, or create it yourself"
                    );
                }
                compared.failures.insert(id.clone(), (Instant::now(), text.to_string()));
            }
            _ => {}
        }
        if !matches!(how, How::Differs(_)) {
            missing.insert(id.clone());
        }
        compared.differences.push(Difference { id, how });
    }
    writer.close().await;
}

/// Stores what is at both brokers now, and forgets what is at neither.
async fn remember(pair: &Pair<'_>, compared: &mut Comparison) -> Result<(), CommandError> {
    let mut transient = std::mem::take(&mut compared.transient);
    transient.retain(|id| compared.old.0.contains_key(id) || compared.here.0.contains_key(id));
    let at_both = compared.old.0.keys().filter(|id| compared.here.0.contains_key(*id));
    transient.extend(at_both.filter(|id| compared.is_transient(id)).cloned());
    compared.transient = transient;

    let Pair { cx, .. } = pair;
    let (mut shared, client) =
        Fingerprints::open(&cx.shared.broker, &cx.vhost, &pair.session()).await?;
    let (old, here) = (&compared.old.0, &compared.here.0);
    shared.keep_only(old.keys().chain(here.keys()).filter_map(Id::stored_name));
    for id in old.keys().filter(|id| here.contains_key(*id)) {
        let Some(name) = id.stored_name() else { continue };
        shared.set(&name, (!compared.is_transient(id)).then_some(0));
    }
    match shared.take_changes() {
        notes if notes.is_empty() => Ok(()),
        notes => client.note(notes).await.map(drop),
    }
}

impl Bridges {
    /// Copies the new definitions between the brokers of the move `cx`. Calls for one virtual host
    /// must not overlap.
    pub(crate) async fn sync_definitions(&self, cx: &Context) -> Result<(), String> {
        let pair = Pair::of(cx);
        let mut compared = self.compare(&pair).await?;
        let earlier = std::mem::take(&mut compared.failures);
        copy(&pair, &mut compared, &earlier).await;
        remember(&pair, &mut compared).await.map_err(|error| error.to_string())?;
        self.shared.comparisons.store_synced(&pair, compared);
        Ok(())
    }

    /// How many definitions [`Bridges::sync_definitions`] would create here, and at the old broker.
    pub(crate) async fn pending_copies(&self, cx: &Context) -> Result<(usize, usize), String> {
        let all = self.compare(&Pair::of(cx)).await?.differences;
        let count = |side| {
            let new = all.iter().filter(|it| it.how == How::OnlyAt(side));
            new.filter(|it| it.id.stored_name().is_some()).count()
        };
        Ok((count(Side::Old), count(Side::Here)))
    }

    /// Ends the copying. A later migration starts without its memory.
    pub(crate) async fn forget_definitions(&self, cx: &Context) -> Result<(), CommandError> {
        let pair = Pair::of(cx);
        self.shared.comparisons.remove(&pair);
        end_session(cx, &cx.vhost, &pair.session()).await
    }
}
