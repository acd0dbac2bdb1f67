//! Rehearses MQTT topic filters.

use isthmus_api::rehearsals::RehearsedRetained;
use isthmus_model::jms::TOPIC_EXCHANGE;
use isthmus_mqtt::codec::Publish;
use isthmus_mqtt::codec::topic::Filter;
use isthmus_mqtt::convert::stored::{self, Head};
use isthmus_mqtt::convert::topic::{is_topic_name, swapped_text};

use super::Run;
use super::report::Compared;
use crate::definition::MqttServer;
use crate::end::Failure;
use crate::mqtt::retained::{self, Comparison};
use crate::mqtt::tap::Tap;

/// The highest value of `mqtt.packet_bytes_max`.
const PACKET_BYTES_MAX: u64 = 16 << 20;

const NOT_COMPARED: [&str; 3] = [
    "topics that the old broker's ACL hides from this user",
    "topics that are retained only here, and the size limit of the retained set",
    "QoS, sessions, wills, and a reduced mqtt.packet_bytes_max",
];

fn matches(filter: &str, topic: &str) -> bool {
    Filter::parse(filter).is_ok_and(|filter| filter.matches(topic))
}

fn compare(run: &Run, publish: &Publish<'_>) -> Compared {
    let batch = stored::store(&stored::Message::published(publish, publish.topic), TOPIC_EXCHANGE);
    let record = &batch.records[0];
    let (key, head) = (batch.routing_key(record), Head::read(batch.head(record)));
    let bytes = publish.topic.len() + batch.head(record).len() + publish.payload.len();
    let bytes_max = run.cx.shared.message_bytes_max.min(PACKET_BYTES_MAX);
    let problem = if bytes as u64 > bytes_max {
        format!("exceeds the limit of {bytes_max} bytes")
    } else if !is_topic_name(key)
        || swapped_text(key) != publish.topic
        || batch.body(record) != publish.payload
        || head.is_none_or(|head| head.properties.as_bytes() != publish.properties.as_bytes())
    {
        "would change".to_owned()
    } else if run.here.route(&run.cx, &batch, TOPIC_EXCHANGE, key).is_diverted {
        "would be diverted by a forward-to policy".to_owned()
    } else {
        return Compared::Same;
    };
    Compared::Different(format!("a message to '{:.200}' {problem}", publish.topic))
}

pub(super) async fn observe(
    run: &Run,
    server: &MqttServer,
    filters: &[String],
) -> Result<(), Failure> {
    for filter in filters {
        run.report.lock().queue(filter);
    }
    let tap = Tap::open(&run.cx, server, filters).await?;
    let end = run.report.lock().begin("MQTT 5", &NOT_COMPARED);
    let visit = |publish: &Publish<'_>| {
        for filter in filters.iter().filter(|filter| matches(filter, publish.topic)) {
            let compared = compare(run, publish);
            run.report.lock().queue(filter).count(compared);
        }
    };
    tap.read(end, visit).await?;
    let Comparison { there, outdated, kept, is_truncated, .. } =
        retained::compare(&run.cx, server, filters).await?;
    let mut report = run.report.lock();
    report.summary.retained =
        Some(RehearsedRetained { total: there, to_copy: outdated.len(), conflicting: kept.len() });
    for filter in filters {
        if is_truncated {
            report.queue(filter).differs(retained::TRUNCATED.to_owned());
        }
        if let Some(topic) = kept.iter().find(|topic| matches(filter, topic)) {
            let text =
                format!("'{topic:.200}' has another retained value here, which a move keeps");
            report.queue(filter).differs(text);
        }
    }
    Ok(())
}
