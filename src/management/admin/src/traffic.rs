//! Traffic by protocol. The core counts by the names that sessions give, which include versions.

use isthmus_api::aws::{SnsTotals, StreamTotals};
use isthmus_broker::ProtocolCounters;

/// The protocols as the API and the metrics name them.
pub(crate) const PROTOCOLS: [&str; 13] = [
    "amqp091",
    "amqp10",
    "mqtt",
    "stomp",
    "openwire",
    "stream",
    "sqs",
    "sns",
    "kinesis",
    "firehose",
    "bridge",
    "federation",
    "http",
];

/// The protocol of the management API's sessions.
pub(crate) const HTTP: &str = "HTTP";

/// Which of [`PROTOCOLS`] a session speaks; `None` for the broker's own services. The sessions of
/// all AWS clients count as those of SQS.
pub(crate) fn family(protocol: &str) -> Option<&'static str> {
    const BY_PREFIX: [(&str, &str); 13] = [
        ("AMQP 1", "amqp10"),
        ("AMQP", "amqp091"),
        ("MQTT", "mqtt"),
        ("STOMP", "stomp"),
        ("OpenWire", "openwire"),
        ("stream", "stream"),
        ("SQS", "sqs"),
        ("SNS", "sqs"),
        ("Kinesis", "sqs"),
        ("Firehose API", "sqs"),
        ("bridge", "bridge"),
        ("federation", "federation"),
        (HTTP, "http"),
    ];
    BY_PREFIX.iter().find(|(prefix, _)| protocol.starts_with(prefix)).map(|(_, family)| *family)
}

/// The traffic of one protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProtocolTraffic {
    /// Its name.
    pub protocol: &'static str,
    /// Connections that have logged in; `None` if the protocol has none of its own.
    pub connections: Option<u64>,
    /// Messages received from clients.
    pub received: u64,
    /// Messages delivered to clients.
    pub delivered: u64,
}

impl ProtocolTraffic {
    /// The traffic of every protocol, in a fixed order. `notified` are the notifications that SNS
    /// topics have routed straight to queues.
    pub fn all(
        counters: &[ProtocolCounters],
        notified: u64,
        sns: SnsTotals,
        streams: StreamTotals,
    ) -> Vec<Self> {
        let traffic = |protocol: &'static str| {
            let own = || counters.iter().filter(move |one| family(one.protocol) == Some(protocol));
            let sum = |count: fn(&ProtocolCounters) -> u64| own().map(count).sum::<u64>();
            let (received, delivered) = match protocol {
                "sns" => (sns.published, sns.delivered + notified),
                "kinesis" => streams.kinesis,
                "firehose" => streams.firehose,
                // What these sessions publish to an exchange comes from SNS or Kinesis.
                "sqs" => (sum(|one| one.enqueued), sum(|one| one.delivered)),
                _ => (sum(|one| one.published + one.enqueued), sum(|one| one.delivered)),
            };
            let connections = (!matches!(protocol, "sns" | "kinesis" | "firehose" | "http"))
                .then(|| sum(|one| one.sessions));
            ProtocolTraffic { protocol, connections, received, delivered }
        };
        PROTOCOLS.map(traffic).into()
    }
}
