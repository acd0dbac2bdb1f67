//! Declarations in the log.

use isthmus_model::{
    BindingDef, Creator, Destination, ExchangeDef, ExchangeKind, Lifetime, Overflow, QueueDef,
    QueueOptions, SharedOptions, TopologyObject,
};

use super::value::{put_table, table};
use super::wire::{DecodeError, Reader, put_bytes, put_opt_str, put_opt_uint};

/// Set in the type byte of an exchange that was declared non-durable. Format 5.
const NON_DURABLE: u8 = 0x80;

/// The bits of the byte that follows a queue's name. The second is format 7.
const AUTO_DELETE: u8 = 1;
const NON_DURABLE_QUEUE: u8 = 2;

pub(super) fn put_exchange(out: &mut Vec<u8>, def: &ExchangeDef) {
    put_bytes(out, def.name.as_bytes());
    let kind: u8 = match def.kind {
        ExchangeKind::Direct => 0,
        ExchangeKind::Fanout => 1,
        ExchangeKind::Topic => 2,
        ExchangeKind::Headers => 3,
        ExchangeKind::ConsistentHash => 4,
        ExchangeKind::Deduplication => 5,
        ExchangeKind::JmsTopic => 6,
        ExchangeKind::ModulusHash => 7,
        ExchangeKind::Random => 8,
        ExchangeKind::LocalRandom => 9,
    };
    out.push(if def.durable { kind } else { kind | NON_DURABLE });
    out.extend([u8::from(def.auto_delete), u8::from(def.internal), u8::from(def.delayed)]);
    put_table(out, &def.arguments);
}

pub(super) fn exchange(r: &mut Reader<'_>) -> Result<ExchangeDef, DecodeError> {
    let name = r.arc_str()?;
    let kind = r.u8()?;
    Ok(ExchangeDef {
        name,
        kind: match kind & !NON_DURABLE {
            0 => ExchangeKind::Direct,
            1 => ExchangeKind::Fanout,
            2 => ExchangeKind::Topic,
            3 => ExchangeKind::Headers,
            4 => ExchangeKind::ConsistentHash,
            5 => ExchangeKind::Deduplication,
            6 => ExchangeKind::JmsTopic,
            7 => ExchangeKind::ModulusHash,
            8 => ExchangeKind::Random,
            9 => ExchangeKind::LocalRandom,
            _ => return Err(r.error("an unknown kind of exchange")),
        },
        durable: kind & NON_DURABLE == 0,
        auto_delete: r.bool()?,
        internal: r.bool()?,
        delayed: r.bool()?,
        arguments: table(r)?,
    })
}

pub(super) fn put_queue(out: &mut Vec<u8>, def: &QueueDef) {
    put_bytes(out, def.name.as_bytes());
    let lifetime = if def.lifetime == Lifetime::Durable { 0 } else { NON_DURABLE_QUEUE };
    out.push(if def.auto_delete { lifetime | AUTO_DELETE } else { lifetime });
    let o = &def.options;
    put_opt_uint(out, o.message_ttl_ms);
    put_opt_uint(out, o.expires_ms);
    put_opt_uint(out, o.length_max);
    put_opt_uint(out, o.bytes_max);
    out.push(match o.overflow {
        Overflow::DropHead => 0,
        Overflow::RejectPublish => 1,
        Overflow::RejectPublishDlx => 2,
    });
    put_opt_str(out, o.dead_letter_exchange.as_deref());
    put_opt_str(out, o.dead_letter_routing_key.as_deref());
    put_opt_uint(out, o.priority_max.map(u64::from));
    out.push(u8::from(o.single_active_consumer));
    put_opt_uint(out, o.delivery_limit);
    put_table(out, &def.arguments);
}

pub(super) fn queue(r: &mut Reader<'_>) -> Result<QueueDef, DecodeError> {
    let (name, bits) = (r.arc_str()?, r.u8()?);
    Ok(QueueDef {
        name,
        // The log holds no exclusive queues.
        lifetime: match bits & !AUTO_DELETE {
            0 => Lifetime::Durable,
            NON_DURABLE_QUEUE => Lifetime::Volatile,
            _ => return Err(r.error("an unknown lifetime of a queue")),
        },
        auto_delete: bits & AUTO_DELETE != 0,
        options: SharedOptions::from(QueueOptions {
            message_ttl_ms: r.opt_uint()?,
            expires_ms: r.opt_uint()?,
            length_max: r.opt_uint()?,
            bytes_max: r.opt_uint()?,
            overflow: match r.u8()? {
                0 => Overflow::DropHead,
                1 => Overflow::RejectPublish,
                2 => Overflow::RejectPublishDlx,
                _ => return Err(r.error("an unknown overflow behaviour")),
            },
            dead_letter_exchange: r.opt_str()?,
            dead_letter_routing_key: r.opt_str()?,
            priority_max: priority(r)?,
            single_active_consumer: r.bool()?,
            delivery_limit: r.opt_uint()?,
        }),
        arguments: table(r)?,
    })
}

fn priority(r: &mut Reader<'_>) -> Result<Option<u8>, DecodeError> {
    let number = r.opt_uint()?;
    number.map(|n| u8::try_from(n).map_err(|_| r.error("a priority above 255"))).transpose()
}

pub(super) fn put_binding(out: &mut Vec<u8>, def: &BindingDef) {
    put_bytes(out, def.source.as_bytes());
    let (kind, name) = match &def.destination {
        Destination::Queue(name) => (0, name),
        Destination::Exchange(name) => (1, name),
    };
    out.push(kind);
    put_bytes(out, name.as_bytes());
    put_bytes(out, def.routing_key.as_bytes());
    put_table(out, &def.arguments);
}

pub(super) fn binding(r: &mut Reader<'_>) -> Result<BindingDef, DecodeError> {
    Ok(BindingDef {
        source: r.arc_str()?,
        destination: match r.u8()? {
            0 => Destination::Queue(r.arc_str()?),
            1 => Destination::Exchange(r.arc_str()?),
            _ => return Err(r.error("an unknown kind of destination")),
        },
        routing_key: r.arc_str()?,
        arguments: table(r)?,
    })
}

pub(crate) fn put_object(out: &mut Vec<u8>, object: &TopologyObject) {
    match object {
        TopologyObject::Queue(name) => {
            out.push(0);
            put_bytes(out, name.as_bytes());
        }
        TopologyObject::Exchange(name) => {
            out.push(1);
            put_bytes(out, name.as_bytes());
        }
        TopologyObject::Binding(def) => {
            out.push(2);
            put_binding(out, def);
        }
    }
}

pub(super) fn object(r: &mut Reader<'_>) -> Result<TopologyObject, DecodeError> {
    Ok(match r.u8()? {
        0 => TopologyObject::Queue(r.arc_str()?),
        1 => TopologyObject::Exchange(r.arc_str()?),
        2 => TopologyObject::Binding(binding(r)?),
        _ => return Err(r.error("an unknown kind of object")),
    })
}

pub(super) fn put_creator(out: &mut Vec<u8>, creator: Creator) {
    out.push(match creator {
        Creator::Client => 0,
        Creator::Operator => 1,
        Creator::Unknown => 2,
    });
}

pub(super) fn creator(r: &mut Reader<'_>) -> Result<Creator, DecodeError> {
    Ok(match r.u8()? {
        0 => Creator::Client,
        1 => Creator::Operator,
        2 => Creator::Unknown,
        _ => return Err(r.error("an unknown creator")),
    })
}
