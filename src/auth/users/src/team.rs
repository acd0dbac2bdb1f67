//! Which users a team may see and change (ADR 75). The management API and imports both ask here.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_broker::User as LoggedIn;
use isthmus_model::{Action, CommandError, SettingKey, SettingKind, Table, Value};

use crate::user::{entry, text};
use crate::{Directory, FormError, Limits, Permission, User};

const TEAM: &str = "team";
const TEAM_LIMITS: &str = "team_limits";

/// Ends the prefix of a team's user names. It needs no escaping in a URI, and neither directories
/// nor email addresses use it.
const SEPARATOR: char = '~';

const NAME_BYTES_MAX: usize = 255;

/// Makes a user an application user of a virtual host's team.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The team's virtual host.
    pub vhost: Arc<str>,
    /// The limits that the team has set. They apply in addition to an administrator's.
    pub limits: BTreeMap<String, u64>,
}

impl Membership {
    /// Reads it from the setting of a user.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read(user: &Table) -> Result<Option<Membership>, FormError> {
        if user.get(TEAM).is_none() {
            return Ok(None);
        }
        let limits = match user.get(TEAM_LIMITS) {
            Some(Value::Map(limits)) => Membership::read_limits(limits)?,
            _ => BTreeMap::new(),
        };
        Ok(Some(Membership { vhost: text(user, TEAM)?.into(), limits }))
    }

    /// Reads limits by name. A negative limit is none.
    ///
    /// # Errors
    /// What is wrong with them.
    pub fn read_limits(table: &Table) -> Result<BTreeMap<String, u64>, FormError> {
        Limits::read(table, &Limits::OF_USERS)?;
        let limit = |(name, value): &(String, Value)| {
            Some((name.clone(), u64::try_from(value.as_i64()?).ok()?))
        };
        Ok(table.0.iter().filter_map(limit).collect())
    }

    pub(crate) fn limits_table(&self) -> Table {
        let limit =
            |(name, value): (&String, &u64)| (name.clone(), Value::Int(value.cast_signed()));
        Table(self.limits.iter().map(limit).collect())
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = (String, Value)> {
        let limits = (TEAM_LIMITS.to_owned(), Value::Map(self.limits_table()));
        std::iter::once(entry(TEAM, &*self.vhost))
            .chain((!self.limits.is_empty()).then_some(limits))
    }
}

impl Directory {
    /// Whether `name` is a team's user with a team's prefix. Only its password logs in such a name.
    pub fn is_team_name(&self, name: &str) -> bool {
        name.contains(SEPARATOR) && self.user(name).is_some_and(|user| user.team.is_some())
    }
}

/// A policymaker who is not an administrator, with the users and permissions of one moment.
#[derive(Clone, Debug)]
pub struct Team {
    directory: Arc<Directory>,
    /// `None` for a user of another backend, whose permissions are not patterns that can be compared.
    operator: Option<Arc<str>>,
}

fn refused<T>(why: impl Into<String>) -> Result<T, CommandError> {
    Err(CommandError::Refused(why.into()))
}

impl Team {
    /// The team of `operator`. The caller has checked its tag.
    pub fn new(directory: Arc<Directory>, operator: &dyn LoggedIn) -> Team {
        Team { directory, operator: operator.is_internal().then(|| Arc::clone(operator.name())) }
    }

    /// How the names of the users that a virtual host's team creates begin.
    pub fn prefix(vhost: &str) -> String {
        let words = vhost.split(|c: char| !c.is_alphanumeric() && c != '_');
        let name = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
        format!("{}{SEPARATOR}", if name.is_empty() { "default" } else { &name })
    }

    /// Its own permission, which is the most that it can grant.
    pub fn permission(&self, vhost: &Arc<str>) -> Option<&Arc<Permission>> {
        self.directory.permission(self.operator.as_ref()?, vhost)
    }

    /// Its virtual hosts, sorted.
    pub fn vhosts(&self) -> Vec<&Arc<str>> {
        let all = self.directory.vhosts_with_permissions();
        let mut own = Vec::from_iter(all.filter(|vhost| self.permission(vhost).is_some()));
        own.sort_unstable();
        own
    }

    /// The virtual host of the user `name`, if that is one of the team's application users.
    pub fn vhost_of(&self, name: &str) -> Option<&Arc<str>> {
        let vhost = &self.directory.user(name)?.team.as_ref()?.vhost;
        self.permission(vhost).map(|_| vhost)
    }

    /// Whether the team may see a user, a permission, a topic permission or the limits of a user.
    pub fn sees(&self, key: &SettingKey) -> bool {
        self.vhost_of(&key.name).is_some_and(|vhost| match key.kind {
            SettingKind::User | SettingKind::UserLimit => true,
            SettingKind::Permission | SettingKind::TopicPermission => *vhost == key.vhost,
            _ => false,
        })
    }

    /// The virtual host of the user `name`, if the team may change that user, or create it. `wanted`
    /// chooses among virtual hosts with the same prefix.
    ///
    /// # Errors
    /// [`CommandError::Refused`], which names nothing that the team may not see.
    pub fn claim(&self, name: &str, wanted: Option<&str>) -> Result<&Arc<str>, CommandError> {
        let Some(operator) = &self.operator else {
            return refused(
                "only a policymaker who is an internal user can manage application users, because \
                 the permissions of other backends cannot be compared",
            );
        };
        let vhost = match self.vhost_of(name) {
            Some(vhost) => vhost,
            None => self.vhost_of_new(name, wanted)?,
        };
        if wanted.is_some_and(|wanted| *wanted != **vhost) {
            return refused(format!("the user '{name}' belongs to the virtual host '{vhost}'"));
        }
        if self.directory.topics(operator, vhost).is_some() {
            return refused(format!(
                "you cannot manage application users in '{vhost}', because your topic permissions \
                 would not apply to them; ask an administrator"
            ));
        }
        let user: Arc<str> = name.into();
        let mut others = self.directory.vhosts_with_permissions().filter(|other| *other != vhost);
        let own = self.directory.permission(&user, vhost);
        // With its password, the team would get whatever the user has.
        let has = if self.directory.user(name).is_some_and(|user| !user.tags.is_empty()) {
            "tags"
        } else if others.any(|other| self.directory.permission(&user, other).is_some()) {
            "permissions in another virtual host"
        } else if own.is_some_and(|own| self.check_within(vhost, own).is_err()) {
            "permissions that you do not have"
        } else {
            return Ok(vhost);
        };
        refused(format!("only an administrator can change the user '{name}', because it has {has}"))
    }

    /// The prefix is checked first, so that the answer does not reveal other users.
    fn vhost_of_new(&self, name: &str, wanted: Option<&str>) -> Result<&Arc<str>, CommandError> {
        let mut vhosts = self.vhosts();
        vhosts.retain(|vhost| wanted.is_none_or(|wanted| *wanted == ***vhost));
        let Some(first) = vhosts.first() else {
            return refused(
                "you can manage users only in virtual hosts where you have permissions",
            );
        };
        let found = vhosts.iter().find_map(|it| Some((*it, name.strip_prefix(&Team::prefix(it))?)));
        let Some((vhost, rest)) = found else {
            let prefix = Team::prefix(first);
            return refused(format!(
                "'{name}' is not one of your application users; in the virtual host '{first}', \
                 their names begin with '{prefix}'"
            ));
        };
        let is_plain = |c: char| c.is_alphanumeric() || "-_.@".contains(c);
        if rest.is_empty() || name.len() > NAME_BYTES_MAX || !rest.chars().all(is_plain) {
            return refused(format!(
                "after its prefix, a name needs letters, digits or -_.@, up to {NAME_BYTES_MAX} \
                 bytes in all"
            ));
        }
        match self.directory.user(name) {
            Some(_) => refused(format!("the name '{name}' is taken; choose another")),
            None => Ok(vhost),
        }
    }

    /// Checks that the team may set a setting to `value`, or delete it. A permission's user may be
    /// one that the team is about to create.
    ///
    /// # Errors
    /// [`CommandError::Refused`], also for every kind of setting that is not the team's.
    pub fn check(&self, key: &SettingKey, value: Option<&Table>) -> Result<(), CommandError> {
        let invalid = |error: FormError| CommandError::Refused(error.to_string());
        match (key.kind, value) {
            (SettingKind::User, None) => self.check_deletion(&key.name),
            (SettingKind::User, Some(user)) => {
                self.check_user(&key.name, &User::read(user).map_err(invalid)?)
            }
            (SettingKind::Permission, Some(permission)) => {
                let vhost = self.claim(&key.name, Some(&key.vhost))?;
                self.check_within(vhost, &Permission::read(permission).map_err(invalid)?)
            }
            // Topic permissions only restrict what the permission allows.
            (SettingKind::Permission | SettingKind::TopicPermission, _) => {
                self.claim(&key.name, Some(&key.vhost)).map(drop)
            }
            _ => refused("only an administrator can change this"),
        }
    }

    fn check_user(&self, name: &str, user: &User) -> Result<(), CommandError> {
        let Some(membership) = &user.team else {
            return refused("only an administrator can take a user out of its team");
        };
        self.claim(name, Some(&membership.vhost))?;
        if !user.tags.is_empty() {
            return refused("application users have no tags; only an administrator can set them");
        }
        let before = self.directory.user(name);
        if before.is_some_and(|before| before.loopback_only && !user.loopback_only) {
            return refused("only an administrator can remove loopback_only");
        }
        let old = before.and_then(|before| before.team.as_ref()).map(|team| &team.limits);
        let imposed = self.directory.administrators_limits(name);
        for (limit, value) in &membership.limits {
            let is_new = old.and_then(|old| old.get(limit)) != Some(value);
            if let Some(max) = imposed.of_user(limit).filter(|max| is_new && value > max) {
                return refused(format!(
                    "an administrator has set {limit} to {max} for '{name}'; you can only lower it"
                ));
            }
        }
        Ok(())
    }

    fn check_deletion(&self, name: &str) -> Result<(), CommandError> {
        self.claim(name, None)?;
        // A new user of the same name would be free of them.
        if self.directory.administrators_limits(name) != Limits::default()
            || self.directory.identity(name).is_some()
        {
            return refused(format!(
                "an administrator has set limits or IAM policies for '{name}', and must delete it; \
                 you can remove its permissions instead"
            ));
        }
        Ok(())
    }

    fn check_within(&self, vhost: &Arc<str>, granted: &Permission) -> Result<(), CommandError> {
        let Some(own) = self.permission(vhost) else {
            return refused(format!("you have no permissions in '{vhost}'"));
        };
        for action in [Action::Configure, Action::Write, Action::Read] {
            let (inner, outer) = (granted.patterns(action), own.patterns(action));
            if !inner.is_within(outer) {
                return refused(format!(
                    "the {} pattern '{}' may allow more than your own, '{}'; repeat yours, or list \
                     names and prefixes within it, each after ^",
                    action.name(),
                    inner.as_str(),
                    outer.as_str()
                ));
            }
        }
        match granted.grants.iter().find(|it| !own.patterns(it.action).matches(&it.exchange)) {
            Some(grant) => refused(format!(
                "to grant {} filters, you need the {} permission on the exchange '{}'",
                grant.field(),
                grant.action.name(),
                grant.exchange
            )),
            None => Ok(()),
        }
    }
}
