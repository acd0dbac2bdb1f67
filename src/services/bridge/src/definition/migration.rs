//! The keys that make a bridge part of a migration.

use super::keys::Keys;
use super::openwire::MessageIds;
use super::uri::{HTTP, Uri};

pub(crate) const NAME: &str = "migration";
pub(crate) const IS_ROLLBACK: &str = "migration-rollback";
pub(crate) const ROLLBACK_IDS: &str = "migration-rollback-ids";
pub(crate) const MANAGEMENT: &str = "migration-management-uri";
pub(crate) const RECONCILE: &str = "migration-reconcile-retained";
pub(crate) const CHECKS_REPLIES: &str = "migration-check-replies";
pub(crate) const PROTOCOL: &str = "migration-protocol";
pub(crate) const DELIVERY_LIMIT: &str = "migration-delivery-limit";
pub(crate) const STREAM_PORT: &str = "migration-stream-port";
pub(crate) const STREAM_CONSUMERS: &str = "migration-stream-consumers";
pub(crate) const FILTER_PROPERTY: &str = "migration-stream-filter-property";

/// The protocol in which the messages of a RabbitMQ queue were published.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Published {
    /// It is determined for each message.
    Auto,
    Amqp091,
    Amqp10,
}

/// How a move reads from RabbitMQ.
pub(crate) struct Reading {
    pub(crate) published: Published,
    /// That of the old queue, if its management API has reported one.
    pub(crate) delivery_limit: Option<u64>,
    pub(crate) stream_port: Option<u16>,
    /// The names whose stored offsets are copied.
    pub(crate) consumers: Vec<String>,
    /// The application property that has a stream entry's filter value.
    pub(crate) filter_property: Option<String>,
}

impl Reading {
    fn read(keys: &Keys<'_>) -> Result<Option<Reading>, String> {
        use Published::{Amqp10, Amqp091, Auto};
        let words = [("auto", Auto), ("amqp091", Amqp091), ("amqp10", Amqp10)];
        let Some(published) = keys.word(PROTOCOL, &words)? else { return Ok(None) };
        if keys.text("src-protocol")? != Some("amqp091") {
            return Err(keys.error(PROTOCOL, "is only for moves from RabbitMQ"));
        }
        let stream_port = keys.number(STREAM_PORT, 1..=u16::MAX.into())?.map(|port| port as u16);
        for key in [STREAM_CONSUMERS, FILTER_PROPERTY] {
            if stream_port.is_none() && keys.get(key).is_some() {
                return Err(
                    keys.error(key, "needs the port of the stream protocol (--stream-port)")
                );
            }
        }
        Ok(Some(Reading {
            published,
            delivery_limit: keys.number(DELIVERY_LIMIT, 0..=u64::MAX)?,
            stream_port,
            consumers: keys.texts(STREAM_CONSUMERS)?,
            filter_property: keys.text(FILTER_PROPERTY)?.map(str::to_owned),
        }))
    }
}

/// The bridge leaves messages as they are, and keeps a tally of them.
pub(crate) struct Migration {
    /// What is moved, as the operator names it.
    pub(crate) name: String,
    pub(crate) is_rollback: bool,
    /// Otherwise a move from an MQTT broker copies retained messages only when it subscribes.
    pub(crate) reconciles_retained: bool,
    /// The operator has disabled that, because a second connection would end the move's session.
    pub(crate) has_one_client_id: bool,
    /// Otherwise it also forwards the requests whose replies cannot reach their callers.
    pub(crate) checks_replies: bool,
    /// The operator's choice for messages that go back to ActiveMQ.
    pub(crate) rollback_ids: Option<MessageIds>,
    /// The old broker's management API.
    pub(crate) management: Option<Uri>,
    /// Without it, the move reads over AMQP 0-9-1.
    pub(crate) reading: Option<Reading>,
}

impl Migration {
    pub(super) fn read(keys: &Keys<'_>) -> Result<Option<Migration>, String> {
        let Some(name) = keys.text(NAME)? else { return Ok(None) };
        let reconciles_retained = keys.flag(RECONCILE)?;
        if reconciles_retained && keys.text("src-protocol")? != Some("mqtt") {
            return Err(keys.error(RECONCILE, "is only for moves from an MQTT broker"));
        }
        let names_replies = keys.get(CHECKS_REPLIES).is_some();
        let is_rollback = keys.flag(IS_ROLLBACK)?;
        let old_protocol = if is_rollback { "dest-protocol" } else { "src-protocol" };
        if names_replies && !matches!(keys.text(old_protocol)?, Some("amqp091" | "openwire")) {
            return Err(keys.error(CHECKS_REPLIES, "is only for moves from RabbitMQ or ActiveMQ"));
        }
        Ok(Some(Migration {
            name: name.to_owned(),
            is_rollback,
            reconciles_retained,
            has_one_client_id: !reconciles_retained && keys.get(RECONCILE).is_some(),
            checks_replies: !names_replies || keys.flag(CHECKS_REPLIES)?,
            rollback_ids: match keys.text("src-protocol")? {
                Some("openwire") => MessageIds::read(keys, ROLLBACK_IDS)?,
                _ => None,
            },
            management: keys.parsed(MANAGEMENT, |text| Uri::parse_remote(text, HTTP))?,
            reading: Reading::read(keys)?,
        }))
    }
}
