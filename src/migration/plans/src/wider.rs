//! Access that Isthmus cannot grant without allowing more than the source does. It is withheld until
//! the operator accepts it.

use std::collections::HashMap;

use serde::Serialize;
use serde_json::Value;

use crate::{Origin, Outcome, Plan};

/// A restriction of the source that Isthmus cannot enforce.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum WiderAccess {
    /// A listener accepts only certificate logins.
    PasswordLogin,
    /// All clients need a certificate.
    ConsoleWebsockets,
    /// RabbitMQ's `ssl_options.depth`.
    CertificateDepth,
    /// A subscriber must be allowed to declare its queue.
    ExchangeSubscriptions,
    /// RabbitMQ's `{client_id}` has one notation.
    ClientIdNotation,
    /// A wildcard subscriber may not read temporary topics.
    TemporaryTopics,
    /// Only some readable topics allow durable subscriptions.
    DurableSubscriptions,
}

impl WiderAccess {
    fn risk(self) -> &'static str {
        match self {
            Self::PasswordLogin => "Passwords also work where the source accepts only certificates",
            Self::ConsoleWebsockets => {
                "The console's listener serves WebSocket clients without a client certificate"
            }
            Self::CertificateDepth => "Certificate chains longer than depth allows are accepted",
            Self::ExchangeSubscriptions => {
                "Read permission on an exchange allows MQTT and STOMP subscriptions without \
                 permissions on a queue, on a broker that lacks auth.subscription_permissions"
            }
            Self::ClientIdNotation => {
                "{client_id} matches in both notations, so the client a/b gets the keys of a.b"
            }
            Self::TemporaryTopics => {
                "A subscription that starts with a wildcard also matches temporary topics"
            }
            Self::DurableSubscriptions => "Durable subscriptions work on all readable topics",
        }
    }
}

/// The part of a plan that would allow more than the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Withheld {
    Listener(String),
    Backend(String),
    Guest,
    Permission { user: String, vhost: String, part: Exclusion },
}

/// Names to exclude from a permission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Exclusion {
    /// Set for a topic permission.
    pub(crate) exchange: Option<String>,
    pub(crate) fields: &'static [&'static str],
    /// A regular expression, or `None` for all names.
    pub(crate) names: Option<String>,
    /// What the user loses, for the report.
    pub(crate) effect: &'static str,
}

pub(crate) const ALL_FIELDS: &[&str] = &["configure", "write", "read"];

/// `pattern` without the names that the regular expression `names` matches.
pub(crate) fn excluding(pattern: &str, names: &str) -> String {
    format!("^(?!(?:{names})$)(?s:.*?)(?:{pattern})")
}

impl Exclusion {
    fn apply(&self, permission: &mut Value) {
        for field in self.fields {
            let pattern = permission[field].as_str().filter(|pattern| !pattern.is_empty());
            let both = pattern.zip(self.names.as_deref());
            let narrowed = both.map(|(pattern, names)| excluding(pattern, names));
            permission[field] = narrowed.unwrap_or_default().into();
        }
    }
}

impl Withheld {
    fn effect(&self) -> &'static str {
        match self {
            Withheld::Listener(_) => "the listener is off",
            Withheld::Backend(_) => "the backend is off",
            Withheld::Guest => "guest is not created",
            Withheld::Permission { part, .. } => part.effect,
        }
    }
}

impl Plan {
    /// Adds an item for a part of the plan that allows more than the source.
    pub(crate) fn note_wider(&mut self, kind: WiderAccess, origin: Origin, part: Withheld) {
        let subject = match &part {
            Withheld::Listener(name) => format!("access through listeners.{name}"),
            Withheld::Backend(name) => format!("access through the {name} backend"),
            Withheld::Guest => "access of guest".to_owned(),
            Withheld::Permission { user, vhost, part } => match &part.exchange {
                Some(exchange) => format!("access of {user} to {exchange} in {vhost}"),
                None => format!("access of {user} in {vhost}"),
            },
        };
        let item = self.note(Outcome::Changed, origin, subject, format!("{}.", kind.risk()));
        (item.wider_access, item.withheld) = (Some(kind), Some(part));
    }

    /// Removes the parts that allow more than the source, and makes their items manual.
    pub fn withhold_wider_access(&mut self) {
        let mut parts = Vec::new();
        for item in &mut self.items {
            let Some(part) = item.withheld.take() else { continue };
            item.outcome = Outcome::Manual;
            item.detail += &format!(" Without --accept-wider-access, {}.", part.effect());
            parts.push(part);
        }
        let mut exclusions: HashMap<_, Vec<_>> = HashMap::new();
        for part in parts {
            match part {
                Withheld::Listener(name) => self.set(&format!("listeners.{name}"), "off"),
                Withheld::Guest => self.set("auth.guest", false),
                Withheld::Backend(name) => {
                    let mut rest = self.backends();
                    rest.retain(|backend| *backend != name);
                    // The list cannot be empty, and such a plan has no passwords.
                    if rest.is_empty() {
                        rest.push("internal".to_owned());
                    }
                    self.set("auth.backends", rest);
                }
                Withheld::Permission { user, vhost, part } => {
                    exclusions.entry((user, vhost, part.exchange.clone())).or_default().push(part);
                }
            }
        }
        for (section, has_exchange) in [("permissions", false), ("topic_permissions", true)] {
            let objects = self.definitions.get_mut(section).and_then(Value::as_array_mut);
            for object in objects.into_iter().flatten() {
                let text = |field: &str| object[field].as_str().unwrap_or_default().to_owned();
                let key = (text("user"), text("vhost"), has_exchange.then(|| text("exchange")));
                exclusions.get(&key).into_iter().flatten().for_each(|part| part.apply(object));
            }
        }
    }

    fn setting(&self, key: &str) -> Option<&toml::Value> {
        let (section, rest) = key.split_once('.')?;
        rest.split('.').try_fold(self.settings.get(section)?, |table, name| table.get(name))
    }

    fn backends(&self) -> Vec<String> {
        let listed = self.setting("auth.backends").and_then(toml::Value::as_array);
        listed.into_iter().flatten().filter_map(|name| Some(name.as_str()?.to_owned())).collect()
    }

    /// Everything that gives permissions to a client with a password.
    pub(crate) fn password_access(&self) -> Vec<Withheld> {
        let section =
            |name: &str| self.definitions.get(name).and_then(Value::as_array).into_iter().flatten();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let has_password: HashMap<_, _> = section("users")
            .map(|user| (text(&user["name"]), !text(&user["password_hash"]).is_empty()))
            .collect();
        let external = self.backends().into_iter().filter(|name| name != "internal");
        let mut all: Vec<_> = external.map(Withheld::Backend).collect();
        if self.setting("auth.guest").and_then(toml::Value::as_bool) != Some(false) {
            all.push(Withheld::Guest);
        }
        for permission in section("permissions") {
            let (user, vhost) = (text(&permission["user"]), text(&permission["vhost"]));
            if has_password.get(&user) == Some(&true) {
                let effect = "a user with a password has no permissions";
                let part = Exclusion { exchange: None, fields: ALL_FIELDS, names: None, effect };
                all.push(Withheld::Permission { user, vhost, part });
            }
        }
        all
    }

    /// If all clients need a certificate, the console's listeners are a way around that.
    pub(crate) fn note_console_websockets(&mut self, origin: &Origin) {
        const OF_CLIENTS: &str = "amqp amqps mqtt mqtts stomp stomps stream streams any anys";
        let is_open = |name: &&str| {
            let address = self.setting(&format!("listeners.{name}"));
            address.map_or(*name == "http", |address| address.as_str() != Some("off"))
        };
        let needs_certificate = |name: &&str| {
            let rule = self.setting(&format!("listeners.client_auth.{name}"));
            rule.and_then(toml::Value::as_str) == Some("required")
        };
        let open: Vec<_> = OF_CLIENTS.split(' ').filter(is_open).collect();
        if open.is_empty()
            || !open.iter().all(needs_certificate)
            || self.password_access().is_empty()
        {
            return;
        }
        let mut consoles = vec!["http", "https"];
        consoles.retain(|name| is_open(name) && !needs_certificate(name));
        for name in consoles {
            let part = Withheld::Listener(name.to_owned());
            self.note_wider(WiderAccess::ConsoleWebsockets, origin.clone(), part);
        }
    }
}
