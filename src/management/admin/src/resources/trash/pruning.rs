//! Puts into the trash what an import with pruning deletes (ADR 74). Unlike a single deletion, it never
//! goes ahead without the trash unless the request says so.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use isthmus_api::pruning::TrashedMessages;
use isthmus_api::trash::{TrashKind, TrashOperation};
use isthmus_broker::TrashCandidate;
use isthmus_contract::Command;
use isthmus_definitions::objects::parameter::BRIDGE_COMPONENT;
use isthmus_definitions::objects::query;
use isthmus_definitions::{Deletion, Target};
use isthmus_model::internal::parking_queue;
use isthmus_model::{QueueId, SettingKind, TopologyChange, TopologyObject};

use super::admission::Contents;
use super::captures::Protection;
use super::keeper::ITEMS_MAX;
use super::routes::Object;
use super::rule::Permanence;
use super::subjects::{Names, Subject};
use crate::api::caller::Caller;
use crate::api::findings::words::counted;
use crate::api::{Api, ApiError};

/// Exchanges that are looked at in one turn.
const SLICE: usize = 500;

/// What the deletions of an import hold.
#[derive(Default)]
pub(crate) struct Held {
    /// For each deletion: its messages, or `None` if it cannot have any.
    pub(crate) messages: Vec<Option<u64>>,
    /// Why the trash cannot keep them all.
    pub(crate) obstacle: Option<String>,
    /// Whether the trash has room for the empty queues too.
    pub(crate) keeps_empty_queues: bool,
}

/// The sums of what is held, in which a queue counts once.
#[derive(Default)]
struct Sums {
    contents: Contents,
    seen: HashSet<QueueId>,
}

impl Sums {
    /// Returns the messages that are added.
    fn add(&mut self, subject: &Subject, mut queues: Vec<TrashCandidate>) -> u64 {
        queues.retain(|queue| self.seen.insert(queue.id));
        // The candidates include the queues with parked messages.
        queues.iter_mut().for_each(|queue| queue.parked_bytes = 0);
        let (one, all) = (Contents::of(subject, &queues), &mut self.contents);
        all.messages += one.messages;
        all.bytes += one.bytes;
        all.omitted += one.omitted;
        all.retained += one.retained;
        one.messages + one.retained
    }
}

fn names<const N: usize>(pairs: [(&str, &str); N]) -> Names {
    Names(pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

/// The route that deletes `target`, unless it is a queue or holds no messages.
fn route(target: &Target) -> Option<(Object, Names)> {
    let (object, vhost, name) = match target {
        Target::Vhost(vhost) => (Object::Vhost, vhost, ""),
        Target::Topology(vhost, TopologyObject::Exchange(name)) => {
            (Object::Exchange, vhost, &**name)
        }
        Target::Setting(key) => match key.component_and_name()? {
            (BRIDGE_COMPONENT, name) => (Object::Bridge, &key.vhost, name),
            (query::COMPONENT, name) => (Object::Query, &key.vhost, name),
            _ => return None,
        },
        Target::Aws(key) if key.kind == SettingKind::Subscription => {
            let (name, id) = key.name.split_once(':')?;
            let names = names([("vhost", &key.vhost), ("name", name), ("id", id)]);
            return Some((Object::Subscription, names));
        }
        Target::Aws(key) if key.kind == SettingKind::PlatformApplication => {
            let (platform, name) = key.name.split_once('/')?;
            let names = names([("vhost", &key.vhost), ("name", name), ("platform", platform)]);
            return Some((Object::Application, names));
        }
        Target::Aws(key) => match key.kind {
            SettingKind::Topic => (Object::Topic, &key.vhost, &*key.name),
            SettingKind::DataStream => (Object::DataStream, &key.vhost, &*key.name),
            SettingKind::DeliveryStream => (Object::DeliveryStream, &key.vhost, &*key.name),
            _ => return None,
        },
        Target::Topology(..) | Target::TopicPermission(..) => return None,
    };
    Some((object, names([("vhost", vhost), ("name", name)])))
}

impl Api {
    /// Measures what `deletions` hold, and whether the trash can keep all of it.
    pub(crate) async fn held_by(&self, deletions: &[Deletion]) -> Result<Held, ApiError> {
        let (mut sums, mut messages) = (Sums::default(), vec![None; deletions.len()]);
        let mut queues = BTreeMap::<&Arc<str>, Vec<(usize, &Arc<str>)>>::new();
        for (at, deletion) in deletions.iter().enumerate() {
            if let Target::Topology(vhost, TopologyObject::Queue(name)) = &deletion.target {
                queues.entry(vhost).or_default().push((at, name));
            }
        }
        for (vhost, all) in queues {
            let found = self.with_parked(vhost, all.iter().map(|(_, name)| *name)).await?;
            let mut found: HashMap<_, _> =
                found.into_iter().map(|it| (Arc::clone(&it.def.name), it)).collect();
            for (at, name) in all {
                let both = [found.remove(name), found.remove(&parking_queue(name))];
                messages[at] =
                    Some(sums.add(&Subject::default(), both.into_iter().flatten().collect()));
            }
        }
        let (mut holders, mut retained) = (self.holders(deletions).await?, HashMap::new());
        // A virtual host counts only what its objects have left.
        holders.sort_by_key(|(_, object, _)| *object == Object::Vhost);
        for (at, object, names) in holders {
            for mut subject in self.subjects(object, &names).await? {
                let queues = self.with_parked(&subject.vhost, subject.queues.iter()).await?;
                let counted = retained.entry(Arc::clone(&subject.vhost)).or_insert(0);
                if object == Object::Vhost {
                    subject.retained = subject.retained.saturating_sub(*counted);
                }
                *counted += subject.retained;
                *messages[at].get_or_insert(0) += sums.add(&subject, queues);
            }
        }
        let items = messages.iter().flatten().filter(|count| **count > 0).count();
        let why = self.why_permanent(&sums.contents).await?;
        let keeps_empty_queues = why.is_none() && messages.iter().flatten().count() <= ITEMS_MAX;
        let Contents { omitted, retained, .. } = sums.contents;
        let obstacle = if retained > 0 {
            Some(format!("the trash does not keep {}", counted(retained, "retained message")))
        } else if omitted > 0 {
            Some(format!("a policy forbids storing {}", counted(omitted, "transient message")))
        } else if items > ITEMS_MAX {
            Some(format!("{items} objects hold messages, and the trash keeps {ITEMS_MAX} items"))
        } else {
            why.filter(|_| items > 0)
        };
        Ok(Held { messages, obstacle, keeps_empty_queues })
    }

    /// The queues that exist, and those with their parked messages.
    async fn with_parked(
        &self,
        vhost: &str,
        queues: impl Iterator<Item = &Arc<str>>,
    ) -> Result<Vec<TrashCandidate>, ApiError> {
        let names = Vec::from_iter(queues.flat_map(|name| [Arc::clone(name), parking_queue(name)]));
        self.trash_candidates(vhost, &names).await
    }

    /// The positions and routes of the deletions that can hold messages, other than queues.
    async fn holders(&self, all: &[Deletion]) -> Result<Vec<(usize, Object, Names)>, ApiError> {
        let routes = all.iter().enumerate().filter_map(|(at, deletion)| {
            route(&deletion.target).map(|(object, names)| (at, object, names))
        });
        let (mut exchanges, mut holders): (Vec<_>, Vec<_>) =
            routes.partition(|(_, object, _)| *object == Object::Exchange);
        while !exchanges.is_empty() {
            let mut some = exchanges.split_off(exchanges.len().saturating_sub(SLICE));
            let holding = self.inspect(move |leader| {
                let (topology, retained) =
                    (leader.dispatcher().topology(), leader.dispatcher().retained());
                some.retain(|(_, _, names)| {
                    let (vhost, name) = (names.get("vhost"), names.get("name"));
                    topology.exchange(vhost, name).is_ok_and(|def| def.delayed)
                        || retained.size_of_exchange(vhost, name).messages > 0
                });
                some
            });
            holders.extend(holding.await?);
        }
        Ok(holders)
    }

    /// Runs `deleting`, which returns whether it has deleted all of `deletions`, and keeps their messages.
    pub(crate) async fn delete_with_trash(
        &self,
        caller: &Caller,
        deletions: &[Deletion],
        permanence: Permanence,
        deleting: impl Future<Output = Result<bool, ApiError>>,
    ) -> Result<bool, ApiError> {
        let mut protection = Protection::new(self, Arc::clone(caller.user.name()), permanence);
        let deleted = async {
            for (object, names) in deletions.iter().filter_map(|it| route(&it.target)) {
                protection.cover_deletion(object, &names).await?;
            }
            deleting.await
        };
        let deleted = deleted.await;
        protection.finish(matches!(deleted, Ok(true))).await?;
        deleted
    }

    /// Deletes a queue as its route does. The import has checked the permission.
    pub(crate) async fn delete_pruned_queue(
        &self,
        caller: &Caller,
        (vhost, name): (&str, &Arc<str>),
        permanence: Permanence,
    ) -> Result<(), ApiError> {
        let client = crate::api::request::sign(self.trash_client(vhost).await?);
        self.use_trash((caller, &client), (vhost, name), TrashOperation::Delete, permanence)
            .await?;
        let name = Arc::clone(name);
        let change = TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false };
        client.ask(|token| Command::Topology { token, change }).await?;
        Ok(())
    }

    /// Runs an import, and keeps the archives that it removes from `topics` or shortens.
    pub(crate) async fn import_with_archives<T>(
        &self,
        caller: &Caller,
        topics: Vec<[String; 2]>,
        permanence: Permanence,
        import: impl Future<Output = T>,
    ) -> Result<T, ApiError> {
        let mut protection = Protection::new(self, Arc::clone(caller.user.name()), permanence);
        for [vhost, name] in &topics {
            protection.cover_archive(&names([("vhost", vhost), ("name", name)])).await?;
        }
        let outcome = import.await;
        protection.finish(true).await?;
        Ok(outcome)
    }

    /// The deleted queues that have messages in the trash that `caller` sees, oldest first.
    pub(crate) async fn trashed_queues(
        &self,
        caller: &Caller,
    ) -> Result<Vec<TrashedMessages>, ApiError> {
        let mut items = super::teams::seen_by(self, caller, self.trash_items().await?.0).await;
        items.retain(|item| {
            matches!(item.kind, TrashKind::Queue | TrashKind::Stream)
                && item.operation == TrashOperation::Delete
                && item.messages() > 0
        });
        let shown = items.into_iter().map(|item| TrashedMessages {
            item: item.stored.id.0,
            vhost: item.stored.vhost.to_string(),
            queue: item.stored.queue.to_string(),
            messages: item.messages(),
        });
        Ok(shown.collect())
    }
}

impl Permanence {
    /// The same, but messages need the trash unless the request skips it.
    pub(crate) fn insisting(self) -> Permanence {
        Permanence { permanent: Some(self.is_permanent()) }
    }
}
