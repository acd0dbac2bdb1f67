//! What one user may do in one virtual host.

use std::sync::Arc;

use isthmus_broker::Denied;
use isthmus_model::{Action, CommandError, Resource};
use isthmus_pattern::NameSet;

use crate::devices::Device;
use crate::topic_filters::{Grant, Variables};
use crate::wildcards::wildcard_read;
use crate::{Directory, Permission, SharedDirectory, TopicPermission};

/// Permission checks cached per session. When the cache is full, it is cleared.
const REMEMBERED_MAX: usize = 64;

/// What a user may do in a virtual host; checked for every action of a session. Changed permissions
/// take effect at the next check.
pub struct Access {
    directory: SharedDirectory,
    user: Arc<str>,
    vhost: Arc<str>,
    /// The snapshot that the fields below were read from.
    seen: Arc<Directory>,
    permission: Option<Arc<Permission>>,
    /// The topic permission as it is stored.
    stored_topics: Option<Arc<TopicPermission>>,
    /// The same with this client's variables filled in.
    topics: Option<Arc<TopicPermission>>,
    /// The client's identifier, once the protocol session has told it.
    client: Option<Box<str>>,
    writes_everything: bool,
    is_anonymous: bool,
    /// Set if `user` is its template.
    device: Option<Arc<Device>>,
    /// Names already found to be allowed; the flag is true for queues and false for exchanges.
    allowed: Vec<(Action, bool, Box<str>)>,
}

impl Access {
    /// The access of `user` to `vhost`.
    ///
    /// # Errors
    /// [`CommandError::Refused`] if the user may not enter it.
    pub fn new(
        directory: SharedDirectory,
        user: Arc<str>,
        vhost: Arc<str>,
    ) -> Result<Access, CommandError> {
        let seen = directory.load_full();
        let mut access = Access {
            directory,
            user,
            vhost,
            seen: Arc::default(),
            permission: None,
            stored_topics: None,
            topics: None,
            client: None,
            writes_everything: false,
            is_anonymous: false,
            device: None,
            allowed: Vec::new(),
        };
        access.load(seen);
        access.if_permitted()
    }

    /// The access of an anonymous client: it has no permissions while its user has a management tag.
    pub(crate) fn anonymous(mut self) -> Result<Access, CommandError> {
        self.is_anonymous = true;
        self.load(Arc::clone(&self.seen));
        self.if_permitted()
    }

    /// The access of a device whose template is this user.
    pub(crate) fn of_device(mut self, device: Arc<Device>) -> Access {
        self.device = Some(device);
        self.fill_topics();
        self
    }

    fn if_permitted(self) -> Result<Access, CommandError> {
        match self.permission {
            Some(_) => Ok(self),
            None => Err(crate::backend::vhost_refused(&self.user, &self.vhost)),
        }
    }

    /// Reads the user's permissions from `directory`.
    fn load(&mut self, directory: Arc<Directory>) {
        self.permission = directory.permission(&self.user, &self.vhost).cloned();
        if self.is_anonymous
            && directory.user(&self.user).is_some_and(|user| user.has_management_tag())
        {
            self.permission = None;
        }
        let topics = directory.topics(&self.user, &self.vhost);
        // Every change of any user comes here, for each connection.
        if topics.map(Arc::as_ptr) != self.stored_topics.as_ref().map(Arc::as_ptr) {
            self.stored_topics = topics.cloned();
            self.fill_topics();
        }
        let writes_all = |it: &Permission| it.write.matches_all() && !it.has_filters(Action::Write);
        self.writes_everything =
            self.permission.as_deref().is_some_and(writes_all) && self.topics.is_none();
        self.allowed.clear();
        self.seen = directory;
    }

    fn fill_topics(&mut self) {
        self.topics.clone_from(&self.stored_topics);
        if let (Some(topics), Some(device)) = (&self.topics, &self.device) {
            self.topics = Some(Arc::new(topics.of_device(&device.name, self.client.as_deref())));
        } else if let (Some(topics), Some(client)) = (&self.topics, &self.client)
            && let Some(own) = topics.of_client(client)
        {
            self.topics = Some(Arc::new(own));
        }
    }

    fn grant(&self, action: Action, resource: Resource<'_>) -> Option<&Grant> {
        self.permission.as_ref()?.grant(action, resource)
    }

    /// Whether the filters for `exchange`, if there are any, cover `key`.
    fn filters_allow(&self, action: Action, exchange: &str, key: &str) -> bool {
        self.grant(action, Resource::Exchange(exchange)).is_none_or(|grant| {
            let username = self.device.as_ref().map_or(&*self.user, |device| &device.name);
            grant.covering(key, Variables { username, client_id: self.client.as_deref() }).is_some()
        })
    }

    fn refresh(&mut self) {
        let now = self.directory.load();
        if !Arc::ptr_eq(&now, &self.seen) {
            let now = Arc::clone(&now);
            self.load(now);
        }
    }

    fn refused(&self, action: Action, what: &str) -> CommandError {
        let user = self.device.as_ref().map_or(&self.user, |device| &device.user);
        refused_action(action, what, &self.vhost, user)
    }
}

/// `user` may not do this to `what` in `vhost`, in RabbitMQ's words.
pub(crate) fn refused_action(action: Action, what: &str, vhost: &str, user: &str) -> CommandError {
    let word = action.name();
    CommandError::Refused(format!(
        "{word} access to {what} in vhost '{vhost}' refused for user '{user}'"
    ))
}

impl isthmus_broker::Access for Access {
    fn check_client_id(&mut self, client: &str) -> Result<(), Denied> {
        Ok(self.device.as_ref().map_or(Ok(()), |device| device.check_client_id(client))?)
    }

    fn identify(&mut self, client: &str) {
        if self.client.as_deref() != Some(client) {
            self.client = Some(client.into());
            self.fill_topics();
        }
    }

    fn writes_everything(&mut self) -> bool {
        self.refresh();
        self.writes_everything
    }

    fn check(&mut self, action: Action, resource: Resource<'_>) -> Result<(), Denied> {
        self.refresh();
        if self.grant(action, resource).is_some() {
            return Ok(());
        }
        let (name, is_queue) = (resource.name(), matches!(resource, Resource::Queue(_)));
        if self.allowed.iter().any(|(a, q, n)| (*a, *q, &**n) == (action, is_queue, name)) {
            return Ok(());
        }
        let patterns = self.permission.as_ref().map(|permission| permission.patterns(action));
        let is_simple = patterns.is_some_and(|patterns| patterns.matches_all());
        if !is_simple && !patterns.is_some_and(|patterns| patterns.matches(name)) {
            return Err(self.refused(action, &format!("{} '{name}'", resource.kind())).into());
        }
        // `.*` is as fast as the cache.
        if !is_simple {
            if let Some(queue) = wildcard_read(action, resource) {
                Arc::clone(&self.seen).wildcards.check(&Arc::clone(&self.vhost), queue, self)?;
            }
            if self.allowed.len() >= REMEMBERED_MAX {
                self.allowed.clear();
            }
            self.allowed.push((action, is_queue, name.into()));
        }
        Ok(())
    }

    fn reads_all(&mut self, queues: &NameSet) -> bool {
        self.permission.as_ref().is_some_and(|it| queues.is_covered_by(it.read.as_str()))
    }

    fn check_direct_send(&mut self, queue: &str) -> Result<(), Denied> {
        self.check_topic(Action::Write, "", queue)
    }

    fn check_forwarding(&mut self, exchange: &str, key: Option<&str>) -> Result<(), Denied> {
        self.refresh();
        match key {
            Some(key) => self.check_topic(Action::Write, exchange, key),
            None if self.seen.covers_keys(&self.user, &self.vhost, Action::Write, exchange, "") => {
                Ok(())
            }
            None => {
                let what =
                    format!("all topics in exchange '{}'", Resource::Exchange(exchange).name());
                Err(self.refused(Action::Write, &what).into())
            }
        }
    }

    fn check_topic(&mut self, action: Action, exchange: &str, key: &str) -> Result<(), Denied> {
        self.refresh();
        let mut patterns = self.topics.iter().flat_map(|topics| topics.of(action, exchange));
        if self.filters_allow(action, exchange, key) && patterns.all(|it| it.matches(key)) {
            return Ok(());
        }
        let exchange = Resource::Exchange(exchange).name();
        Err(self.refused(action, &format!("topic '{key}' in exchange '{exchange}'")).into())
    }
}

#[cfg(test)]
mod tests {
    use arc_swap::ArcSwap;
    use isthmus_broker::Access as _;
    use isthmus_model::{SettingKey, SettingKind, Table};

    use super::*;

    fn directory(configure: &str, write: &str, read: &str, topics: Option<Table>) -> Directory {
        let key = SettingKey::of_vhost(SettingKind::Permission, "/", "anna");
        let mut settings = vec![(key, Arc::new(Permission::table(configure, write, read)))];
        if let Some(topics) = topics {
            let key = SettingKey::of_vhost(SettingKind::TopicPermission, "/", "anna");
            settings.push((key, Arc::new(topics)));
        }
        let settings = settings.iter().map(|(key, table)| (key, table));
        Directory::new(settings, |key, error| panic!("{key}: {error}"))
    }

    fn access(directory: Directory) -> (Access, SharedDirectory) {
        let shared = SharedDirectory::new(ArcSwap::new(Arc::new(directory)));
        let access = Access::new(Arc::clone(&shared), "anna".into(), "/".into());
        (access.expect("a permission"), shared)
    }

    /// Why it was refused.
    fn said(result: Result<(), Denied>) -> String {
        match result {
            Err(Denied::Refused(error)) => error.to_string(),
            other => panic!("not refused: {other:?}"),
        }
    }

    #[test]
    fn each_action_has_its_pattern() {
        let (mut access, _) = access(directory("^c", "^w", "^r", None));
        for (action, good) in
            [(Action::Configure, "c1"), (Action::Write, "w1"), (Action::Read, "r1")]
        {
            for _ in 0..2 {
                assert!(access.check(action, Resource::Queue(good)).is_ok());
                assert!(access.check(action, Resource::Exchange("x")).is_err());
            }
        }
        let refused = said(access.check(Action::Write, Resource::Exchange("")));
        assert_eq!(
            refused,
            "write access to exchange 'amq.default' in vhost '/' refused for user 'anna'"
        );
    }

    #[test]
    fn changed_permissions_take_effect_at_once() {
        let (mut access, shared) = access(directory("", ".*", "", None));
        assert!(access.writes_everything());
        assert!(access.check(Action::Write, Resource::Queue("a")).is_ok());
        shared.store(Arc::new(directory("", "^b$", "", None)));
        assert!(access.check(Action::Write, Resource::Queue("a")).is_err(), "changes show at once");
        assert!(!access.writes_everything());
        shared.store(Arc::new(Directory::default()));
        assert!(access.check(Action::Write, Resource::Queue("b")).is_err());
    }

    #[test]
    fn topic_permissions_restrict_only_their_exchange() {
        let topics = Table(vec![TopicPermission::entry("amq.topic", "^{username}\\.", "^all$")]);
        let (mut access, _) = access(directory(".*", ".*", ".*", Some(topics)));
        assert!(!access.writes_everything());
        assert!(access.check_topic(Action::Write, "amq.topic", "anna.temp").is_ok());
        let refused = access.check_topic(Action::Write, "amq.topic", "bert.temp");
        assert!(said(refused).contains("topic 'bert.temp'"));
        assert!(access.check_topic(Action::Read, "amq.topic", "all").is_ok());
        assert!(access.check_topic(Action::Read, "amq.topic", "anna.temp").is_err());
        assert!(access.check_topic(Action::Write, "other", "bert.temp").is_ok());
    }

    #[test]
    fn topic_patterns_can_contain_the_client_id() {
        let entry = TopicPermission::entry("amq.topic", "^c\\.{client_id}$", "^%u\\.%c$|^all$");
        let topics = || Some(Table(vec![entry.clone()]));
        let (mut access, shared) = access(directory(".*", ".*", ".*", topics()));
        let write = |access: &mut Access, key| access.check_topic(Action::Write, "amq.topic", key);
        let read = |access: &mut Access, key| access.check_topic(Action::Read, "amq.topic", key);
        // Without an identifier, patterns with `{client_id}` match nothing.
        assert!(read(&mut access, "all").is_ok());
        for key in ["c.", "c.{client_id}", "c.x.1", "c.%c"] {
            assert!(write(&mut access, key).is_err(), "{key}");
        }
        access.identify("x.1");
        for _ in 0..2 {
            assert!(write(&mut access, "c.x.1").is_ok());
            assert!(write(&mut access, "c.x/1").is_ok(), "the MQTT topic c/x.1");
            assert!(write(&mut access, "c.x21").is_err(), "the identifier is matched literally");
            assert!(read(&mut access, "anna.x/1").is_ok() && read(&mut access, "all").is_ok());
            assert!(read(&mut access, "anna.x.1").is_err(), "%c has only MQTT's notation");
            assert!(read(&mut access, "bert.x/1").is_err());
            shared.store(Arc::new(directory(".*", ".*", ".*", topics())));
        }
    }

    #[test]
    fn a_client_id_with_a_wildcard_matches_nothing() {
        let entry = TopicPermission::entry("amq.topic", "", "^c\\.(%c|{client_id})$");
        for (id, key) in [("+", "c.*"), ("*", "c.*"), ("#", "c.#"), ("a/#", "c.a.#")] {
            let topics = Some(Table(vec![entry.clone()]));
            let (mut access, _) = access(directory(".*", ".*", ".*", topics));
            access.identify(id);
            assert!(access.check_topic(Action::Read, "amq.topic", key).is_err(), "{id}");
        }
    }

    #[test]
    fn an_unrelated_change_keeps_the_compiled_patterns() {
        let entry = TopicPermission::entry("amq.topic", "^[^.]*\\.{client_id}$", "");
        let (mut access, shared) = access(directory("", ".*", "", Some(Table(vec![entry]))));
        access.identify("c");
        let before = access.topics.clone().expect("restricted");
        let key = SettingKey::of_vhost(SettingKind::Permission, "/", "bert");
        let table = Arc::new(Permission::table("", "", ""));
        shared.store(Arc::new(shared.load().changed([(&key, Some(&table))], |_, _| {})));
        assert!(access.check_topic(Action::Write, "amq.topic", "a.c").is_ok());
        assert!(Arc::ptr_eq(&before, access.topics.as_ref().expect("restricted")));
    }

    #[test]
    fn vhost_access_needs_a_permission() {
        let shared = SharedDirectory::new(ArcSwap::new(Arc::new(directory("", "", "", None))));
        for (user, vhost, enters) in
            [("anna", "/", true), ("anna", "v", false), ("bert", "/", false)]
        {
            let access = Access::new(Arc::clone(&shared), user.into(), vhost.into());
            assert_eq!(access.is_ok(), enters, "{user} {vhost}");
        }
    }
}
