//! Listeners and TLS.

use super::plugins::is_enabled;
use super::prometheus;
use super::source::Source;
use crate::conf::{self, ClientAuth, Entry, Listeners, Tls};
use crate::wider::{WiderAccess, Withheld};
use crate::{Outcome, Plan};

/// The plugin (none for AMQP), the listeners of Isthmus, and the default port.
const PROTOCOLS: [(&str, [&str; 2], &str); 4] = [
    ("", ["amqp", "amqps"], "5672"),
    ("mqtt", ["mqtt", "mqtts"], "1883"),
    ("stomp", ["stomp", "stomps"], "61613"),
    ("stream", ["stream", "streams"], "5552"),
];

/// The same for the plugins that serve HTTP.
const WEB: [(&str, [&str; 2], &str); 3] = [
    ("management", ["http", "https"], "15672"),
    ("web_mqtt", ["any", "anys"], "15675"),
    ("web_stomp", ["any", "anys"], "15674"),
];

const NO_PASSWORDS: &str = "it would accept passwords, which auth_mechanisms does not; require client \
                            certificates before you change that";
const SERVES_AMQP: &str = "it also serves AMQP, which RabbitMQ offers only locally or with a client \
                           certificate; change that if all users may connect here";

/// The most intermediate CAs that the TLS library accepts in a chain.
const DEPTH_MAX: i64 = 6;

/// A listener of the source.
struct Wanted<'a> {
    name: &'static str,
    /// `None` if it is unknown.
    address: Option<String>,
    /// Whether it listens on all IPv6 addresses too.
    has_ipv6: bool,
    /// The parent of its TLS options.
    tls: Option<String>,
    /// The entries that set its address; none for a default.
    entries: Vec<&'a Entry>,
}

pub(super) fn plan<'a>(source: &'a Source, plan: &mut Plan) -> Listeners<'a> {
    let mut listeners = Listeners::default();
    if !source.is_complete {
        let detail = "listeners accept only local clients, because settings that may restrict \
                      logins are missing; plan the folder with all of rabbitmq.conf, or edit [listeners]";
        // A missing include has its own item.
        plan.advise(source.origin.clone(), "rabbitmq.conf", detail);
    }
    let needs_certificate = |wanted: &Wanted<'_>| {
        wanted.tls.as_ref().is_some_and(|tls| client_auth(source, tls) == ClientAuth::Required)
    };
    for wanted in PROTOCOLS.iter().flat_map(|protocol| of_protocol(source, protocol)) {
        let has_sasl = wanted.name.starts_with("amqp") || wanted.name.starts_with("stream");
        let is_guarded = has_sasl && !accepts_passwords(source) && !needs_certificate(&wanted);
        open(source, &wanted, is_guarded.then_some(NO_PASSWORDS), &mut listeners, plan);
    }
    // These serve AMQP too, over WebSockets, and must not offer a way around its restrictions.
    for wanted in WEB.iter().flat_map(|plugin| of_web(source, plugin)) {
        let admits = |name: &&str| listeners.admits_remote(name, needs_certificate(&wanted));
        let is_guarded = source.is_complete && !["amqp", "amqps"].iter().any(admits);
        open(source, &wanted, is_guarded.then_some(SERVES_AMQP), &mut listeners, plan);
    }
    for wanted in of_prometheus(source) {
        open(source, &wanted, None, &mut listeners, plan);
    }
    listeners.write(plan);
    certificate_logins(source, &listeners, plan);
    listeners
}

fn of_protocol<'a>(
    source: &'a Source,
    (plugin, names, port): &(&str, [&'static str; 2], &str),
) -> Vec<Wanted<'a>> {
    if !plugin.is_empty() && !is_enabled(source, plugin) {
        return Vec::new();
    }
    let mut all = Vec::new();
    for (kind, name) in ["tcp", "ssl"].into_iter().zip(*names) {
        let parent = format!("{plugin}.listeners.{kind}");
        let parent = parent.trim_start_matches('.');
        let (listed, tls) =
            (source.below(parent), (kind == "ssl").then(|| "ssl_options".to_owned()));
        if let Some(none) = source.get(parent) {
            none.say(Outcome::Same, format!("listeners.{name} is off"));
            continue;
        }
        if listed.is_empty() && tls.is_none() {
            all.push(Wanted {
                name,
                address: conf::address("0.0.0.0", port),
                has_ipv6: true,
                tls: None,
                entries: Vec::new(),
            });
        }
        for (_, entry) in listed {
            let parts = entry.text().map(|text| text.rsplit_once(':').unwrap_or(("0.0.0.0", text)));
            let address = parts.and_then(|(host, port)| conf::address(host, port));
            let has_ipv6 = entry.text().is_some_and(|text| !text.contains(':'));
            all.push(Wanted { name, address, has_ipv6, tls: tls.clone(), entries: vec![entry] });
        }
    }
    all
}

fn of_web<'a>(
    source: &'a Source,
    (plugin, names, default_port): &(&str, [&'static str; 2], &str),
) -> Vec<Wanted<'a>> {
    if !is_enabled(source, plugin) {
        return Vec::new();
    }
    let get = |key: &str| source.get(&format!("{plugin}.{key}"));
    let wanted = |section: &str, tls: Option<&str>, default_port: &str| {
        let (ip, port) = (
            get(&format!("{section}.ip")),
            get(&format!("{section}.port")).or_else(|| get("port")),
        );
        let (host, number) =
            (ip.map_or(Some("0.0.0.0"), Entry::text), port.map_or(Some(default_port), Entry::text));
        Wanted {
            name: names[usize::from(tls.is_some())],
            address: host.zip(number).and_then(|(host, port)| conf::address(host, port)),
            has_ipv6: false,
            tls: tls.map(|tls| format!("{plugin}.{tls}")),
            entries: ip.into_iter().chain(port).collect(),
        }
    };
    let has = |section: &str| !source.below(&format!("{plugin}.{section}")).is_empty();
    let mut all = Vec::new();
    if has("listener") {
        let has_tls = get("listener.ssl").is_some_and(|entry| entry.flag() != Some(false));
        let mut legacy = wanted("listener", has_tls.then_some("listener.ssl_opts"), default_port);
        legacy.entries.extend(get("listener.ssl"));
        all.push(legacy);
    }
    if get("ssl.port").is_some() {
        all.push(wanted("ssl", Some("ssl"), ""));
    }
    // With another listener, the management plugin has no default one.
    if get("tcp.listener").is_none() && (has("tcp") || all.is_empty() || *plugin != "management") {
        all.push(wanted("tcp", None, default_port));
    }
    all
}

/// Its plain-text listener stays open beside the one with TLS, unless `tcp.listener` is `none`.
fn of_prometheus(source: &Source) -> Vec<Wanted<'_>> {
    let mut all = of_web(source, &("prometheus", prometheus::LISTENERS, "15692"));
    if !is_enabled(source, "prometheus") {
        return all;
    }
    let [plain, secure] = prometheus::LISTENERS;
    if source.get("prometheus.ssl.port").is_none() && !source.below("prometheus.ssl").is_empty() {
        let ip = source.get("prometheus.ssl.ip");
        let host = ip.map_or(Some("0.0.0.0"), Entry::text);
        all.push(Wanted {
            name: secure,
            address: host.and_then(|host| conf::address(host, "15691")),
            has_ipv6: false,
            tls: Some("prometheus.ssl".to_owned()),
            entries: ip.into_iter().collect(),
        });
    }
    match source.get("prometheus.tcp.listener") {
        Some(entry) if entry.text() == Some("none") => {
            entry.say(Outcome::Same, format!("listeners.{plain} is off"));
        }
        Some(entry) => {
            let parts = entry.text().and_then(|text| text.rsplit_once(':'));
            let address = parts.and_then(|(host, port)| conf::address(host, port));
            all.push(Wanted {
                name: plain,
                address,
                has_ipv6: false,
                tls: None,
                entries: vec![entry],
            });
        }
        None => {}
    }
    all
}

/// `guard` is a reason to bind it to loopback.
fn open<'a>(
    source: &'a Source,
    wanted: &Wanted<'a>,
    guard: Option<&str>,
    listeners: &mut Listeners<'a>,
    plan: &mut Plan,
) {
    let name = wanted.name;
    let mut open = || {
        let mut address = wanted.address.clone().ok_or("its address is invalid")?;
        let is_confined = (guard.is_some() || !source.is_complete) && !conf::is_loopback(&address);
        if is_confined && let Some((_, port)) = address.rsplit_once(':') {
            address = format!("127.0.0.1:{port}");
        }
        let tls = wanted.tls.as_ref().map(|parent| tls(source, parent)).transpose()?;
        listeners.open(name, &address, tls.as_ref())?;
        if let Some(port) = address.strip_prefix("0.0.0.0:").filter(|_| wanted.has_ipv6) {
            // Another listener may have this address.
            listeners.open(name, &format!("[::]:{port}"), tls.as_ref()).ok();
        }
        Ok::<_, &str>((address, is_confined))
    };
    let opened = open();
    if let Some(parent) = wanted.tls.as_ref().filter(|_| opened.is_ok()) {
        describe_tls(source, name, parent, plan);
    }
    let (outcome, detail) = match (opened, guard) {
        (Err(why), _) => (Outcome::Manual, format!("listeners.{name} is not opened: {why}")),
        (Ok((address, true)), Some(why)) => {
            (Outcome::Manual, format!("listeners.{name} is bound to {address}, because {why}"))
        }
        (Ok((address, _)), _) if name.starts_with("any") => {
            plan.set("websocket.origins", vec!["*"]);
            plan.set("websocket.origins_at_http", false);
            let detail = format!(
                "{address} becomes listeners.{name}, which serves all protocols. Pages of every origin can \
                 connect, as before; see websocket.origins"
            );
            (Outcome::Changed, detail)
        }
        (Ok((address, true)), _) => {
            (Outcome::Changed, format!("listeners.{name} is bound to {address}"))
        }
        (Ok((address, false)), _) => (Outcome::Same, format!("{address} becomes listeners.{name}")),
    };
    if name.starts_with("http") && listeners.admits_remote(name, true) {
        let detail = "also serves AMQP, MQTT and STOMP over WebSockets to all users, and /metrics \
                      without a login";
        plan.note(Outcome::Changed, source.origin.clone(), format!("listeners.{name}"), detail);
    }
    wanted.entries.iter().for_each(|entry| entry.say(outcome, &detail));
    if wanted.entries.is_empty() {
        plan.note(outcome, source.origin.clone(), "default listener", detail).vendor_default =
            outcome < Outcome::Changed;
    }
}

/// Unknown values count as the strictest. So does a missing `fail_if_no_peer_cert`, as in Erlang 26.
fn client_auth(source: &Source, parent: &str) -> ClientAuth {
    let get = |key| source.get(&format!("{parent}.{key}"));
    let verifies = |entry: &Entry| {
        let parse = |text| ["verify_none", "verify_peer"].iter().position(|known| *known == text);
        entry.parsed("verify_peer or verify_none", parse) != Some(0)
    };
    match (get("verify").is_some_and(verifies), get("fail_if_no_peer_cert").and_then(Entry::flag)) {
        (false, _) => ClientAuth::Off,
        (true, Some(false)) => ClientAuth::Wanted,
        (true, _) => ClientAuth::Required,
    }
}

fn tls<'a>(source: &'a Source, parent: &str) -> Result<Tls<'a>, &'static str> {
    let get = |key| source.get(&format!("{parent}.{key}"));
    let client_auth = client_auth(source, parent);
    if client_auth != ClientAuth::Off
        && get("crl_check").is_some_and(|entry| entry.text() != Some("false"))
    {
        return Err("it checks revocation lists, which Isthmus does not download; set tls.crls");
    }
    if is_enabled(source, "trust_store") || get("verify_fun").is_some() {
        return Err(
            "it has its own rules for client certificates, and Isthmus verifies only their CAs",
        );
    }
    let text = |key| get(key).and_then(Entry::text);
    // Without `keyfile`, the key is in the certificate's file.
    let key = get("keyfile").map_or(text("certfile"), Entry::text);
    Ok(Tls {
        certificate: text("certfile"),
        key,
        client_auth,
        client_ca: text("cacertfile"),
        crl: None,
    })
}

fn describe_tls(source: &Source, listener: &str, parent: &str, plan: &mut Plan) {
    let say = |key, outcome, detail: &str| {
        if let Some(entry) = source.get(&format!("{parent}.{key}")) {
            entry.say(outcome, detail);
        }
    };
    say(
        "certfile",
        Outcome::Same,
        "becomes tls.certificate; of several, a client's host name (SNI) selects one",
    );
    if client_auth(source, parent) != ClientAuth::Off
        && let Some(depth) = source.get(&format!("{parent}.depth"))
    {
        depth.say(Outcome::Changed, format!("the limit is always {DEPTH_MAX} intermediate CAs"));
        if depth.number().is_none_or(|depth| depth < DEPTH_MAX) {
            let part = Withheld::Listener(listener.to_owned());
            plan.note_wider(WiderAccess::CertificateDepth, depth.origin.clone(), part);
        }
    }
    say("keyfile", Outcome::Same, "becomes tls.key");
    say("verify", Outcome::Same, "becomes listeners.client_auth");
    say("fail_if_no_peer_cert", Outcome::Same, "becomes listeners.client_auth");
    match client_auth(source, parent) {
        ClientAuth::Off => say(
            "cacertfile",
            Outcome::Changed,
            "is not used; append intermediate CAs to tls.certificate",
        ),
        _ => say("cacertfile", Outcome::Same, "becomes tls.client_ca"),
    }
    let versions = source.below(&format!("{parent}.versions"));
    let is_only_newest = versions.iter().all(|(_, entry)| entry.text() == Some("tlsv1.3"));
    for (_, entry) in versions {
        match entry.text() {
            _ if is_only_newest => entry.set(plan, "tls.min_version", "1.3"),
            Some("tlsv1.2" | "tlsv1.3") => entry.say(Outcome::Same, "TLS 1.2 and 1.3 are accepted"),
            _ => entry.say(Outcome::Changed, "Isthmus needs TLS 1.2 or later"),
        }
    }
}

fn is_plain(mechanism: &Entry) -> bool {
    mechanism.text().is_some_and(|text| text.ends_with("PLAIN"))
}

pub(super) fn accepts_passwords(source: &Source) -> bool {
    let mechanisms = source.below("auth_mechanisms");
    mechanisms.is_empty() || mechanisms.iter().any(|(_, entry)| is_plain(entry))
}

/// In Isthmus, a certificate replaces the password at all listeners or at none.
fn certificate_logins(source: &Source, listeners: &Listeners<'_>, plan: &mut Plan) {
    let (mut switches, mut is_everywhere) = (Vec::new(), true);
    for (_, entry) in source.below("auth_mechanisms") {
        match entry.text() {
            Some("EXTERNAL") => switches.push(entry),
            _ if is_plain(entry) => entry.say(Outcome::Same, "is always offered"),
            _ => entry.say(
                Outcome::Manual,
                "is not offered; see listeners.anonymous_users, or use PLAIN",
            ),
        }
    }
    is_everywhere &= !switches.is_empty() || !listeners.is_open("amqps");
    for (plugin, [_, name], _) in &PROTOCOLS[1..] {
        let switch = source
            .get(&format!("{plugin}.ssl_cert_login"))
            .filter(|entry| entry.flag() == Some(true));
        is_everywhere &= switch.is_some() || !listeners.is_open(name);
        switches.extend(switch);
    }
    if !listeners.verifies_clients() {
        return;
    }
    let from =
        ["from", "san_type", "san_index"].map(|key| source.get(&format!("ssl_cert_login_{key}")));
    let field = match from.map(|entry| entry.map(|entry| entry.text().unwrap_or_default())) {
        _ if switches.is_empty() || !is_everywhere => None,
        [None | Some("distinguished_name"), ..] => Some("distinguished_name"),
        [Some("common_name"), ..] => Some("common_name"),
        [Some("subject_alternative_name" | "subject_alt_name"), kind, None | Some("0")] => {
            match kind {
                None | Some("dns") => Some("dns_name"),
                kind => kind.filter(|kind| ["email", "uri"].contains(kind)),
            }
        }
        _ => None,
    };
    // Users are hardly ever named by URIs, so "uri" keeps certificates from replacing passwords.
    plan.set("auth.certificate_user", field.unwrap_or("uri"));
    for entry in
        switches.iter().copied().chain(from.into_iter().flatten().filter(|_| !switches.is_empty()))
    {
        match field {
            Some(_) => entry.say(Outcome::Same, "becomes auth.certificate_user"),
            None => entry.say(
                Outcome::Manual,
                "certificate logins are off, because another listener needs passwords too, or the \
                 name's field is not supported; set auth.certificate_user if all may use them",
            ),
        }
    }
}
