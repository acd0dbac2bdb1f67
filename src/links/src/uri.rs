//! The options in the query of a URI.

use percent_encoding::percent_decode_str;

use self::Protocol::{Amqp10, Amqp091, Local, Management, Mqtt, OpenWire};

/// What a URI is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// This broker.
    Local,
    /// AMQP 0-9-1, or this broker if the URI has no host.
    Amqp091,
    /// AMQP 1.0.
    Amqp10,
    /// MQTT.
    Mqtt,
    /// OpenWire.
    OpenWire,
    /// The management API of an old broker.
    Management,
    /// An endpoint of AWS. It has no options.
    Aws,
}

/// The values that an option takes.
#[derive(Clone, Copy)]
enum Values {
    Any,
    Number(u64, u64),
    OneOf(&'static [&'static str]),
    /// A list of ALPN protocol names.
    Names,
    /// A list of TLS versions.
    Versions,
}

struct UriOption {
    name: &'static str,
    protocols: &'static [Protocol],
    needs_tls: bool,
    values: Values,
}

const fn option(name: &'static str, protocols: &'static [Protocol], values: Values) -> UriOption {
    UriOption { name, protocols, needs_tls: false, values }
}

const fn tls(name: &'static str, protocols: &'static [Protocol], values: Values) -> UriOption {
    UriOption { name, protocols, needs_tls: true, values }
}

const BROKERS: &[Protocol] = &[Amqp091, Amqp10, Mqtt, OpenWire, Management];
const AMQP: &[Protocol] = &[Amqp091, Amqp10];
/// RabbitMQ accepts the same options for a direct connection.
const SHOVELS: &[Protocol] = &[Amqp091, Local];
const NUMBER: Values = Values::Number(0, u32::MAX as u64);
const MECHANISM: &str = "auth_mechanism";

const OPTIONS: &[UriOption] = &[
    option("heartbeat", &[Amqp091, Amqp10, Local], Values::Number(0, 65_535)),
    option("heartbeat", &[Mqtt, OpenWire], Values::Number(1, 65_535)),
    option("proxy", BROKERS, Values::Any),
    option(MECHANISM, SHOVELS, Values::OneOf(&["plain", "amqplain", "external", "EXTERNAL"])),
    option("sasl", &[Amqp10], Values::OneOf(&["plain", "external", "anon", "none"])),
    option("hostname", &[Amqp10], Values::Any),
    tls("cacertfile", BROKERS, Values::Any),
    tls("certfile", BROKERS, Values::Any),
    tls("keyfile", BROKERS, Values::Any),
    tls("server_name_indication", BROKERS, Values::Any),
    tls("alpn", &[Mqtt], Values::Names),
    // RabbitMQ's shovels have these too. A bridge works the same with any of their values.
    option("channel_max", SHOVELS, NUMBER),
    option("frame_max", SHOVELS, NUMBER),
    option("connection_timeout", SHOVELS, NUMBER),
    option("idle_time_out", &[Amqp10], NUMBER),
    option("max_frame_size", &[Amqp10], NUMBER),
    option("transfer_limit_margin", &[Amqp10], Values::Any),
    option("container_id", &[Amqp10], Values::Any),
    tls("verify", AMQP, Values::OneOf(&["verify_peer", "verify_none"])),
    tls("fail_if_no_peer_cert", AMQP, Values::OneOf(&["true", "false"])),
    tls("customize_hostname_check", &[Amqp091], Values::OneOf(&["https"])),
    tls("depth", &[Amqp091], NUMBER),
    tls("password", &[Amqp091], Values::Any),
    tls("versions", &[Amqp10], Values::Versions),
];

impl Values {
    /// What `value` should be, if it is not.
    fn expected(self, value: &str) -> Option<String> {
        match self {
            Values::Any => None,
            Values::Number(min, max) => (!value.parse().is_ok_and(|it| (min..=max).contains(&it)))
                .then(|| format!("a number from {min} to {max}")),
            Values::OneOf(words) => {
                (!words.contains(&value)).then(|| format!("one of {}", words.join(", ")))
            }
            Values::Names => (value.split(',').any(|name| !(1..=255).contains(&name.len())))
                .then(|| "a list of protocol names, separated by commas".to_owned()),
            Values::Versions => (!value.split(',').any(|version| version == "tlsv1.2"))
                .then(|| "a list with tlsv1.2, which is always offered beside 1.3".to_owned()),
        }
    }
}

struct Query<'u> {
    protocol: Protocol,
    has_tls: bool,
    text: &'u str,
}

impl Query<'_> {
    /// Why `pair` has no effect after the pairs that were `kept`.
    fn problem(&self, pair: &str, kept: &[&str]) -> Option<String> {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let mut applicable = OPTIONS.iter().filter(|it| it.protocols.contains(&self.protocol));
        let Some(option) = applicable.find(|it| it.name == name) else {
            return Some(self.unknown(name));
        };
        let is_named = |pair: &str, name: &str| pair.split_once('=').is_some_and(|it| it.0 == name);
        let reason = match option.values.expected(&percent_decode_str(value).decode_utf8_lossy()) {
            _ if !pair.contains('=') => "needs a value".to_owned(),
            _ if option.needs_tls && !self.has_tls => "needs a scheme with TLS".to_owned(),
            Some(expected) => format!("must be {expected}"),
            // RabbitMQ takes a list of mechanisms.
            _ if name != MECHANISM && kept.iter().any(|pair| is_named(pair, name)) => {
                "may be given only once".to_owned()
            }
            _ if name == "keyfile" && !self.text.split('&').any(|it| is_named(it, "certfile")) => {
                "needs certfile".to_owned()
            }
            _ => return None,
        };
        Some(format!("has the option {name}, which {reason}"))
    }

    fn unknown(&self, name: &str) -> String {
        if OPTIONS.iter().any(|option| option.name == name) {
            return format!("has the option {name}, which this protocol does not use");
        }
        // After an unescaped `?` in a password, the rest of it looks like a query.
        if self.text.contains('@') || name.len() > 64 {
            return "has an unknown option; percent-encode '?' in names and passwords".to_owned();
        }
        format!("has the unknown option '{}'", name.escape_debug())
    }
}

/// Removes what has no effect from `uri`, and returns each problem as a phrase that begins with
/// "has". The rest of the URI may still be invalid.
pub fn clean_uri(protocol: Protocol, uri: &mut String) -> Vec<String> {
    let Some((scheme, rest)) = uri.split_once("://") else { return Vec::new() };
    let (rest, text) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, mut path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (login, mut address) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    let protocol = if protocol == Amqp091 && address.is_empty() { Local } else { protocol };
    let mut problems = Vec::new();
    if protocol == Local && !is_this_machine(address) {
        problems.push("has a host, but the protocol local stays in this broker".to_owned());
        address = "";
    }
    if matches!(protocol, Mqtt | OpenWire) && path.len() > 1 {
        problems.push("has a path, which this protocol does not use".to_owned());
        path = "";
    }
    let query =
        Query { protocol, has_tls: matches!(scheme, "amqps" | "mqtts" | "ssl" | "https"), text };
    let mut kept = Vec::new();
    for pair in text.split('&').filter(|pair| !pair.is_empty()) {
        match query.problem(pair, &kept) {
            Some(problem) => problems.push(problem),
            None => kept.push(pair),
        }
    }
    if !problems.is_empty() {
        let mark = if kept.is_empty() { "" } else { "?" };
        *uri = format!("{scheme}://{login}{address}{path}{mark}{}", kept.join("&"));
    }
    problems
}

fn is_this_machine(address: &str) -> bool {
    ["", "localhost", "127.0.0.1", "[::1]"].iter().any(|host| {
        address.strip_prefix(host).is_some_and(|port| port.is_empty() || port.starts_with(':'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_of_rabbitmq_are_accepted() {
        let shovel = "amqps://u:p@h/v?heartbeat=0&channel_max=8&frame_max=8192&depth=3&\
                      connection_timeout=9000&auth_mechanism=external&auth_mechanism=plain&\
                      keyfile=k&certfile=c&password=p&verify=verify_peer&";
        for (protocol, uri) in [
            (Amqp091, shovel),
            (Amqp091, "amqp:///v?heartbeat=5"),
            (Amqp10, "amqps://h?sasl=plain&idle_time_out=9&versions=tlsv1.2%2Ctlsv1.3"),
            (Local, "amqp://localhost:5672/v"),
            (Management, "https://h/api?cacertfile=a&proxy=true"),
            (Mqtt, "mqtts://h:443/?alpn=x-amzn-mqtt-ca,mqtt"),
        ] {
            let mut cleaned = uri.to_owned();
            assert_eq!((clean_uri(protocol, &mut cleaned), &*cleaned), (Vec::new(), uri));
        }
    }

    #[test]
    fn the_others_are_reported_and_removed() {
        for (protocol, uri, expected, problem) in [
            (Amqp091, "amqp://h?hartbeat=1&heartbeat=2", "amqp://h?heartbeat=2", "'hartbeat'"),
            (Amqp091, "amqp://h?heartbeat=1&heartbeat=2", "amqp://h?heartbeat=1", "only once"),
            (Amqp091, "amqp://h?heartbeat=soon", "amqp://h", "must be a number"),
            (Amqp091, "amqp://h?proxy", "amqp://h", "needs a value"),
            (Amqp091, "amqp://h/v?cacertfile=a", "amqp://h/v", "with TLS"),
            (Amqp091, "amqps://h?keyfile=k", "amqps://h", "needs certfile"),
            (Amqp091, "amqps://h?alpn=amqp", "amqps://h", "does not use"),
            (Amqp091, "amqp://u:12?hush=h@h", "amqp://u:12", "percent-encode"),
            (Amqp091, "amqp://u@/v?proxy=true", "amqp://u@/v", "does not use"),
            (Local, "amqp://u:hush@other/v", "amqp://u:hush@/v", "has a host"),
            (Mqtt, "mqtt://h?alpn=mqtt", "mqtt://h", "with TLS"),
            (Mqtt, "mqtts://h?alpn=", "mqtts://h", "protocol names"),
            (Mqtt, "mqtt://h/a/b?heartbeat=9", "mqtt://h?heartbeat=9", "has a path"),
            (OpenWire, "tcp://h?jms.password=hush", "tcp://h", "'jms.password'"),
            (Protocol::Aws, "https://h/1/q?heartbeat=1", "https://h/1/q", "does not use"),
        ] {
            let mut cleaned = uri.to_owned();
            let problems = clean_uri(protocol, &mut cleaned).join("; ");
            assert!(problems.contains(problem) && !problems.contains("hush"), "{uri}: {problems}");
            assert_eq!(cleaned, expected);
            assert!(clean_uri(protocol, &mut cleaned).is_empty());
        }
    }
}
