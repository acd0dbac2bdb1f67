//! Users, permissions and limits as they are now.

use std::sync::{Arc, LazyLock};

use arc_swap::ArcSwap;
use isthmus_broker::ExchangeKinds;
use isthmus_model::block::{BlockExpiry, BlockKind, BlockTarget};
use isthmus_model::{SettingKey, SettingKind, Table};
use rpds::HashTrieMapSync;

use crate::devices::is_one_level;
use crate::exchanges::Exchanges;
use crate::iam::{self, Identity, Role};
use crate::wildcards::Wildcards;
use crate::{
    FormError, GUEST, LOCAL_ADMIN, Limits, PasswordHash, Permission, StoredAccessKey,
    TopicPermission, User,
};

/// A virtual host, and a user or a role.
type VhostAndUser = (Arc<str>, Arc<str>);

/// A snapshot of users, permissions and limits, indexed for look-ups. A change creates a new
/// snapshot, which shares with the old one what is the same in both.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    users: HashTrieMapSync<Arc<str>, Arc<User>>,
    permissions: HashTrieMapSync<VhostAndUser, Arc<Permission>>,
    /// How many permissions each virtual host has, if it has any.
    permission_counts: HashTrieMapSync<Arc<str>, usize>,
    topics: HashTrieMapSync<VhostAndUser, Arc<TopicPermission>>,
    user_limits: HashTrieMapSync<Arc<str>, Limits>,
    team_limits: HashTrieMapSync<Arc<str>, Limits>,
    vhost_limits: HashTrieMapSync<Arc<str>, Limits>,
    access_keys: HashTrieMapSync<Arc<str>, Arc<StoredAccessKey>>,
    identities: HashTrieMapSync<Arc<str>, Arc<Identity>>,
    roles: HashTrieMapSync<VhostAndUser, Arc<Role>>,
    allows_remote_guest: bool,
    pub(crate) exchanges: Exchanges,
    pub(crate) wildcards: Wildcards,
    pub(crate) blocked_devices: HashTrieMapSync<Arc<str>, BlockExpiry>,
}

/// The current directory.
pub type SharedDirectory = Arc<ArcSwap<Directory>>;

/// The permission that was read last. Many users have the same one; shared, its patterns are
/// compiled once.
type LastPermission = Option<(Arc<Table>, Arc<Permission>)>;

static LOCAL_USER: LazyLock<Arc<User>> = LazyLock::new(|| {
    let tags = vec!["administrator".to_owned()];
    Arc::new(User::new(PasswordHash::None, tags, false))
});

static ALL_PERMISSIONS: LazyLock<Arc<Permission>> = LazyLock::new(|| {
    Arc::new(Permission::read(&Permission::table(".*", ".*", ".*")).expect("valid patterns"))
});

impl Directory {
    /// An empty directory. With `allows_remote_guest`, it and its successors ignore guest's
    /// `loopback_only`.
    pub fn empty(allows_remote_guest: bool) -> Directory {
        Directory { allows_remote_guest, ..Directory::default() }
    }

    /// The directory of `settings`. A setting that cannot be read has no effect; it is passed to
    /// `unreadable`.
    pub fn new<'s>(
        settings: impl IntoIterator<Item = (&'s SettingKey, &'s Arc<Table>)>,
        unreadable: impl FnMut(&SettingKey, &FormError),
    ) -> Directory {
        let settings = settings.into_iter().map(|(key, table)| (key, Some(table)));
        Directory::default().changed(settings, unreadable)
    }

    /// Lets this directory and its successors look up the types of exchanges.
    pub fn set_exchanges(&self, kinds: ExchangeKinds) {
        self.exchanges.set(kinds);
    }

    /// Makes this directory a successor of `before`.
    #[must_use]
    pub fn succeeding(self, before: &Directory) -> Directory {
        let allows_remote_guest = before.allows_remote_guest;
        Directory { exchanges: before.exchanges.clone(), allows_remote_guest, ..self }
    }

    /// This directory with `changes`: settings and their new values, `None` for those that were
    /// removed. Only these are read.
    #[must_use]
    pub fn changed<'s>(
        &self,
        changes: impl IntoIterator<Item = (&'s SettingKey, Option<&'s Arc<Table>>)>,
        mut unreadable: impl FnMut(&SettingKey, &FormError),
    ) -> Directory {
        let mut directory = self.clone();
        let mut last = None;
        for (key, table) in changes {
            // One that cannot be read must not leave its old value behind.
            directory.remove(key);
            if let Some(table) = table
                && let Err(error) = directory.add(key, table, &mut last)
            {
                unreadable(key, &error);
            }
            directory.wildcards.update(key, table);
            match (BlockTarget::of(key).filter(|it| it.kind == BlockKind::Certificate), table) {
                (Some(target), Some(table)) => {
                    directory.blocked_devices.insert_mut(target.name, BlockExpiry::of(table));
                }
                (Some(target), None) => {
                    directory.blocked_devices.remove_mut(&target.name);
                }
                (None, _) => {}
            }
            if key.kind == SettingKind::AccessKey
                && let Some((_, before)) = self.access_key(&key.name)
                && let Some((_, now)) = directory.access_key(&key.name)
            {
                now.continue_from(before);
            }
        }
        directory
    }

    fn remove(&mut self, key: &SettingKey) {
        let vhost_and_user = || (Arc::clone(&key.vhost), Arc::clone(&key.name));
        match key.kind {
            SettingKind::User => {
                self.users.remove_mut(&key.name);
                self.team_limits.remove_mut(&key.name);
            }
            SettingKind::Permission => {
                if self.permissions.remove_mut(&vhost_and_user()) {
                    self.count_permissions(&key.vhost, -1);
                }
            }
            SettingKind::TopicPermission => {
                self.topics.remove_mut(&vhost_and_user());
            }
            SettingKind::UserLimit => {
                self.user_limits.remove_mut(&key.name);
            }
            SettingKind::VhostLimit => {
                self.vhost_limits.remove_mut(&key.vhost);
            }
            SettingKind::AccessKey => {
                self.access_keys.remove_mut(&key.name);
            }
            SettingKind::IdentityPolicy => {
                self.identities.remove_mut(&key.name);
            }
            SettingKind::Role => {
                self.roles.remove_mut(&vhost_and_user());
            }
            SettingKind::Policy
            | SettingKind::OperatorPolicy
            | SettingKind::Topic
            | SettingKind::Subscription
            | SettingKind::PlatformApplication
            | SettingKind::PlatformEndpoint
            | SettingKind::Sms
            | SettingKind::ShardMap
            | SettingKind::DataStream
            | SettingKind::KinesisAccount
            | SettingKind::DeliveryStream
            | SettingKind::TableSchema
            | SettingKind::Progress
            | SettingKind::Parameter
            | SettingKind::Behaviour
            | SettingKind::VhostProperties
            | SettingKind::GlobalParameter
            | SettingKind::KeyRing
            | SettingKind::ComponentParameter => {}
        }
    }

    fn add(
        &mut self,
        key: &SettingKey,
        table: &Arc<Table>,
        last: &mut LastPermission,
    ) -> Result<(), FormError> {
        let name = || Arc::clone(&key.name);
        let vhost_and_user = || (Arc::clone(&key.vhost), name());
        match key.kind {
            SettingKind::User => {
                let user = User::read(table)?;
                if let Some(team) = user.team.as_ref().filter(|team| !team.limits.is_empty()) {
                    let limits = Limits::read(&team.limits_table(), &Limits::OF_USERS)?;
                    self.team_limits.insert_mut(name(), limits);
                }
                self.users.insert_mut(name(), Arc::new(user));
            }
            SettingKind::Permission => {
                let permission = match &*last {
                    Some((source, permission)) if source == table => Arc::clone(permission),
                    _ => Arc::new(Permission::read(table)?),
                };
                *last = Some((Arc::clone(table), Arc::clone(&permission)));
                self.permissions.insert_mut(vhost_and_user(), permission);
                self.count_permissions(&key.vhost, 1);
            }
            SettingKind::TopicPermission => {
                let read = TopicPermission::read(table, &key.name, &key.vhost)?;
                self.topics.insert_mut(vhost_and_user(), Arc::new(read));
            }
            SettingKind::UserLimit => {
                self.user_limits.insert_mut(name(), Limits::read(table, &Limits::OF_USERS)?);
            }
            SettingKind::VhostLimit => {
                let limits = Limits::read(table, &Limits::OF_VHOSTS)?;
                self.vhost_limits.insert_mut(Arc::clone(&key.vhost), limits);
            }
            SettingKind::AccessKey => {
                self.access_keys.insert_mut(name(), Arc::new(StoredAccessKey::read(table)?));
            }
            SettingKind::IdentityPolicy => {
                self.identities.insert_mut(name(), Arc::new(iam::identity(table)));
            }
            SettingKind::Role => {
                self.roles.insert_mut(vhost_and_user(), Arc::new(iam::role(table)?));
            }
            SettingKind::Policy
            | SettingKind::OperatorPolicy
            | SettingKind::Topic
            | SettingKind::Subscription
            | SettingKind::PlatformApplication
            | SettingKind::PlatformEndpoint
            | SettingKind::Sms
            | SettingKind::ShardMap
            | SettingKind::DataStream
            | SettingKind::KinesisAccount
            | SettingKind::DeliveryStream
            | SettingKind::TableSchema
            | SettingKind::Progress
            | SettingKind::Parameter
            | SettingKind::Behaviour
            | SettingKind::VhostProperties
            | SettingKind::GlobalParameter
            | SettingKind::KeyRing
            | SettingKind::ComponentParameter => {}
        }
        Ok(())
    }

    fn count_permissions(&mut self, vhost: &Arc<str>, change: isize) {
        let before = self.permission_counts.get(vhost).copied().unwrap_or_default();
        match before.saturating_add_signed(change) {
            0 => _ = self.permission_counts.remove_mut(vhost),
            count => self.permission_counts.insert_mut(Arc::clone(vhost), count),
        }
    }

    pub(crate) fn vhosts_with_permissions(&self) -> impl Iterator<Item = &Arc<str>> {
        self.permission_counts.keys()
    }

    /// Checks that `table` is valid for a setting of `key`'s kind, its patterns included. Kinds that
    /// do not concern users are not checked.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check(key: &SettingKey, table: &Arc<Table>) -> Result<(), FormError> {
        match key.kind {
            SettingKind::Permission => Permission::read(table)?.check(),
            SettingKind::TopicPermission => {
                TopicPermission::read(table, &key.name, &key.vhost)?.check()
            }
            _ => Directory::default().add(key, table, &mut None),
        }
    }

    /// Whether no user is defined.
    pub fn has_no_users(&self) -> bool {
        self.users.is_empty()
    }

    /// How many users are defined.
    pub fn user_count(&self) -> usize {
        self.users.size()
    }

    /// The user called `name`.
    pub fn user(&self, name: &str) -> Option<&Arc<User>> {
        self.users.get(name)
    }

    /// Whether `name` is a user, or `TEMPLATE/NAME` with a user that can be its template.
    pub fn is_user_or_device(&self, name: &str) -> bool {
        let template = name.rsplit_once('/').filter(|(_, device)| is_one_level(device));
        self.user(name).is_some() || template.is_some_and(|(user, _)| self.user(user).is_some())
    }

    /// As [`Directory::user`], including [`LOCAL_ADMIN`]. For owners of objects, never for logins.
    pub fn owner(&self, name: &str) -> Option<&Arc<User>> {
        if self.is_local_admin(name) { Some(&LOCAL_USER) } else { self.user(name) }
    }

    /// Old data can have a user of this name, which must not gain permissions.
    fn is_local_admin(&self, name: &str) -> bool {
        name == LOCAL_ADMIN && self.user(name).is_none()
    }

    /// Whether `user`, who is called `name`, may log in only from this machine.
    pub fn is_loopback_only(&self, name: &str, user: &User) -> bool {
        user.loopback_only && !(self.allows_remote_guest && name == GUEST)
    }

    /// What `user` may do in `vhost`; `None` if the user has no access to it.
    pub fn permission(&self, user: &Arc<str>, vhost: &Arc<str>) -> Option<&Arc<Permission>> {
        if self.is_local_admin(user) {
            return Some(&ALL_PERMISSIONS);
        }
        self.permissions.get(&(Arc::clone(vhost), Arc::clone(user)))
    }

    /// Which routing keys `user` may use in `vhost`; `None` if there are no restrictions.
    pub fn topics(&self, user: &Arc<str>, vhost: &Arc<str>) -> Option<&Arc<TopicPermission>> {
        self.topics.get(&(Arc::clone(vhost), Arc::clone(user)))
    }

    /// The access key called `id`, with that id.
    pub fn access_key(&self, id: &str) -> Option<(&Arc<str>, &Arc<StoredAccessKey>)> {
        self.access_keys.get_key_value(id)
    }

    /// All access keys by their ids, in no order.
    pub fn access_keys(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<StoredAccessKey>)> {
        self.access_keys.iter()
    }

    /// The IAM policies of a user; `None` if only permissions restrict the user.
    pub fn identity(&self, user: &str) -> Option<&Arc<Identity>> {
        // Asked for every signed request, and most brokers have none: they need not hash the name.
        if self.identities.is_empty() { None } else { self.identities.get(user) }
    }

    /// The role `name` of a virtual host.
    pub fn role(&self, vhost: &str, name: &str) -> Option<&Arc<Role>> {
        self.roles.get(&(Arc::from(vhost), Arc::from(name)))
    }

    /// The limits of a user: the lower of an administrator's and its team's.
    pub fn user_limits(&self, user: &str) -> Limits {
        self.administrators_limits(user).and(limits_of(&self.team_limits, user))
    }

    /// The limits that an administrator has set for a user.
    pub fn administrators_limits(&self, user: &str) -> Limits {
        limits_of(&self.user_limits, user)
    }

    /// The limits of a virtual host.
    pub fn vhost_limits(&self, vhost: &str) -> Limits {
        limits_of(&self.vhost_limits, vhost)
    }
}

fn limits_of(all: &HashTrieMapSync<Arc<str>, Limits>, name: &str) -> Limits {
    // Connections ask before each read, and this map would hash the name even if it is empty.
    if all.is_empty() { Limits::default() } else { all.get(name).copied().unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    type Settings = BTreeMap<SettingKey, Arc<Table>>;

    fn updated(directory: &Directory, before: &Settings, now: &Settings) -> (Directory, usize) {
        let keys = before.keys().chain(now.keys());
        let changes = keys.filter(|key| before.get(key) != now.get(key));
        let mut unreadable = 0;
        let changes = changes.map(|key| (key, now.get(key)));
        let directory = directory.changed(changes, |_, _| unreadable += 1);
        (directory, unreadable)
    }

    #[test]
    fn updates_follow_every_kind_of_change() {
        let (anna, root): (Arc<str>, Arc<str>) = ("anna".into(), "/".into());
        let user = |tag: &str| {
            let password_hash = crate::PasswordHash::None;
            let user = User::new(password_hash, vec![tag.to_owned()], false);
            Arc::new(user.table())
        };
        let key = |kind| SettingKey::of_vhost(kind, "/", "anna");
        let anna_key = SettingKey::global(SettingKind::User, "anna");
        let limit = Arc::new(Table(vec![("max-connections".into(), isthmus_model::Value::Int(3))]));
        let empty = Settings::new();
        let mut first = Settings::new();
        first.insert(anna_key.clone(), user("one"));
        first.insert(SettingKey::global(SettingKind::User, "bert"), user("two"));
        first.insert(SettingKey::global(SettingKind::UserLimit, "anna"), Arc::clone(&limit));
        first.insert(SettingKey::of_vhost(SettingKind::VhostLimit, "/", ""), limit);
        let all = Arc::new(Permission::table(".*", ".*", ".*"));
        first.insert(key(SettingKind::Permission), all);
        let topics = Table(vec![TopicPermission::entry("amq.topic", "a", "b")]);
        first.insert(key(SettingKind::TopicPermission), Arc::new(topics));
        let (directory, _) = updated(&Directory::default(), &empty, &first);
        assert_eq!(directory.user("anna").expect("known").tags, ["one"]);
        assert!(directory.permission(&anna, &root).is_some());
        assert!(directory.topics(&anna, &root).is_some());
        assert_eq!(directory.user_limits("anna").connections_max, Some(3));
        assert_eq!(directory.vhost_limits("/").connections_max, Some(3));

        let mut second = first.clone();
        second.insert(anna_key.clone(), user("three"));
        second.remove(&key(SettingKind::Permission));
        let (after, _) = updated(&directory, &first, &second);
        assert_eq!(after.user("anna").expect("known").tags, ["three"]);
        assert!(after.permission(&anna, &root).is_none());
        let same = [&directory, &after].map(|d| Arc::as_ptr(d.user("bert").expect("known")));
        assert_eq!(same[0], same[1], "what did not change is not read again");

        // A user who cannot be read any more must not keep the old password.
        let mut third = second.clone();
        third.insert(anna_key, Arc::default());
        let (after, unreadable) = updated(&after, &second, &third);
        assert_eq!((after.user("anna"), unreadable > 0), (None, true));
        let (none, _) = updated(&after, &third, &empty);
        assert!(none.has_no_users() && none.topics(&anna, &root).is_none());
        assert_eq!(none.user_limits("anna"), Limits::default());
        assert_eq!(none.vhost_limits("/"), Limits::default());
    }
}
