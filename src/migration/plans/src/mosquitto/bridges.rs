//! Bridges. Each direction of a `topic` line becomes a shovel parameter, which an import pauses.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::VHOST;
use super::acl::is_filter;
use super::patterns::routing_key;
use crate::conf::{self, Entry, last};
use crate::{Outcome, Plan};

/// The keys that go into the URI.
const URI_KEYS: &str = "address addresses remote_username username remote_password password \
                        bridge_cafile bridge_certfile bridge_keyfile keepalive_interval \
                        bridge_alpn bridge_protocol_version bridge_tls_use_os_certs";

/// The other broker.
struct Remote {
    uris: Vec<String>,
    version: &'static str,
    /// `try_private`: the other broker keeps retain flags, and sends no message back.
    is_private: bool,
}

pub(super) fn plan(entries: &[Entry], is_live: bool, plan: &mut Plan) {
    for section in entries.chunk_by(|_, next| next.key != "connection") {
        let [head, options @ ..] = section else { continue };
        let Some(name) = head.text().filter(|_| head.key == "connection") else { continue };
        let name = name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-");
        let remote = match remote(&name, options, plan) {
            Ok(remote) => remote,
            Err(why) => {
                head.say(Outcome::Manual, format!("the bridge is not imported: {why}"));
                continue;
            }
        };
        let detail = "becomes paused bridges, one for each topic and direction; when Mosquitto no \
                      longer runs it, start them with `isthmus bridges resume NAME`";
        match is_live {
            true => head.say(Outcome::Changed, conf::LIVE_BRIDGES),
            false => head.say(Outcome::Manual, detail),
        }
        for (topic, number) in options.iter().filter(|entry| entry.key == "topic").zip(1..) {
            let id = if is_live { stable_id(topic) } else { number.to_string() };
            plan_topic(topic, &format!("{name}-{id}"), &remote, plan);
        }
    }
}

/// Queues and remote sessions follow a bridge's name, so it must not change when other lines do.
/// It depends on the pattern and the prefixes, by FNV-1a, which is the same in every release.
fn stable_id(topic: &Entry) -> String {
    let words: Vec<&str> = topic.text().unwrap_or_default().split_whitespace().collect();
    let word =
        |at: usize| words.get(at).copied().filter(|word| *word != "\"\"").unwrap_or_default();
    let text = [0, 3, 4].map(word).join(" ");
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    format!("{:012x}", text.bytes().fold(0xcbf2_9ce4_8422_2325, step) >> 16)
}

fn remote(name: &str, options: &[Entry], plan: &mut Plan) -> Result<Remote, &'static str> {
    let used = || options.iter().filter(|entry| URI_KEYS.split(' ').any(|key| key == entry.key));
    if used().any(|entry| entry.text().is_none()) {
        return Err("its address or credentials are unresolved");
    }
    let text = |key| last(options, key).and_then(Entry::text);
    if last(options, "bridge_psk").is_some() {
        return Err("TLS-PSK is not supported");
    }
    let has_tls = ["bridge_cafile", "bridge_capath"].iter().any(|key| last(options, key).is_some())
        || text("bridge_tls_use_os_certs") == Some("true");
    let scheme = if has_tls { "mqtts" } else { "mqtt" };
    let addresses = text("address").or(text("addresses")).unwrap_or_default().split_whitespace();
    let address = |text: &str| {
        let (host, port) = text.rsplit_once(':').unwrap_or((text, "1883"));
        conf::address(host, port)
    };
    let addresses: Option<Vec<String>> = addresses.map(address).collect();
    let addresses =
        addresses.filter(|all| !all.is_empty()).ok_or("its address is missing or invalid")?;
    let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let user = text("remote_username").or(text("username")).map(encode);
    let login = match (user, text("remote_password").or(text("password"))) {
        (Some(user), Some(password)) => {
            // Not in the definitions, which the API shows.
            let hosts: Vec<String> =
                addresses.iter().map(|address| format!("{scheme}://{address}")).collect();
            plan.set(&format!("secrets.{name}.value"), password);
            plan.set(&format!("secrets.{name}.hosts"), hosts);
            plan.set(&format!("secrets.{name}.vhosts"), vec![VHOST]);
            format!("{user}:${{secret.{name}}}@")
        }
        (Some(user), None) => format!("{user}@"),
        (None, _) => String::new(),
    };
    let query = [
        ("bridge_cafile", "cacertfile"),
        ("bridge_certfile", "certfile"),
        ("bridge_keyfile", "keyfile"),
        ("bridge_alpn", "alpn"),
        ("keepalive_interval", "heartbeat"),
    ];
    let query =
        query.iter().filter_map(|(key, option)| Some(format!("{option}={}", encode(text(key)?))));
    let query =
        query.reduce(|a, b| a + "&" + &b).map(|query| format!("?{query}")).unwrap_or_default();
    for entry in used() {
        match &*entry.key {
            "remote_password" | "password" => {
                entry.say(Outcome::Same, format!("becomes secrets.{name}"))
            }
            "bridge_protocol_version" if entry.text() == Some("mqttv31") => {
                entry.say(Outcome::Changed, "the bridge uses MQTT 3.1.1");
            }
            key if key.starts_with("bridge_") => {
                entry.say(Outcome::Unverified, "becomes part of the bridges");
            }
            _ => entry.say(Outcome::Same, "becomes part of the bridges"),
        }
    }
    let uri = |address: &String| {
        let mut uri = format!("{scheme}://{login}{address}{query}");
        // Without a CA, Mosquitto ignores the other TLS settings.
        isthmus_links::clean_uri(isthmus_links::Protocol::Mqtt, &mut uri);
        uri
    };
    Ok(Remote {
        uris: addresses.iter().map(uri).collect(),
        version: if text("bridge_protocol_version") == Some("mqttv50") { "5.0" } else { "3.1.1" },
        is_private: text("try_private") != Some("false"),
    })
}

/// `topic PATTERN [[[out | in | both] QOS] LOCAL_PREFIX REMOTE_PREFIX]`
fn plan_topic(entry: &Entry, name: &str, remote: &Remote, plan: &mut Plan) {
    let Some(text) = entry.text() else { return };
    let words: Vec<&str> =
        text.split_whitespace().map(|word| if word == "\"\"" { "" } else { word }).collect();
    let word = |at: usize, default| words.get(at).copied().unwrap_or(default);
    let (pattern, direction, qos) = (word(0, ""), word(1, "out").to_lowercase(), word(2, "0"));
    let (local_prefix, remote_prefix) = (word(3, ""), word(4, ""));
    let (local, far) = (format!("{local_prefix}{pattern}"), format!("{remote_prefix}{pattern}"));
    if !is_filter(&local) || !is_filter(&far) || !["in", "out", "both"].contains(&&*direction) {
        return entry.say(Outcome::Manual, "is not imported: its filter or direction is invalid");
    }
    if matches!(local.split('/').next(), Some("$SYS" | "$share" | "$replay" | "$presence")) {
        return entry.say(Outcome::Unsupported, "the broker's reserved $ topics cannot be bridged");
    }
    // MQTT 5.0 has the standard form of what `try_private` adds to 3.1.1.
    let version = if remote.is_private && direction != "out" { "5.0" } else { remote.version };
    let mut names = Vec::new();
    let mut define = |suffix: &str, mut value: Value, prefix: String| {
        if !prefix.is_empty() {
            value["src-strip-prefix"] = prefix.into();
        }
        let name = format!("{name}-{suffix}");
        plan.define(
            "parameters",
            json!({ "component": "shovel", "vhost": VHOST, "name": name, "value": value }),
        );
        names.push(name);
    };
    if direction != "out" {
        let value = json!({
            "src-protocol": "mqtt", "src-uri": remote.uris, "src-version": version, "src-topics": [far],
            "dest-exchange": "amq.topic", "dest-exchange-key": routing_key(local_prefix) + "${routing_key}",
        });
        define("in", value, remote_prefix.to_owned());
    }
    if direction != "in" {
        let value = json!({
            "src-exchange": "amq.topic", "src-exchange-key": routing_key(&local),
            "dest-protocol": "mqtt", "dest-uri": remote.uris, "dest-version": version,
            "dest-topic": format!("{remote_prefix}${{topic}}"),
        });
        define("out", value, routing_key(local_prefix));
    }
    let mut detail = format!("becomes {}", names.join(" and "));
    if qos != "1" {
        detail += ", at QoS 1";
    }
    detail += ". Retained messages are not copied again at each connect";
    if version != remote.version {
        detail += ". To keep retain flags it uses MQTT 5.0, which the other broker must support";
    }
    let echoes = direction == "both" && version != "5.0";
    if echoes {
        detail += ". With MQTT 3.1.1 each local message comes back once; set their versions to 5.0";
    }
    entry.say(if echoes { Outcome::Manual } else { Outcome::Changed }, detail);
}
