//! Keeps a new user from inheriting what an earlier user of the same name left behind.
//!
//! Owners are stored by name, so a name is checked before it is used again. That covers users whom an
//! earlier release deleted, and lets a deletion be undone.
//!
//! | left behind | when the name is used again |
//! |---|---|
//! | a setting that acts with its owner's permissions | its owner becomes `NAME (deleted)`, so it stays stopped |
//! | the secrets of a bridge or upstream | their writer becomes `NAME (deleted)`, so they stay hidden |
//! | a persistent session, JMS subscription or prepared transaction | the user is refused: only an operator may discard messages, or hand them over |

mod fields;
mod grants;
mod owners;

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_api::users::OwnedObject;
use isthmus_auth::iam::DELETED_SUFFIX;
use isthmus_broker::branches::Branches;
use isthmus_broker::clients::Clients;
use isthmus_broker::secrets::WRITER;
use isthmus_broker::{Leader, Settings, Topology};
use isthmus_contract::{Command, ManageOp};
use isthmus_model::{BRIDGE_CLIENT_PREFIX, CommandError, SettingKey, SettingKind, Table, users};

pub use self::owners::{acts_as, owned_by};
use crate::definitions::blocking;
use crate::{Definitions, Error};

/// How many objects a refusal lists.
const LISTED_MAX: usize = 5;

/// Settings with their new values.
pub(crate) type Updates = Vec<(SettingKey, Arc<Table>)>;

/// What is stored under the names of users who are about to be created.
#[derive(Default)]
pub(crate) struct Orphans {
    /// The names that cannot be used, with the reasons.
    pub(crate) reserved: HashMap<String, String>,
    /// Must be stored before the other users are created.
    pub(crate) disowned: Updates,
}

impl Definitions {
    /// Prepares the creation of the user `name`. The caller holds [`Definitions::settings_lock`]
    /// until the user is stored.
    ///
    /// # Errors
    /// [`CommandError::Precondition`] if the name is reserved.
    pub fn release_user_name<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let orphans = self.orphans(HashSet::from([name.to_owned()])).await?;
            if let Some(reason) = orphans.reserved.get(name) {
                let text = format!("{reason}; {RESERVED_ACTION}");
                return Err(CommandError::Precondition(text).into());
            }
            self.store(orphans.disowned).await
        })
    }

    /// Names of existing users are ignored.
    pub(crate) async fn orphans(&self, mut names: HashSet<String>) -> Result<Orphans, Error> {
        let snapshot = self.inspect(Snapshot::of);
        let (snapshot, adopts) = (snapshot.await?, self.adopts_sessions);
        blocking(move || {
            names.retain(|name| !snapshot.has_user(name));
            let reserved = if adopts { HashMap::new() } else { snapshot.reserved(&names) };
            names.retain(|name| !reserved.contains_key(name));
            Orphans { reserved, disowned: snapshot.disowned(&names) }
        })
        .await
    }

    pub(crate) async fn store(&self, updates: Updates) -> Result<(), Error> {
        for (key, table) in updates {
            let op = ManageOp::Set { key, value: Some(table) };
            self.operator().await?.ask(|token| Command::Manage { token, op }).await?;
        }
        Ok(())
    }
}

/// What to do about a reserved name.
pub(crate) const RESERVED_ACTION: &str = "remove what is left, choose another name, or hand it over \
     with `isthmus users create NAME --adopt` (in the API, adopt=true)";

/// Persistent structures, so that the search does not hold up the broker.
pub(crate) struct Snapshot {
    pub(crate) settings: Settings,
    pub(crate) topology: Topology,
    pub(crate) clients: Clients,
    branches: Branches,
}

impl Snapshot {
    pub(crate) fn of(leader: &Leader<'_>) -> Snapshot {
        let ledger = leader.ledger();
        Snapshot {
            settings: ledger.settings().clone(),
            topology: leader.dispatcher().topology().clone(),
            clients: ledger.clients().clone(),
            branches: ledger.branches().clone(),
        }
    }

    /// The users with whose permissions a setting that `stays` acts, each with one such setting.
    pub(crate) fn owners(&self, stays: &dyn Fn(&SettingKey) -> bool) -> HashMap<String, String> {
        let (found, kinds) = (RefCell::new(HashMap::new()), owners::KINDS.into_iter());
        let all = kinds.chain([SettingKind::Subscription]).flat_map(|it| self.settings.of_kind(it));
        for (key, table) in all.filter(|(key, _)| stays(key)) {
            owners::renamed(key, table, &|owner| {
                let OwnedObject { kind, name, .. } = owners::describe(key);
                found
                    .borrow_mut()
                    .insert(owner.to_owned(), format!("{kind} '{name}' runs as this user"));
                None
            });
        }
        found.into_inner()
    }

    fn has_user(&self, name: &str) -> bool {
        self.settings.get(&SettingKey::global(SettingKind::User, name)).is_some()
    }

    fn reserved(&self, names: &HashSet<String>) -> HashMap<String, String> {
        let mut reserved = HashMap::new();
        for (user, objects) in self.message_holders(names) {
            let mut listed = objects[..objects.len().min(LISTED_MAX)].join(", ");
            if objects.len() > LISTED_MAX {
                listed = format!("{listed} and {} more", objects.len() - LISTED_MAX);
            }
            let reason = format!("an earlier user named '{user}' still owns {listed}");
            reserved.insert(user.to_owned(), reason);
        }
        reserved
    }

    /// Describes the objects that can hold messages for each of `names`.
    pub(crate) fn message_holders<'n>(
        &self,
        names: &'n HashSet<String>,
    ) -> HashMap<&'n str, Vec<String>> {
        let mut found = HashMap::<&str, Vec<String>>::new();
        let mut add = |user: &str, kind: &str, name: &str, vhost: &str| {
            if let Some(user) = names.get(user) {
                let described = format!("the {kind} '{name}' in vhost '{vhost}'");
                found.entry(user.as_str()).or_default().push(described);
            }
        };
        for (key, client) in self.clients.iter() {
            // No connection can open a bridge's session.
            if !key.client.starts_with(BRIDGE_CLIENT_PREFIX) {
                add(&client.user, "persistent session", &key.client, &key.vhost);
            }
        }
        for vhost in self.topology.vhosts() {
            for queue in self.topology.unsorted_queues(vhost).into_iter().flatten() {
                let def = &queue.def;
                if let Some(user) = users::subscription_owner(def) {
                    add(user, "subscription queue", &def.name, vhost);
                }
            }
        }
        for key in self.branches.keys() {
            add(&key.user, "XA transaction", &key.xid.to_string(), &key.vhost);
        }
        found
    }

    fn disowned(&self, names: &HashSet<String>) -> Updates {
        // The marked name must be nobody's. If a user gets it later, it is marked again.
        let marked = |owner: &str| {
            let mut name = names.get(owner)?.clone();
            while names.contains(&name) || self.has_user(&name) {
                name.push_str(DELETED_SUFFIX);
            }
            Some(name)
        };
        let settings = owners::KINDS.into_iter().flat_map(|kind| self.settings.of_kind(kind));
        settings
            .filter_map(|(key, table)| Some((key.clone(), renamed(key, table, &marked)?)))
            .collect()
    }
}

/// A setting with its owner and the writer of its secrets renamed; `None` if nothing changes.
pub(crate) fn renamed(
    key: &SettingKey,
    table: &Table,
    rename: &dyn Fn(&str) -> Option<String>,
) -> Option<Arc<Table>> {
    let owned = owners::renamed(key, table, rename);
    let written = fields::in_table(owned.as_ref().unwrap_or(table), &[WRITER], rename);
    written.or(owned).map(Arc::new)
}
