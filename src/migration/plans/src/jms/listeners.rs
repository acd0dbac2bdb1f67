//! Transport connectors and acceptors become listeners.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::placeholders::is_unresolved;
use super::stores::Stores;
use super::unread::Catalog;
use super::users::{Login, User};
use crate::wider::{WiderAccess, Withheld};
use crate::{Files, Origin, Outcome, Plan};

/// Isthmus's listeners for clients, without the `s` of their TLS variants.
const NAMES: [&str; 6] = ["amqp", "mqtt", "stomp", "any", "stream", "aws"];

/// Options without which a TLS listener would admit more clients than its connector.
const RESTRICTING: [&str; 5] =
    ["crlPath", "verifyHost", "verifyHostName", "sniHost", "trustManagerFactoryPlugin"];

pub(crate) const UNREADABLE_URI: &str = "Its URI cannot be read, so it has no listener.";

pub(crate) const NOT_STARTED: &str = "The old broker does not start it, so it has no listener.";

/// A connector's URI. Its credentials are dropped, and option values are never reported.
pub(crate) struct Uri<'a> {
    pub(crate) scheme: &'a str,
    host: &'a str,
    port: Option<u16>,
    options: Vec<(&'a str, &'a str)>,
}

impl<'a> Uri<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Uri<'a>> {
        let (scheme, rest) = text.trim().split_once("://")?;
        let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
        let address = address.rsplit('@').next()?.split('/').next()?;
        let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
        // A placeholder in place of an option may stand for the options of TLS.
        if query
            .split(['&', ';'])
            .any(|option| is_unresolved(option.split('=').next().unwrap_or("")))
        {
            return None;
        }
        // What has no `=` may be the rest of a password.
        let options = query.split(['&', ';']).filter_map(|option| option.split_once('='));
        let options = options.map(|(name, value)| {
            let name = name.trim();
            (name.strip_prefix("transport.").unwrap_or(name), value.trim())
        });
        let is_plain = scheme.chars().all(|c| c.is_ascii_alphanumeric() || c == '+');
        is_plain.then(|| Uri { scheme, host, port: port.parse().ok(), options: options.collect() })
    }

    /// Removes an option, and returns its last value.
    pub(crate) fn take(&mut self, name: &str) -> Option<&'a str> {
        self.options.extract_if(.., |(key, _)| *key == name).last().map(|(_, value)| value)
    }

    fn has_switch(&self, name: &str) -> bool {
        self.options.iter().any(|(key, value)| *key == name && !value.eq_ignore_ascii_case("false"))
    }

    /// A security option is on unless it is clearly off: its value may be a placeholder.
    pub(crate) fn take_switch(&mut self, name: &str) -> bool {
        let is_on = self.has_switch(name);
        self.take(name);
        is_on
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientAuth {
    #[default]
    Off,
    Wanted,
    Required,
}

#[derive(Default)]
struct Listener {
    addresses: Vec<String>,
    client_auth: ClientAuth,
    /// Its first connector, if it has TLS.
    tls: Option<Origin>,
    /// A connector whose `saslMechanisms` lack `PLAIN`.
    without_plain: Option<Origin>,
    /// Whether a connector's `saslMechanisms` lack both `PLAIN` and `ANONYMOUS`.
    needs_login: bool,
}

impl Listener {
    /// The connector at which the old broker checks another realm than that of `user`.
    fn other_realm(&self, user: &User) -> Option<&Origin> {
        self.tls.as_ref().filter(|_| user.refused_from.is_some_and(|it| it <= self.client_auth))
    }
}

/// A connector or an acceptor.
pub(crate) struct Connector<'a> {
    pub(crate) subject: String,
    pub(crate) origin: Origin,
    pub(crate) uri: Uri<'a>,
    /// The listener for its protocols, such as `amqp`.
    pub(crate) listener: &'static str,
    pub(crate) has_tls: bool,
    /// Whether tests compare its protocols with the source broker.
    pub(crate) is_verified: bool,
    /// Whether it accepts WebSockets of every origin.
    pub(crate) is_for_browsers: bool,
}

#[derive(Default)]
pub(crate) struct Listeners {
    by_name: BTreeMap<String, Listener>,
    used: HashSet<SocketAddr>,
    /// The first connector with TLS.
    tls: Option<Origin>,
    browser_ports: BTreeSet<u16>,
    other_ports: BTreeSet<u16>,
    pub(crate) stores: Stores,
}

impl Listeners {
    /// Adds a connector, and reports the options that its URI still has.
    pub(crate) fn add(&mut self, plan: &mut Plan, catalog: &Catalog, connector: Connector<'_>) {
        let Connector { subject, origin, mut uri, listener, has_tls, is_verified, is_for_browsers } =
            connector;
        let client_auth =
            match (uri.take_switch("needClientAuth"), uri.take_switch("wantClientAuth")) {
                (true, _) if has_tls => ClientAuth::Required,
                (_, true) if has_tls => ClientAuth::Wanted,
                _ => ClientAuth::Off,
            };
        let name = format!("{listener}{}", if has_tls { "s" } else { "" });
        let (outcome, mut detail) = self.listen(&name, &uri, client_auth);
        if is_for_browsers {
            self.browser_ports.extend(uri.port);
            detail += " Browsers of every origin can connect at the ports in \
                       websocket.any_origin_ports.";
        } else if listener == "any" {
            self.other_ports.extend(uri.port);
        }
        if has_tls && RESTRICTING.iter().any(|option| uri.has_switch(option)) {
            self.stores.refuse("a connector restricts its clients in a way that is not imported");
        }
        let outcome = if is_verified { outcome } else { outcome.max(Outcome::Unverified) };
        plan.note(outcome, origin.clone(), &subject, detail);
        if let Some(listener) = self.by_name.get_mut(&name) {
            let lacks = |mechanism: &str| {
                let mut lists = uri.options.iter().filter(|(key, _)| *key == "saslMechanisms");
                lists.any(|(_, offered)| !super::list(offered).any(|it| it == mechanism))
            };
            listener.needs_login |= lacks("ANONYMOUS") && lacks("PLAIN");
            if lacks("PLAIN") {
                listener.without_plain = Some(origin.clone());
            }
            if has_tls {
                listener.tls.get_or_insert_with(|| origin.clone());
            }
        }
        if has_tls {
            self.tls.get_or_insert_with(|| origin.clone());
        }

        let mut by_detail: BTreeMap<_, Vec<&str>> = BTreeMap::new();
        for (option, value) in &uri.options {
            let is_default = catalog.has_in_template(option, value);
            by_detail
                .entry((catalog.describe("URI", option, &[]), is_default))
                .or_default()
                .push(option);
        }
        for (((outcome, detail), is_default), options) in by_detail {
            let subject = format!("{subject}: {}", options.join(", "));
            plan.note(outcome, origin.clone(), subject, detail).vendor_default = is_default;
        }
    }

    /// Whether there is a listener for this protocol, with or without TLS.
    pub(crate) fn has(&self, protocol: &str) -> bool {
        self.by_name.keys().any(|name| name.starts_with(protocol))
    }

    fn listen(&mut self, name: &str, uri: &Uri<'_>, client_auth: ClientAuth) -> (Outcome, String) {
        let Some(port) = uri.port else {
            return (Outcome::Manual, format!("Its port is not a number. Set listeners.{name}."));
        };
        let host = uri.host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        let address = SocketAddr::new(host.unwrap_or(Ipv4Addr::LOCALHOST.into()), port);
        if !self.used.insert(address) {
            return (
                Outcome::Manual,
                format!("{address} is already in use. Set listeners.{name}."),
            );
        }
        let listener = self.by_name.entry(name.to_owned()).or_default();
        let is_mixed = !listener.addresses.is_empty() && listener.client_auth != client_auth;
        listener.addresses.push(address.to_string());
        listener.client_auth = listener.client_auth.max(client_auth);
        let detail = format!("The listener {name} on {address}.");
        if is_mixed {
            let more = "All its addresses get the strictest requirement for client certificates.";
            (Outcome::Changed, format!("{detail} {more}"))
        } else if host.is_none() && uri.host != "localhost" {
            let more = "The old broker has a host name here: set the address for remote clients.";
            (Outcome::Manual, format!("{detail} {more}"))
        } else {
            (Outcome::Same, detail)
        }
    }

    /// Sets the listeners, and turns off those that the source does not have.
    pub(crate) fn set(self, plan: &mut Plan, users: &[User], files: &Files<'_>) {
        let anonymous = users.iter().find(|user| matches!(user.login, Login::Anonymous));
        let has_subjects = users.iter().any(|user| matches!(user.login, Login::Certificate));
        for name in NAMES.into_iter().flat_map(|name| [name.to_owned(), format!("{name}s")]) {
            let key = format!("listeners.{name}");
            let Some(listener) = self.by_name.get(&name) else {
                plan.set(&key, "off");
                continue;
            };
            match listener.addresses.as_slice() {
                [address] => plan.set(&key, address.as_str()),
                addresses => plan.set(&key, addresses.to_vec()),
            }
            let refusing = users
                .iter()
                .filter(|user| matches!(user.login, Login::Password(_) | Login::Unknown(_)))
                .find_map(|user| listener.other_realm(user).or(listener.without_plain.as_ref()));
            if let Some(origin) = refusing {
                let part = Withheld::Listener(name.clone());
                plan.note_wider(WiderAccess::PasswordLogin, origin.clone(), part);
            }
            // A certificate that is not listed would get the anonymous user.
            if let Some(user) = anonymous
                && !listener.needs_login
                && listener.other_realm(user).is_none()
                && (!has_subjects || listener.client_auth == ClientAuth::Off)
            {
                plan.set(&format!("listeners.anonymous_users.{name}"), user.name.as_str());
                if user.accepts_any_credentials {
                    plan.set("auth.anonymous_fallback", true);
                }
            }
            let client_auth = match listener.client_auth {
                ClientAuth::Off => continue,
                ClientAuth::Wanted => "wanted",
                ClientAuth::Required => "required",
            };
            plan.set(&format!("listeners.client_auth.{name}"), client_auth);
            if listener.client_auth == ClientAuth::Required {
                plan.set("auth.guest", false);
            }
            // With the common name, a certificate could replace the password of a user of that name.
            plan.set("auth.certificate_user", "distinguished_name");
        }
        // The setting does not distinguish addresses with the same port.
        let ports = self.browser_ports.difference(&self.other_ports);
        let ports = Vec::from_iter(ports.map(|port| i64::from(*port)));
        if !ports.is_empty() {
            plan.set("websocket.any_origin_ports", ports);
        }
        let Some(origin) = self.tls else { return self.stores.note_unused(plan) };
        let asks = self.by_name.values().any(|listener| listener.client_auth != ClientAuth::Off);
        let (outcome, mut detail) = self.stores.set(plan, asks, files);
        if asks && has_subjects && anonymous.is_some() {
            detail += " Listeners that request client certificates have no anonymous user.";
        }
        plan.note(outcome, origin, "TLS certificate", detail);
    }
}
