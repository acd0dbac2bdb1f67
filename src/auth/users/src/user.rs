//! Users, permissions and limits, and how they are stored as settings.

use std::sync::{Arc, LazyLock, OnceLock};

use isthmus_model::{Action, MAX_BYTES, Resource, Table, Value, presence};
use isthmus_pattern::{Literals, Pattern, PatternError};
use thiserror::Error;

use crate::compact_pattern::CompactPattern;
use crate::devices::is_one_level;
use crate::topic_filters::{Grant, Grants, TopicFilters};
use crate::{Membership, PasswordHash, Stamp};

/// A field of a setting is missing or invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{field} {what}")]
pub struct FormError {
    /// The field.
    pub field: String,
    /// What is wrong, as the end of a sentence.
    pub what: String,
}

impl FormError {
    pub(crate) fn new(field: &str, what: impl Into<String>) -> FormError {
        FormError { field: field.to_owned(), what: what.into() }
    }
}

/// The text under `name`.
pub(crate) fn text<'t>(table: &'t Table, name: &str) -> Result<&'t str, FormError> {
    let value = table.get(name).ok_or_else(|| FormError::new(name, "is missing"))?;
    value.as_str().ok_or_else(|| FormError::new(name, "must be text"))
}

pub(crate) fn entry(name: &str, value: impl Into<String>) -> (String, Value) {
    (name.to_owned(), Value::String(value.into()))
}

/// The user created at the first start. Its password is well known, so a user with this name may
/// log in only from this machine unless `loopback_only` is set to false.
pub const GUEST: &str = "guest";

/// The built-in administrator of the local credential. It has all permissions and can own objects,
/// but it is not stored, so it cannot log in or be deleted.
pub const LOCAL_ADMIN: &str = "(local-admin)";

/// A user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The password's hash.
    pub password_hash: PasswordHash,
    /// Roles in the management API, such as `administrator`.
    pub tags: Vec<String>,
    /// Whether the user may log in only from this machine.
    pub loopback_only: bool,
    /// What its logins depend on.
    pub stamp: Stamp,
    /// Set if a team manages it.
    pub team: Option<Box<Membership>>,
}

impl User {
    /// A user without an ID, as those of earlier releases are.
    pub fn new(password_hash: PasswordHash, tags: Vec<String>, loopback_only: bool) -> User {
        User {
            stamp: Stamp::new(0, &password_hash),
            password_hash,
            tags,
            loopback_only,
            team: None,
        }
    }

    /// Reads a setting of kind [`User`](isthmus_model::SettingKind::User).
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read(table: &Table) -> Result<User, FormError> {
        let algorithm = table.get("hashing_algorithm").and_then(Value::as_str);
        let password_hash = PasswordHash::read(text(table, "password_hash")?, algorithm)
            .map_err(|what| FormError::new("password_hash", what))?;
        let tags = match table.get("tags") {
            None => Vec::new(),
            Some(Value::List(tags)) => {
                let tag = |tag: &Value| tag.as_str().map(str::to_owned);
                let all: Option<Vec<String>> = tags.iter().map(tag).collect();
                all.ok_or_else(|| FormError::new("tags", "must be a list of words"))?
            }
            Some(_) => return Err(FormError::new("tags", "must be a list of words")),
        };
        let loopback_only = matches!(table.get("loopback_only"), Some(Value::Bool(true)));
        let (stamp, team) = (Stamp::read(table, &password_hash), Membership::read(table)?);
        Ok(User { stamp, password_hash, tags, loopback_only, team: team.map(Box::new) })
    }

    /// Whether a tag lets the user into the management API.
    pub(crate) fn has_management_tag(&self) -> bool {
        self.tags.iter().any(|tag| {
            matches!(&**tag, "administrator" | "management" | "monitoring" | "policymaker")
        })
    }

    /// The user as a setting.
    pub fn table(&self) -> Table {
        let mut fields = vec![
            entry("password_hash", self.password_hash.text()),
            entry("hashing_algorithm", self.password_hash.algorithm()),
            (
                "tags".to_owned(),
                Value::List(self.tags.iter().cloned().map(Value::String).collect()),
            ),
            ("loopback_only".to_owned(), Value::Bool(self.loopback_only)),
        ];
        fields.extend(self.stamp.fields(&self.password_hash));
        fields.extend(self.team.iter().flat_map(|team| team.fields()));
        Table(fields)
    }
}

/// A regular expression for names. As in RabbitMQ it may match anywhere in a name, and an empty one
/// matches the empty name alone.
///
/// It is compiled when it is needed: ten thousand users have thirty thousand patterns, and most of
/// them are not there.
#[derive(Clone, Debug)]
pub struct Patterns {
    text: Box<str>,
    /// Whether each user or device has its own copy, which must then be small.
    is_per_client: bool,
    /// `None` inside if it cannot be compiled.
    compiled: OnceLock<Option<Compiled>>,
}

#[derive(Clone, Debug)]
enum Compiled {
    Literals(Literals),
    Compact(CompactPattern),
    Pattern(Pattern),
}

impl Patterns {
    /// A pattern that is not looked at yet.
    pub(crate) fn new(pattern: &str) -> Patterns {
        let text = if pattern.is_empty() { "^$" } else { pattern };
        Patterns { text: text.into(), is_per_client: false, compiled: OnceLock::new() }
    }

    fn per_client(pattern: &str) -> Patterns {
        Patterns { is_per_client: true, ..Patterns::new(pattern) }
    }

    /// The pattern in a form that needs little memory, if it has one.
    fn small(&self) -> Option<Compiled> {
        let compact = || self.is_per_client.then(|| CompactPattern::new(&self.text)).flatten();
        let literals = Literals::new(&self.text).map(Compiled::Literals);
        literals.or_else(|| compact().map(Compiled::Compact))
    }

    /// As [`Patterns::check`], but far cheaper for most patterns.
    fn is_usable(&self) -> bool {
        self.small().is_some() || Pattern::check(&self.text).is_ok()
    }

    /// Checks the pattern of `field`.
    ///
    /// # Errors
    /// What is wrong with it.
    fn check(&self, field: &str) -> Result<(), FormError> {
        Pattern::check(&self.text)
            .map_err(|error| FormError::new(field, format!("is not a regular expression: {error}")))
    }

    /// Whether `name` matches. A pattern that cannot be compiled, or needs too many steps, matches
    /// nothing, and the log says so.
    pub fn matches(&self, name: &str) -> bool {
        let compile = || {
            let unreadable = |error: &PatternError| {
                tracing::error!(
                    pattern = &*self.text, %error,
                    "a stored pattern cannot be read; it matches nothing"
                );
            };
            self.small().or_else(|| {
                Pattern::new(&self.text).inspect_err(unreadable).ok().map(Compiled::Pattern)
            })
        };
        match self.compiled.get_or_init(compile) {
            Some(Compiled::Literals(literals)) => literals.matches(name),
            Some(Compiled::Compact(pattern)) => pattern.matches(name),
            Some(Compiled::Pattern(pattern)) => pattern.matches(name),
            None => false,
        }
    }

    /// Whether the pattern is a known form of "everything".
    pub fn matches_all(&self) -> bool {
        matches!(&*self.text, ".*" | "^.*$" | "^.*" | ".*$")
    }

    /// The pattern as it is matched.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

/// What a user may do in a virtual host: patterns of the names of queues and exchanges, and MQTT
/// topic filters.
#[derive(Clone, Debug)]
pub struct Permission {
    /// What the user may declare and delete.
    pub configure: Patterns,
    /// What the user may publish to, and use as the destination of a binding.
    pub write: Patterns,
    /// What the user may consume from, purge, and use as the source of a binding.
    pub read: Patterns,
    /// What the filters allow in addition.
    pub(crate) grants: Grants,
}

impl Permission {
    /// Reads a setting of kind [`Permission`](isthmus_model::SettingKind::Permission), without
    /// compiling its patterns.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read(table: &Table) -> Result<Permission, FormError> {
        let pattern = |field| text(table, field).map(Patterns::new);
        Ok(Permission {
            configure: pattern("configure")?,
            write: pattern("write")?,
            read: pattern("read")?,
            grants: Grants::parse(&TopicFilters::read(table)?)?,
        })
    }

    pub(crate) fn patterns(&self, action: Action) -> &Patterns {
        match action {
            Action::Configure => &self.configure,
            Action::Write => &self.write,
            Action::Read => &self.read,
        }
    }

    /// The filters that allow `action` on `resource`, and restrict its routing keys.
    pub(crate) fn grant(&self, action: Action, resource: Resource<'_>) -> Option<&Grant> {
        let Resource::Exchange(exchange) = resource else { return None };
        self.grants.of(action, exchange)
    }

    /// Whether filters allow `action` on any exchange.
    pub fn has_filters(&self, action: Action) -> bool {
        self.grants.iter().any(|grant| grant.action == action)
    }

    /// Checks the patterns.
    ///
    /// # Errors
    /// What is wrong with the first that cannot be compiled.
    pub(crate) fn check(&self) -> Result<(), FormError> {
        let fields = [("configure", &self.configure), ("write", &self.write), ("read", &self.read)];
        // Mostly the three are the same.
        for (at, (field, patterns)) in fields.iter().enumerate() {
            if !fields[..at].iter().any(|(_, before)| before.text == patterns.text) {
                patterns.check(field)?;
            }
        }
        // RabbitMQ ignores the filters of an export, and would allow every topic.
        match self.grants.iter().find(|it| self.patterns(it.action).matches(&it.exchange)) {
            Some(grant) => {
                let (exchange, filters) = (&grant.exchange, grant.field());
                let what = format!(
                    "matches the exchange '{exchange}', which allows all topics despite the \
                     {filters} filters; leave it empty, or exclude that exchange"
                );
                Err(FormError::new(grant.action.name(), what))
            }
            None => Ok(()),
        }
    }

    /// Refuses a request to set `table` that would undo the restriction of a user to its filters.
    /// `omitted` are the actions whose filters the request does not mention. Imports are not
    /// checked like this, because they restore what was.
    ///
    /// # Errors
    /// If the filters of `before` would silently give way to all topics, or a user with filters
    /// could delete every queue.
    pub fn check_request(
        table: &Table,
        before: Option<&Table>,
        omitted: impl IntoIterator<Item = Action>,
    ) -> Result<(), FormError> {
        let new = Permission::read(table)?;
        new.check()?;
        // Names with nothing in common also reveal forms such as `.+`.
        let configures_all = || ["0", "queue", "A.B"].iter().all(|it| new.configure.matches(it));
        if new.grants.iter().next().is_some() && configures_all() {
            let what = "lets a user with MQTT filters delete every queue and exchange; leave it \
                        empty, or name only the user's own queues";
            return Err(FormError::new(Action::Configure.name(), what));
        }
        let Some(Ok(old)) = before.map(Permission::read) else { return Ok(()) };
        for action in omitted {
            let mut grants = old.grants.iter().filter(|grant| grant.action == action);
            if let Some(grant) = grants.find(|it| new.patterns(action).matches(&it.exchange)) {
                let filters = grant.field();
                let what = format!(
                    "would replace the user's {filters} filters with all topics; if that is \
                     intended, remove them with \"{filters}\": [], or with --{filters} '' in \
                     `isthmus permissions`"
                );
                return Err(FormError::new(action.name(), what));
            }
        }
        Ok(())
    }

    /// A setting with these patterns.
    pub fn table(configure: &str, write: &str, read: &str) -> Table {
        Table(vec![entry("configure", configure), entry("write", write), entry("read", read)])
    }
}

/// Which routing keys a user may use with which exchanges. Exchanges that are not listed allow any
/// key, except those of the broker's events.
#[derive(Clone, Debug)]
pub struct TopicPermission(Vec<(String, TopicPatterns)>);

/// The patterns of one exchange, in which `{username}` (or `%u`), `{vhost}`, `{client_id}` and `%c`
/// stand for their values.
#[derive(Clone, Debug)]
pub(crate) struct TopicPatterns {
    pub(crate) write: Patterns,
    pub(crate) read: Patterns,
    /// The patterns with their variables.
    templates: Arc<Templates>,
}

/// Patterns with variables, and the values to fill in.
#[derive(Clone, Debug)]
struct Templates {
    write: String,
    read: String,
    user: String,
    vhost: String,
}

/// Matches nothing. Stands for the identifier of a client that has not told one.
const NO_CLIENT: &str = "[^\\s\\S]";

static NO_KEYS: LazyLock<Patterns> = LazyLock::new(|| Patterns::new(""));

/// The variables for the client's identifier.
const CLIENT_VARIABLES: [&str; 2] = ["{client_id}", "%c"];

/// A pattern for `name` as part of an MQTT topic. Routing keys swap `.` with `/` and `*` with `+`.
fn in_mqtt_topic(name: &str) -> String {
    let swap = |c| match c {
        '.' => '/',
        '/' => '.',
        '*' => '+',
        '+' => '*',
        other => other,
    };
    regex::escape(&name.chars().map(swap).collect::<String>())
}

/// A pattern for `name` as part of a routing key or of an MQTT topic.
fn in_routing_key(name: &str) -> String {
    let (plain, mqtt) = (regex::escape(name), in_mqtt_topic(name));
    if plain == mqtt { plain } else { format!("(?:{plain}|{mqtt})") }
}

impl Templates {
    fn has_clients(&self) -> bool {
        CLIENT_VARIABLES.iter().any(|v| self.write.contains(v) || self.read.contains(v))
    }

    /// Fills in the variables, in one pass: a value that looks like a variable is not replaced
    /// again.
    fn fill(&self, template: &str, client: Option<&str>, device: Option<&str>) -> String {
        // A device gets one level, in MQTT's notation: `a.b` must not reach the topics below `a/`.
        let in_key = if device.is_some() { in_mqtt_topic } else { in_routing_key };
        let client = client.filter(|id| device.is_none() || is_one_level(id));
        // `%c` is Mosquitto's variable: the client `a.b` must not reach the topics below `a/`.
        let mqtt_client = client.filter(|id| !id.contains(['+', '#']));
        let mqtt_client = mqtt_client.map_or_else(|| NO_CLIENT.to_owned(), in_mqtt_topic);
        // A client chooses its id. With a wildcard it could subscribe to the topics of all others.
        let is_wildcard = |word| matches!(word, "*" | "+" | "#");
        let client = client.filter(|id| !id.split(['.', '/']).any(is_wildcard));
        let client = client.map_or_else(|| NO_CLIENT.to_owned(), in_key);
        let (user, vhost) = (in_key(device.unwrap_or(&self.user)), regex::escape(&self.vhost));
        let [long, short] = CLIENT_VARIABLES;
        let variables = [
            ("{username}", &user),
            ("%u", &user),
            ("{vhost}", &vhost),
            (long, &client),
            (short, &mqtt_client),
        ];
        let (mut filled, mut rest) = (String::new(), template);
        while let Some(next) = rest.chars().next() {
            let variable = variables.iter().find(|(name, _)| rest.starts_with(name));
            match variable {
                Some((name, value)) => {
                    filled.push_str(value);
                    rest = &rest[name.len()..];
                }
                None => {
                    filled.push(next);
                    rest = &rest[next.len_utf8()..];
                }
            }
        }
        filled
    }

    fn patterns(self: &Arc<Self>, client: Option<&str>, device: Option<&str>) -> TopicPatterns {
        TopicPatterns {
            write: Patterns::per_client(&self.fill(&self.write, client, device)),
            read: Patterns::per_client(&self.fill(&self.read, client, device)),
            templates: Arc::clone(self),
        }
    }
}

impl TopicPatterns {
    fn check(&self) -> Result<(), FormError> {
        self.write.check("write")?;
        self.read.check("read")
    }
}

impl TopicPermission {
    /// Reads a setting of kind [`TopicPermission`](isthmus_model::SettingKind::TopicPermission):
    /// for each exchange a table of patterns, which are not compiled yet. Variables are replaced for
    /// `user` in `vhost`.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read(table: &Table, user: &str, vhost: &str) -> Result<TopicPermission, FormError> {
        let exchange = |(name, value): &(String, Value)| {
            let Value::Map(patterns) = value else {
                return Err(FormError::new(name, "must have patterns for write and read"));
            };
            let templates = Templates {
                write: text(patterns, "write")?.to_owned(),
                read: text(patterns, "read")?.to_owned(),
                user: user.to_owned(),
                vhost: vhost.to_owned(),
            };
            Ok((name.clone(), Arc::new(templates).patterns(None, None)))
        };
        table.0.iter().map(exchange).collect::<Result<_, _>>().map(TopicPermission)
    }

    /// Checks the patterns.
    ///
    /// # Errors
    /// What is wrong with the first that cannot be compiled.
    pub(crate) fn check(&self) -> Result<(), FormError> {
        self.0.iter().try_for_each(|(_, patterns)| patterns.check())
    }

    /// The permission with `client` filled in; `None` if it does not depend on the client.
    pub(crate) fn of_client(&self, client: &str) -> Option<TopicPermission> {
        self.0.iter().find(|(_, patterns)| patterns.templates.has_clients())?;
        let own = |(name, patterns): &(String, TopicPatterns)| {
            // An identifier that makes the pattern too large is treated as if there were none.
            let own = patterns
                .templates
                .has_clients()
                .then(|| patterns.templates.patterns(Some(client), None));
            let own = own.filter(|own| own.write.is_usable() && own.read.is_usable());
            (name.clone(), own.unwrap_or_else(|| patterns.clone()))
        };
        Some(TopicPermission(self.0.iter().map(own).collect()))
    }

    /// The permission of a template with the name of a device filled in.
    pub(crate) fn of_device(&self, device: &str, client: Option<&str>) -> TopicPermission {
        let own = |(name, patterns): &(String, TopicPatterns)| {
            (name.clone(), patterns.templates.patterns(client, Some(device)))
        };
        TopicPermission(self.0.iter().map(own).collect())
    }

    /// The patterns that a routing key must match. The default exchange can have two entries,
    /// as `amq.default` and with an empty name.
    pub(crate) fn of(&self, action: Action, exchange: &str) -> impl Iterator<Item = &Patterns> {
        let exchange = Resource::Exchange(exchange).name();
        let entries =
            self.0.iter().filter(move |(name, _)| Resource::Exchange(name).name() == exchange);
        // A user who is confined to some topics must not see all other clients by default.
        let is_closed = presence::carries_events(exchange) && entries.clone().next().is_none();
        let listed = entries.filter_map(move |(_, patterns)| match action {
            Action::Write => Some(&patterns.write),
            Action::Read => Some(&patterns.read),
            Action::Configure => None,
        });
        listed.chain(is_closed.then(|| &*NO_KEYS))
    }

    /// The exchanges that have patterns.
    pub(crate) fn exchanges(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| Resource::Exchange(name).name())
    }

    /// One exchange's part of the setting.
    pub fn entry(exchange: &str, write: &str, read: &str) -> (String, Value) {
        let patterns = Table(vec![entry("write", write), entry("read", read)]);
        (exchange.to_owned(), Value::Map(patterns))
    }
}

const MAX_PUBLISHES: &str = "max-publishes-per-second";
const MAX_PUBLISH_BYTES: &str = "max-publish-bytes-per-second";

/// Limits of a user or of a virtual host; `None` for no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Connections open at once.
    pub connections_max: Option<u64>,
    /// Channels open at once (users).
    pub channels_max: Option<u64>,
    /// Queues (virtual hosts).
    pub queues_max: Option<u64>,
    /// Bytes of stored messages (virtual hosts).
    pub bytes_max: Option<u64>,
    /// Messages published in a second.
    pub publishes_per_second_max: Option<u64>,
    /// Bytes of the bodies of messages published in a second.
    pub publish_bytes_per_second_max: Option<u64>,
}

impl Limits {
    /// The names of limits of users; the first two are RabbitMQ's.
    pub const OF_USERS: [&str; 4] =
        ["max-connections", "max-channels", MAX_PUBLISHES, MAX_PUBLISH_BYTES];

    /// The names of limits of virtual hosts; the first two are RabbitMQ's.
    pub const OF_VHOSTS: [&str; 5] =
        ["max-connections", "max-queues", MAX_BYTES, MAX_PUBLISHES, MAX_PUBLISH_BYTES];

    /// Reads a setting of kind [`UserLimit`](isthmus_model::SettingKind::UserLimit), whose limits
    /// are [`Limits::OF_USERS`], or [`VhostLimit`](isthmus_model::SettingKind::VhostLimit). A
    /// negative limit is none.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read(table: &Table, known: &[&str]) -> Result<Limits, FormError> {
        let mut limits = Limits::default();
        for (name, value) in &table.0 {
            let value =
                value.as_i64().ok_or_else(|| FormError::new(name, "must be a whole number"))?;
            let limit = match name.as_str() {
                name if !known.contains(&name) => {
                    let known = known.join(", ");
                    return Err(FormError::new(
                        name,
                        format!("is not a limit here; expected one of: {known}"),
                    ));
                }
                "max-connections" => &mut limits.connections_max,
                "max-channels" => &mut limits.channels_max,
                "max-queues" => &mut limits.queues_max,
                MAX_BYTES => &mut limits.bytes_max,
                MAX_PUBLISHES => &mut limits.publishes_per_second_max,
                MAX_PUBLISH_BYTES => &mut limits.publish_bytes_per_second_max,
                _ => continue,
            };
            *limit = u64::try_from(value).ok();
        }
        Ok(limits)
    }

    /// The limit of a user that is called `name`.
    pub fn of_user(&self, name: &str) -> Option<u64> {
        match name {
            "max-connections" => self.connections_max,
            "max-channels" => self.channels_max,
            MAX_PUBLISHES => self.publishes_per_second_max,
            MAX_PUBLISH_BYTES => self.publish_bytes_per_second_max,
            _ => None,
        }
    }

    /// The limits of a user to whom `other` applies too.
    pub(crate) fn and(self, other: Limits) -> Limits {
        let lower = |of: fn(Limits) -> Option<u64>| of(self).into_iter().chain(of(other)).min();
        Limits {
            connections_max: lower(|it| it.connections_max),
            channels_max: lower(|it| it.channels_max),
            publishes_per_second_max: lower(|it| it.publishes_per_second_max),
            publish_bytes_per_second_max: lower(|it| it.publish_bytes_per_second_max),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_comes_back_as_it_was_written() {
        let user = User {
            password_hash: crate::password::test_hashing().hash(b"secret").expect("hashed"),
            tags: vec!["administrator".to_owned()],
            loopback_only: true,
            stamp: Stamp { user: u64::MAX, password: 7 },
            team: Some(Box::new(Membership {
                vhost: "shop".into(),
                limits: [("max-channels".to_owned(), 3)].into(),
            })),
        };
        assert_eq!(User::read(&user.table()), Ok(user));
    }

    #[test]
    fn patterns_match_anywhere_and_an_empty_one_nothing_but_the_empty_name() {
        let pattern = Patterns::new;
        assert!(pattern("jobs").matches("my-jobs-2"));
        assert!(!pattern("^jobs$").matches("my-jobs-2"));
        assert!(!pattern("").matches("q") && pattern("").matches(""));
        assert!(pattern(".*").matches_all() && !pattern("a.*").matches_all());
        assert!(
            pattern("^(?!amq\\.)").matches("jobs") && !pattern("^(?!amq\\.)").matches("amq.gen")
        );
        let error = pattern("a(").check("write").expect_err("refused");
        assert!(error.to_string().starts_with("write is not a regular expression"), "{error}");
        assert!(!pattern("a(").matches("a("), "what cannot be read allows nothing");
        assert!(pattern(&"\\pL{100}".repeat(200)).check("write").is_err(), "too large");
    }

    #[test]
    fn a_device_does_not_compile_wildcards_or_exclusions() {
        for text in [r"^plant\.[^.#]*\.{username}(\.|$)", r"^(?!admin\.)\w+\.{username}$"] {
            let table = Table(vec![TopicPermission::entry("amq.topic", text, "")]);
            let template = TopicPermission::read(&table, "devices", "/").expect("valid");
            let device = template.of_device("d7", None);
            let patterns = device.of(Action::Write, "amq.topic").next().expect("listed");
            assert!(!patterns.matches("admin.d7"));
            assert!(matches!(patterns.compiled.get(), Some(Some(Compiled::Compact(_)))), "{text}");
        }
    }

    #[test]
    fn every_pattern_of_a_permission_is_checked() {
        let check = |configure, write, read| {
            let permission = Permission::read(&Permission::table(configure, write, read));
            permission.expect("has its fields").check().map_err(|error| error.field)
        };
        assert_eq!(check(".*", ".*", ".*"), Ok(()));
        assert_eq!(check(".*", ".*", "a("), Err("read".to_owned()));
        assert_eq!(check("a(", "a(", ".*"), Err("configure".to_owned()));
        assert_eq!(check(".*", "a(", "a("), Err("write".to_owned()));
    }

    #[test]
    fn errors_name_the_field() {
        let missing = Permission::read(&Table(vec![entry("configure", "")])).expect_err("refused");
        assert_eq!(missing.to_string(), "write is missing");
        let unknown = Table(vec![("max-conections".to_owned(), Value::Int(1))]);
        assert!(
            Limits::read(&unknown, &Limits::OF_USERS)
                .expect_err("refused")
                .to_string()
                .contains("max-connections")
        );
        let limits = Table(vec![
            ("max-connections".to_owned(), Value::Int(3)),
            ("max-publishes-per-second".to_owned(), Value::Int(-1)),
        ]);
        let limits = Limits::read(&limits, &Limits::OF_USERS);
        let expected = Limits { connections_max: Some(3), ..Limits::default() };
        assert_eq!(limits, Ok(expected));
        let queues = Table(vec![("max-queues".to_owned(), Value::Int(1))]);
        let expected = Limits { queues_max: Some(1), ..Limits::default() };
        assert_eq!(Limits::read(&queues, &Limits::OF_VHOSTS), Ok(expected));
        let refused = Limits::read(&queues, &Limits::OF_USERS).expect_err("not of a user");
        assert!(refused.to_string().contains("one of: max-connections, max-channels"));
    }
}
