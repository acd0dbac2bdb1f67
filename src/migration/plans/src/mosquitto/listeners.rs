//! Listeners and their TLS options.

use super::file::Config;
use super::security::{Security, is_global_check};
use crate::conf::{self, ClientAuth, Entry, Listeners, Tls, last};
use crate::{Outcome, Plan};

/// With these options, every client has a user name.
const NEED_NAME: [&str; 3] =
    ["use_identity_as_username", "use_subject_as_username", "use_username_as_clientid"];

/// A listener that the plan opens.
pub(super) struct Listener<'a> {
    /// Its name in Isthmus.
    pub(super) name: &'static str,
    pub(super) is_loopback: bool,
    is_websocket: bool,
    /// The CA whose certificates all log in by their names.
    pub(super) template_ca: Option<&'a str>,
    pub(super) security: Security<'a>,
    pub(super) allows_anonymous: bool,
    /// Whether the user name comes from the client's certificate.
    pub(super) has_certificate_logins: bool,
    /// `use_username_as_clientid`
    pub(super) has_name_as_id: bool,
    pub(super) needs_certificate: bool,
}

impl Listener<'_> {
    /// Whether one listener of Isthmus can stand for both.
    fn is_like(&self, other: &Listener<'_>) -> bool {
        self.allows_anonymous == other.allows_anonymous
            && self.needs_certificate == other.needs_certificate
            && self.security.acl_file.map(Entry::text) == other.security.acl_file.map(Entry::text)
    }
}

/// A `listener` line and the entries that follow it, or those before the first one.
struct Section<'a>(Vec<&'a Entry>);

impl<'a> Section<'a> {
    fn get(&self, key: &str) -> Option<&'a Entry> {
        last(self.0.iter().copied(), key)
    }

    /// A restriction: an unknown value counts as `true`.
    fn restricts(&self, key: &str) -> bool {
        self.get(key).is_some_and(|entry| entry.flag() != Some(false))
    }

    fn say(&self, key: &str, outcome: Outcome, detail: &str) {
        if let Some(entry) = self.get(key) {
            entry.say(outcome, detail);
        }
    }

    /// The line that opens the listener.
    fn head(&self) -> Option<&'a Entry> {
        ["listener", "port", "bind_address"].into_iter().find_map(|key| self.get(key))
    }

    /// The IPv4 address comes first if it serves both families.
    fn addresses(&self) -> Result<Vec<String>, (Outcome, &'static str)> {
        let unknown = (Outcome::Manual, "its port or address is invalid");
        let text = |key, default| self.get(key).map_or(Some(default), Entry::text).ok_or(unknown);
        let (port, mut host) = match self.get("listener") {
            Some(entry) => {
                let value = entry.text().ok_or(unknown)?;
                value.split_once(char::is_whitespace).unwrap_or((value, ""))
            }
            None if self.head().is_none() => ("1883", "localhost"),
            None => (text("port", "1883")?, text("bind_address", "")?),
        };
        if port == "0" {
            return Err((
                Outcome::Unsupported,
                "Isthmus has no Unix sockets; use a loopback address",
            ));
        }
        if self.get("bind_interface").is_some() {
            let detail =
                "the listener is bound to 127.0.0.1; replace that by the interface's address";
            self.say("bind_interface", Outcome::Manual, detail);
            host = "127.0.0.1";
        }
        let mut hosts = match host.trim() {
            "" => vec!["0.0.0.0", "::"],
            "localhost" => vec!["127.0.0.1", "::1"],
            // WebSocket listeners take the name of an interface.
            "lo" => vec!["127.0.0.1"],
            host => vec![host],
        };
        if let Some(entry) = self.get("socket_domain").filter(|_| hosts.len() > 1) {
            hosts.retain(|host| host.contains(':') == (entry.text() == Some("ipv6")));
            entry.say(Outcome::Same, "becomes part of [listeners]");
        }
        hosts.into_iter().map(|host| conf::address(host, port).ok_or(unknown)).collect()
    }

    fn tls(&self) -> Result<Option<Tls<'a>>, (Outcome, &'static str)> {
        if self.get("psk_hint").is_some() {
            return Err((Outcome::Unsupported, "TLS-PSK is not supported"));
        }
        let is_required = self.restricts("require_certificate");
        if !is_required && self.get("certfile").or(self.get("keyfile")).is_none() {
            return Ok(None);
        }
        let path = |key| self.get(key).and_then(Entry::text);
        if is_required && self.get("crlfile").is_some() && path("crlfile").is_none() {
            return Err((Outcome::Manual, "its crlfile is unknown"));
        }
        Ok(Some(Tls {
            certificate: path("certfile"),
            key: path("keyfile"),
            client_auth: if is_required { ClientAuth::Required } else { ClientAuth::Off },
            client_ca: path("cafile"),
            crl: path("crlfile"),
        }))
    }

    /// The value of `auth.certificate_user` that it needs.
    fn certificate_user(&self) -> Option<&'static str> {
        let is_on = |key| self.get(key).and_then(Entry::flag) == Some(true);
        match self.restricts("require_certificate") {
            true if is_on("use_identity_as_username") => Some("common_name"),
            true if is_on("use_subject_as_username") => Some("distinguished_name"),
            _ => None,
        }
    }
}

struct Planner<'a> {
    all: Listeners<'a>,
    open: Vec<Listener<'a>>,
    /// What the listeners that require certificates take from them.
    certificate_users: Vec<Option<&'static str>>,
}

/// Sets `[listeners]` and `[tls]`, and returns the listeners that are opened.
pub(super) fn plan<'a>(config: &'a Config, plan: &mut Plan) -> Vec<Listener<'a>> {
    let entries = &config.entries;
    let chunks = entries.chunk_by(|_, next| next.key != "listener");
    let mut sections: Vec<Section<'a>> =
        chunks.map(|chunk| Section(chunk.iter().collect())).collect();
    // Without any listener, Mosquitto 2 serves local clients on port 1883.
    let is_local_only = sections.iter().all(|section| section.head().is_none());
    sections.retain(|section| is_local_only || section.head().is_some());
    if sections.is_empty() {
        sections.push(Section(Vec::new()));
    }
    let per_listener = last(entries, "per_listener_settings");
    let is_per_listener = per_listener.map_or(Some(false), Entry::flag);
    match per_listener {
        Some(entry) if is_per_listener == Some(true) => entry.say(
            Outcome::Changed,
            "users belong to the whole broker; each gets only what all listeners allow it",
        ),
        Some(entry) => entry.say(Outcome::Same, "users belong to the whole broker"),
        None => {}
    }
    let is_unknown = entries.iter().filter(|entry| is_global_check(entry)).count() > 0
        || config.is_incomplete
        || is_per_listener.is_none();
    let shared = (is_per_listener != Some(true))
        .then(|| Security::read(&entries.iter().collect::<Vec<_>>()));
    let mut planner =
        Planner { all: Listeners::default(), open: Vec::new(), certificate_users: Vec::new() };
    for section in &sections {
        let mut security = shared.clone().unwrap_or_else(|| Security::read(&section.0));
        security.allow_anonymous =
            section.get("listener_allow_anonymous").or(security.allow_anonymous);
        security.has_unknown_check |= is_unknown;
        let (outcome, detail) =
            planner.open(section, security, plan).unwrap_or_else(|(outcome, why)| {
                (outcome, format!("the listener is not opened: {why}"))
            });
        match section.head() {
            Some(head) => head.say(outcome, detail),
            None => {
                let item = plan.note(outcome, config.main.origin(), "default listener", detail);
                item.vendor_default = outcome == Outcome::Same;
            }
        }
    }
    planner.all.write(plan);
    planner.certificate_logins(&sections, plan);
    planner.websocket_origins(entries, plan);
    planner.open
}

impl<'a> Planner<'a> {
    fn open(
        &mut self,
        section: &Section<'a>,
        security: Security<'a>,
        plan: &mut Plan,
    ) -> Result<(Outcome, String), (Outcome, &'static str)> {
        if section.get("mount_point").is_some() {
            return Err((
                Outcome::Unsupported,
                "without mount_point its clients would see all topics",
            ));
        }
        let (addresses, tls) = (section.addresses()?, section.tls()?);
        let is_websocket = match section.get("protocol").map_or(Some("mqtt"), Entry::text) {
            Some("mqtt") => false,
            Some("websockets") => true,
            _ => return Err((Outcome::Unsupported, "its protocol is neither mqtt nor websockets")),
        };
        let certificate_user = section.certificate_user();
        let allows_anonymous = match security.allow_anonymous {
            Some(entry) => entry.flag() == Some(true),
            None => section.head().is_none() && security.password_file.is_none(),
        };
        let names = if tls.is_some() { ["mqtts", "anys"] } else { ["mqtt", "any"] };
        let mut listener = Listener {
            name: names[1],
            is_loopback: addresses.iter().all(|address| conf::is_loopback(address)),
            is_websocket,
            template_ca: certificate_user.and(tls.as_ref().and_then(|tls| tls.client_ca)),
            security,
            allows_anonymous: allows_anonymous
                && !NEED_NAME.iter().any(|key| section.restricts(key)),
            has_certificate_logins: certificate_user.is_some(),
            has_name_as_id: section.restricts("use_username_as_clientid"),
            needs_certificate: section.restricts("require_certificate"),
        };
        let fits = |name, listener: &Listener<'_>| {
            self.open
                .iter()
                .find(|other| other.name == name)
                .is_none_or(|other| other.is_like(listener))
        };
        if !is_websocket && fits(names[0], &listener) {
            listener.name = names[0];
        }
        let (name, is_alike) = (listener.name, fits(listener.name, &listener));
        for (at, address) in addresses.iter().enumerate() {
            // Another listener may have the IPv6 address.
            if let (0, Err(why)) = (at, self.all.open(name, address, tls.as_ref())) {
                return Err((Outcome::Manual, why));
            }
        }
        if listener.needs_certificate {
            self.certificate_users.push(certificate_user);
        }
        describe_options(section, &listener, tls.is_some(), plan);
        self.open.push(listener);
        let becomes = format!("{} becomes listeners.{name}", addresses.join(" with "));
        if is_alike && addresses[0].starts_with("[::]") {
            let detail = "which also accepts IPv4 unless it lists 0.0.0.0 too; check your firewall";
            return Ok((Outcome::Manual, format!("{becomes}, {detail}")));
        }
        Ok(match (is_alike, name == names[0]) {
            (false, _) => (
                Outcome::Manual,
                format!(
                    "{becomes}, with an earlier listener that has other rules; the stricter rules apply to both"
                ),
            ),
            (true, true) => (Outcome::Same, becomes),
            (true, false) => (
                Outcome::Changed,
                format!(
                    "{becomes}, which also serves other protocols, with the same topic permissions"
                ),
            ),
        })
    }

    /// Mosquitto accepts every origin by default. Isthmus has one list, for all listeners.
    fn websocket_origins(&self, entries: &[Entry], plan: &mut Plan) {
        if !self.open.iter().any(|it| it.is_websocket) {
            return;
        }
        let would_widen = entries.iter().any(|entry| entry.key == "websockets_origin")
            || self.open.iter().any(|it| !it.is_websocket && it.name.starts_with("any"));
        let (outcome, detail) = if would_widen {
            (Outcome::Manual, "browsers are refused until websocket.origins lists their origins")
        } else {
            plan.set("websocket.origins", vec!["*"]);
            plan.set("websocket.origins_at_http", false);
            let detail = "pages of every origin can connect, as before; see websocket.origins";
            (Outcome::Changed, detail)
        };
        for entry in entries {
            if entry.key == "protocol" && entry.text() == Some("websockets") {
                entry.say(outcome, detail);
            }
        }
    }

    /// Isthmus takes the user name from certificates in one way, at all listeners.
    fn certificate_logins(&mut self, sections: &[Section<'_>], plan: &mut Plan) {
        let Some(&first) = self.certificate_users.first() else { return };
        let field = first.filter(|_| self.certificate_users.iter().all(|other| *other == first));
        // No imported name is a URI, so "uri" keeps certificates from replacing passwords.
        plan.set("auth.certificate_user", field.unwrap_or("uri"));
        let detail = match field {
            Some(_) => {
                plan.set("mqtt.prefer_certificate", true);
                "becomes auth.certificate_user, mqtt.prefer_certificate and a permission template. A \
                 name with /, +, # or *, or a leading $, is refused unless an ACL names it"
            }
            None => {
                self.open.iter_mut().for_each(|listener| listener.template_ca = None);
                "certificate logins are off, because another listener needs a password besides the \
                 certificate, or another field of it; set auth.certificate_user if all may use one"
            }
        };
        let outcome = if field.is_some() { Outcome::Changed } else { Outcome::Manual };
        for section in sections.iter().filter(|section| section.certificate_user().is_some()) {
            section.say("use_identity_as_username", outcome, detail);
            section.say("use_subject_as_username", outcome, detail);
        }
    }
}

/// The items for the options of an opened listener.
fn describe_options(
    section: &Section<'_>,
    listener: &Listener<'_>,
    has_tls: bool,
    plan: &mut Plan,
) {
    let same = |key, setting| section.say(key, Outcome::Same, &format!("becomes {setting}"));
    same("protocol", "part of [listeners]");
    if section.get("port").is_some() {
        same("bind_address", "part of [listeners]");
    }
    if listener.has_name_as_id {
        let detail = "clients keep their own ids; %c in ACL patterns becomes the user name";
        section.say("use_username_as_clientid", Outcome::Changed, detail);
    }
    if !has_tls {
        return;
    }
    let detail = "becomes tls.certificate; clients without AES-GCM or ChaCha20 need a TLS proxy";
    section.say("certfile", Outcome::Changed, detail);
    same("keyfile", "tls.key");
    same("require_certificate", "listeners.client_auth");
    if listener.needs_certificate {
        let detail = "becomes tls.client_ca. Client certificates of X.509 version 1, with CA:TRUE or \
             with critical policies need tls.legacy_client_certificates; move self-signed ones to \
             tls.pinned_client_certificates";
        section.say("cafile", Outcome::Changed, detail);
        let detail =
            "becomes tls.crls; a CA's certificates are accepted if its CRL is missing or expired";
        section.say("crlfile", Outcome::Changed, detail);
        section.say("capath", Outcome::Manual, "add these CAs to tls.client_ca");
    }
    match section.get("tls_version").map(|entry| (entry, entry.text())) {
        Some((entry, Some("tlsv1.3"))) => {
            plan.set("tls.min_version", "1.3");
            entry.say(Outcome::Changed, "becomes tls.min_version, which applies to all listeners");
        }
        Some((entry, Some("tlsv1.2"))) => {
            entry.say(Outcome::Unverified, "is the default of tls.min_version")
        }
        Some((entry, _)) => entry.say(Outcome::Changed, "Isthmus needs TLS 1.2 or later"),
        None => {}
    }
}
