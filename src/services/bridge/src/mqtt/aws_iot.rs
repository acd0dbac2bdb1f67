//! The quotas of AWS IoT Core. It discards publishes above its rate, and closes the connection for
//! a packet beyond its other limits.

use std::collections::VecDeque;
use std::time::Duration;

use isthmus_mqtt::codec::{Property, Publish};
use isthmus_outbound::aws::is_iot_host;
use isthmus_rate::{Rate, TokenBucket};
use tokio::time::Instant;

use crate::definition::{MqttServer, Uri};

/// With the default burst, no second has more than the quota of 100.
pub(crate) const PUBLISHES_PER_S: f64 = 90.0;

pub(super) const IN_FLIGHT_MAX: u16 = 100;
pub(super) const PACKET_BYTES_MAX: u32 = 146 << 10;
pub(super) const FILTERS_PER_REQUEST_MAX: usize = 8;
pub(super) const CLIENT_ID_BYTES_MAX: usize = 128;

/// Between two connections with one client ID.
pub(super) const CONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Between two retained messages to one topic.
const RETAIN_INTERVAL: Duration = Duration::from_secs(1);

/// With a burst of one packet, no second has more than the quota of 512 KiB.
const BYTES_PER_S: f64 = ((512 << 10) - PACKET_BYTES_MAX) as f64;

const KEEP_ALIVE_MIN_S: u16 = 30;
const KEEP_ALIVE_MAX_S: u16 = 1_200;
const FILTERS_MAX: usize = 50;
const TOPIC_BYTES_MAX: usize = 256;
const TOPIC_LEVELS_MAX: usize = 8;
const PAYLOAD_BYTES_MAX: usize = 128 << 10;
const USER_PROPERTIES_BYTES_MAX: usize = 8 << 10;
const CORRELATION_BYTES_MAX: usize = 8 << 10;
const CONTENT_TYPE_BYTES_MAX: usize = 256;

/// Behind a tunnel or a VPC endpoint, only the TLS server name is that of AWS.
fn is_at(uri: &Uri) -> bool {
    let server_name = uri.option("server_name_indication").map(str::to_ascii_lowercase);
    is_iot_host(&uri.host) || server_name.is_some_and(|name| is_iot_host(&name))
}

/// The ALPN protocol that port 443 needs: one for certificates, and one for custom authorizers.
pub(crate) fn alpn(uri: &Uri) -> Option<&'static str> {
    let name = if uri.option("certfile").is_some() { "x-amzn-mqtt-ca" } else { "mqtt" };
    (uri.port == 443 && is_at(uri)).then_some(name)
}

/// The keep-alive to ask the server at `uri` for.
pub(super) fn keep_alive_s(uri: &Uri) -> u16 {
    match (is_at(uri), uri.option("heartbeat")) {
        (false, _) => uri.heartbeat_s(),
        (true, None) => KEEP_ALIVE_MIN_S,
        (true, Some(_)) => uri.heartbeat_s().min(KEEP_ALIVE_MAX_S),
    }
}

impl MqttServer {
    pub(crate) fn is_aws_iot(&self) -> bool {
        self.uris.iter().any(is_at)
    }

    /// Refuses a client ID that AWS IoT Core would.
    pub(crate) fn check_client_id(&self) -> Result<(), String> {
        let client_id = self.client_id.as_deref().filter(|_| self.is_aws_iot());
        check_size("the client ID", client_id.map_or(0, str::len), CLIENT_ID_BYTES_MAX)
    }

    /// The same for topic filters.
    pub(crate) fn check_filters(&self, filters: &[String]) -> Result<(), String> {
        if !self.is_aws_iot() {
            return Ok(());
        }
        if filters.len() > FILTERS_MAX {
            return Err(format!(
                "AWS IoT Core accepts {FILTERS_MAX} topic filters per connection; use several bridges"
            ));
        }
        filters.iter().try_for_each(|filter| {
            check_topic(without_prefix(filter, "$share/"))
                .map_err(|problem| format!("'{filter}': {problem}"))
        })
    }
}

/// What follows `prefix` and the name behind it. The limits of topics apply only to that.
fn without_prefix<'t>(topic: &'t str, prefix: &str) -> &'t str {
    let rest = topic.strip_prefix(prefix).and_then(|rest| rest.split_once('/'));
    rest.map_or(topic, |(_, rest)| rest)
}

fn check_size(what: &str, bytes: usize, max: usize) -> Result<(), String> {
    if bytes > max {
        return Err(format!("{what} has {bytes} bytes, and AWS IoT Core accepts {max}"));
    }
    Ok(())
}

fn check_topic(topic: &str) -> Result<(), String> {
    let levels = topic.split('/').count();
    if levels > TOPIC_LEVELS_MAX {
        return Err(format!(
            "the topic has {levels} levels, and AWS IoT Core accepts {TOPIC_LEVELS_MAX}"
        ));
    }
    if topic.starts_with('$') && !topic.starts_with("$aws/") {
        return Err("AWS IoT Core reserves the topics that begin with $".to_owned());
    }
    check_size("the topic", topic.len(), TOPIC_BYTES_MAX)
}

/// Says why AWS IoT Core would never accept `publish`.
pub(super) fn check(publish: &Publish<'_>) -> Result<(), String> {
    check_topic(without_prefix(publish.topic, "$aws/rules/"))?;
    if publish.retain && publish.topic.starts_with('$') {
        return Err("AWS IoT Core retains no message on a reserved topic".to_owned());
    }
    let mut header_bytes = 0;
    for property in publish.properties {
        match property {
            Property::UserProperty(name, text) => header_bytes += name.len() + text.len(),
            Property::CorrelationData(data) => {
                check_size("the correlation ID", data.len(), CORRELATION_BYTES_MAX)?;
            }
            Property::ContentType(text) => {
                check_size("the content type", text.len(), CONTENT_TYPE_BYTES_MAX)?;
            }
            _ => {}
        }
    }
    check_size("the list of user properties", header_bytes, USER_PROPERTIES_BYTES_MAX)?;
    check_size("the payload", publish.payload.len(), PAYLOAD_BYTES_MAX)
}

/// Keeps a publisher within the quotas for bytes and for retained messages.
pub(super) struct Quotas {
    since: Instant,
    bytes: TokenBucket,
    /// The routing keys of recent retained messages, and when each is free again.
    retained: VecDeque<(Instant, String)>,
}

impl Quotas {
    pub(super) fn new(now: Instant) -> Quotas {
        let rate = Rate::new(BYTES_PER_S, Some(PACKET_BYTES_MAX)).expect("the constants are valid");
        Quotas { since: now, bytes: TokenBucket::new(rate), retained: VecDeque::new() }
    }

    /// When a packet of so many `bytes` may be sent. `retained_key` is that of a retained message.
    pub(super) fn free_at(&self, bytes: u32, retained_key: Option<&str>, now: Instant) -> Instant {
        let missing = bytes.saturating_sub(self.bytes.available(now - self.since));
        let at = now + Duration::from_secs_f64(f64::from(missing) / BYTES_PER_S);
        let earlier = retained_key.and_then(|key| self.retained.iter().rfind(|it| it.1 == key));
        earlier.map_or(at, |(free_at, _)| at.max(*free_at))
    }

    pub(super) fn spend(&mut self, bytes: u32, retained_key: Option<&str>, now: Instant) {
        self.bytes.take(bytes, now - self.since);
        while self.retained.pop_front_if(|(free_at, _)| *free_at <= now).is_some() {}
        self.retained.extend(retained_key.map(|key| (now + RETAIN_INTERVAL, key.to_owned())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::MQTT;

    fn uri(text: &str) -> Uri {
        Uri::parse(&format!("mqtts://{text}"), MQTT).expect("a valid URI")
    }

    #[test]
    fn its_hosts_are_recognised_in_every_partition() {
        for host in [
            "a1-ats.iot.eu-west-1.amazonaws.com",
            "a1.ats.iot.cn-north-1.amazonaws.com.cn",
            "data.iot-fips.us-gov-west-1.amazonaws.com",
            "a1-ats.iot.us-iso-east-1.c2s.ic.gov",
            "localhost?server_name_indication=A1.iot.eu-west-1.api.aws",
        ] {
            assert_eq!(keep_alive_s(&uri(host)), 30, "{host}");
        }
        for host in ["a.iot.eu.example", "b-1.mq.eu-west-1.amazonaws.com", "iot.notamazonaws.com"] {
            assert!(!is_at(&uri(host)), "{host}");
        }
    }

    #[test]
    fn only_port_443_gets_alpn() {
        let alpn = |rest| alpn(&uri(&format!("a1-ats.iot.eu-west-1.amazonaws.com{rest}")));
        let expected = [None, Some("mqtt"), Some("x-amzn-mqtt-ca")];
        assert_eq!(["?certfile=c", ":443", ":443?certfile=c"].map(alpn), expected);
    }

    #[test]
    fn bytes_and_retained_messages_wait_for_their_quotas() {
        let now = Instant::now();
        let mut quotas = Quotas::new(now);
        quotas.spend(100, Some("a"), now);
        assert_eq!(quotas.free_at(100, Some("a"), now), now + RETAIN_INTERVAL);
        assert_eq!([Some("b"), None].map(|key| quotas.free_at(100, key, now)), [now; 2]);
        let (mut at, mut bytes) = (now, 100);
        while at < now + Duration::from_secs(1) {
            quotas.spend(10_000, None, at);
            (at, bytes) = (quotas.free_at(10_000, None, at), bytes + 10_000);
        }
        assert!((500 << 10..=512 << 10).contains(&bytes), "{bytes}");
    }
}
