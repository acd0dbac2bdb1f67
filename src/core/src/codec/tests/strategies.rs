//! Arbitrary log entries, with facts of every kind.

use std::sync::Arc;

use isthmus_model::timeline::{Timeline, Timelines};
use isthmus_model::{
    Annotations, Batch, BindingDef, BranchKey, BranchState, Calendar, ClockCorrection, Death,
    DeathReason, Destination, EncodingId, ExchangeDef, ExchangeKind, IdSalt, LeaseEpoch, Lifetime,
    NO_TTL, Note, Outcome, Overflow, QueueDef, QueueOptions, Record, RecordFlags, SettingKey,
    SettingKind, Span, Table, TtlMs, Value, Will, Xid,
};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::*;
use crate::Placement;
use crate::answers::Answer;
use crate::branches::{Branch, Consumed};
use crate::clients::{ClientChange, ClientKey};
use crate::dedup::{DedupKey, DedupScope};
use crate::fan_out::{FanOut, FanOutId};
use crate::leases::Lease;
use crate::paging::{CopiedRun, OwnState, Source};
use crate::stream::{Layout, Position, Segment, StreamChange};

fn name() -> impl Strategy<Value = Arc<str>> {
    prop_oneof![Just("".to_owned()), "[a-z.#*]{1,8}", "\\PC{1,3}"].prop_map(Arc::from)
}

fn number() -> impl Strategy<Value = u64> {
    prop_oneof![0..300u64, any::<u64>(), Just(u64::MAX)]
}

fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::Bool),
        any::<i64>().prop_map(Value::Int),
        any::<u64>().prop_map(Value::Uint),
        // Not NaN, which is not equal to itself.
        (-1e9f32..1e9).prop_map(Value::Float),
        (-1e99f64..1e99).prop_map(Value::Double),
        any::<(u8, i32)>().prop_map(|(scale, unscaled)| Value::Decimal { scale, unscaled }),
        any::<i64>().prop_map(Value::Timestamp),
        "\\PC{0,5}".prop_map(Value::String),
        vec(any::<u8>(), 0..5).prop_map(Value::Binary),
    ];
    leaf.prop_recursive(3, 12, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::List),
            vec(("[a-z]{0,3}", inner), 0..4).prop_map(|fields| Value::Map(Table(fields))),
        ]
    })
}

fn table() -> impl Strategy<Value = Table> {
    vec(("[a-z-]{0,6}", value()), 0..3).prop_map(Table)
}

fn exchange_def() -> impl Strategy<Value = ExchangeDef> {
    use ExchangeKind::{
        ConsistentHash, Deduplication, Direct, Fanout, Headers, JmsTopic, LocalRandom, ModulusHash,
        Random, Topic,
    };
    let kinds = vec![
        Direct,
        Fanout,
        Topic,
        Headers,
        ConsistentHash,
        Deduplication,
        JmsTopic,
        ModulusHash,
        Random,
        LocalRandom,
    ];
    let kind = prop::sample::select(kinds);
    (name(), kind, any::<(bool, bool, bool)>(), table()).prop_map(
        |(name, kind, flags, arguments)| {
            let (auto_delete, internal, delayed) = flags;
            ExchangeDef { name, kind, delayed, durable: true, auto_delete, internal, arguments }
        },
    )
}

fn queue_def() -> impl Strategy<Value = QueueDef> {
    use Overflow::{DropHead, RejectPublish, RejectPublishDlx};
    let overflow = prop::sample::select(vec![DropHead, RejectPublish, RejectPublishDlx]);
    let limit = || option::of(number());
    let limits = (limit(), limit(), limit(), limit());
    let ways = (option::of(any::<u8>()), any::<bool>(), limit());
    let options = (limits, overflow, option::of(name()), option::of(name()), ways).prop_map(
        |(limits, overflow, dead_letter_exchange, dead_letter_routing_key, ways)| {
            let (message_ttl_ms, expires_ms, length_max, bytes_max) = limits;
            let (priority_max, single_active_consumer, delivery_limit) = ways;
            QueueOptions {
                message_ttl_ms,
                expires_ms,
                length_max,
                bytes_max,
                overflow,
                dead_letter_exchange,
                dead_letter_routing_key,
                priority_max,
                single_active_consumer,
                delivery_limit,
            }
        },
    );
    (name(), any::<(bool, bool)>(), options, table()).prop_map(
        |(name, bits, options, arguments)| {
            let (options, (is_durable, auto_delete)) = (options.into(), bits);
            let lifetime = if is_durable { Lifetime::Durable } else { Lifetime::Volatile };
            QueueDef { name, lifetime, auto_delete, options, arguments }
        },
    )
}

fn creator_fact() -> impl Strategy<Value = Fact> {
    use isthmus_model::{Creator, TopologyObject};
    let object = prop_oneof![
        name().prop_map(TopologyObject::Queue),
        name().prop_map(TopologyObject::Exchange),
        binding_def().prop_map(TopologyObject::Binding),
    ];
    let creator = prop::sample::select(vec![Creator::Client, Creator::Operator, Creator::Unknown]);
    (name(), object.prop_map(Box::new), creator)
        .prop_map(|(vhost, object, creator)| Fact::Creator { vhost, object, creator })
}

fn binding_def() -> impl Strategy<Value = BindingDef> {
    let destination =
        prop_oneof![name().prop_map(Destination::Queue), name().prop_map(Destination::Exchange)];
    (name(), destination, name(), table()).prop_map(|(source, destination, key, arguments)| {
        BindingDef { source, destination, routing_key: key, arguments }
    })
}

/// Batches whose records do not lie in their chunk in order, nor apart.
pub(super) fn batch() -> impl Strategy<Value = Arc<Batch>> {
    let address = prop::sample::select(vec!["", "e", "a.b", "é"]);
    let record = (
        (address.clone(), address),
        vec(any::<u8>(), 0..4),
        vec(any::<u8>(), 0..20),
        prop_oneof![Just(NO_TTL), any::<u64>().prop_map(|ms| TtlMs::new(ms >> 17))],
        any::<u8>(),
        0u8..128,
    );
    (any::<u8>(), vec(record, 1..12)).prop_map(|(encoding, messages)| {
        let mut chunk = b"unused".to_vec();
        let mut put = |bytes: &[u8]| {
            let start = chunk.len();
            chunk.extend_from_slice(bytes);
            Span::new(start, bytes.len())
        };
        let mut records: Vec<Record> = messages
            .iter()
            .map(|((exchange, key), head, body, ttl_ms, priority, flags)| Record {
                exchange: put(exchange.as_bytes()),
                routing_key: put(key.as_bytes()),
                head: put(head),
                body: put(body),
                ttl_ms: *ttl_ms,
                priority: *priority,
                flags: RecordFlags::from_bits(*flags).unwrap(),
            })
            .collect();
        records.reverse();
        Arc::new(Batch::new(EncodingId(encoding), chunk.into(), records))
    })
}

pub(super) fn placements(records: u32) -> impl Strategy<Value = Vec<Placement>> {
    let one = (1..5u64, 0..1_000_000u64, 0..records, 1..=records);
    vec(one, 0..6).prop_map(move |all| {
        all.into_iter()
            .map(|(queue, first, record, len)| Placement {
                queue: QueueId(queue),
                first,
                record,
                len: len.min(records - record),
            })
            .collect()
    })
}

fn annotations() -> impl Strategy<Value = Arc<Annotations>> {
    use DeathReason::{DeliveryLimit, Expired, MaxLength, Rejected};
    let reason = prop::sample::select(vec![Rejected, Expired, MaxLength, DeliveryLimit]);
    let death =
        (name(), reason, number(), number(), name(), vec(name(), 0..3), option::of(number()))
            .prop_map(|(queue, reason, count, at, exchange, routing_keys, original_ttl_ms)| {
                Death {
                    queue,
                    reason,
                    count,
                    first_at: Time(at),
                    exchange,
                    routing_keys,
                    original_ttl_ms,
                }
            });
    let stamp = (number(), number()).prop_map(|(salt, at)| isthmus_model::Stamp {
        salt: isthmus_model::IdSalt(salt),
        at: Time(at),
    });
    let redriven_at = option::of(number().prop_map(Time));
    let added = (option::of(name()), option::of(name()), option::of(stamp), table(), redriven_at);
    (option::of(name()), option::of(name()), vec(death, 0..3), any::<(bool, bool)>(), added)
        .prop_map(|(exchange, routing_key, deaths, (delay_spent, recalled), added)| {
            let (mark, marked_for, stamp, headers, redriven_at) = added;
            Arc::new(Annotations {
                exchange,
                routing_key,
                deaths,
                delay_spent,
                recalled,
                mark,
                marked_for,
                stamp,
                headers,
                redriven_at,
            })
        })
}

fn setting() -> impl Strategy<Value = Fact> {
    let kind = prop::sample::select(SettingKind::ALL.to_vec());
    let value = option::of(table().prop_map(Arc::new));
    (kind, name(), name(), value).prop_map(|(kind, vhost, name, value)| Fact::Setting {
        key: SettingKey { kind, vhost, name },
        value,
    })
}

fn fact() -> impl Strategy<Value = Fact> {
    let id = || number().prop_map(QueueId);
    let enqueue = batch().prop_flat_map(|batch| {
        let records = batch.records.len() as u32;
        (Just(batch), placements(records), option::of(annotations())).prop_map(
            |(batch, placements, annotations)| Fact::Enqueue { batch, placements, annotations },
        )
    });
    let restore = (id(), number(), batch(), number(), any::<u32>(), option::of(annotations()))
        .prop_map(|(queue, first, batch, at, delivery_count, annotations)| Fact::Restore {
            queue,
            first,
            batch,
            enqueued_at: Time(at),
            delivery_count,
            annotations,
        });
    let moved = (id(), number(), vec((id(), number()), 0..4), annotations()).prop_map(
        |(queue, sequence, to, annotations)| Fact::Move { queue, sequence, to, annotations },
    );
    let topology = prop_oneof![
        name().prop_map(Fact::DeclareVhost),
        (name(), exchange_def()).prop_map(|(vhost, def)| Fact::DeclareExchange { vhost, def }),
        (name(), name()).prop_map(|(vhost, name)| Fact::DeleteExchange { vhost, name }),
        (name(), id(), queue_def()).prop_map(|(vhost, id, def)| Fact::DeclareQueue {
            vhost,
            id,
            def: Arc::new(def),
        }),
        id().prop_map(|id| Fact::DeleteQueue { id }),
        (name(), binding_def()).prop_map(|(vhost, def)| Fact::Bind { vhost, def }),
        creator_fact(),
        (name(), binding_def()).prop_map(|(vhost, def)| Fact::Unbind { vhost, def }),
        name().prop_map(Fact::DeleteVhost),
        (name(), proptest::option::of(name()))
            .prop_map(|(vhost, exchange)| Fact::Deleting { vhost, exchange }),
        setting(),
    ]
    .boxed();
    let numbers = prop_oneof![
        number().prop_map(Fact::Term),
        (vec((number(), number()), 0..3), any::<bool>()).prop_map(|(all, is_unconfirmed)| {
            let all = all.into_iter().map(|(log_ms, unix_ms)| ClockCorrection { log_ms, unix_ms });
            Fact::Calendar(Arc::new(Calendar { corrections: all.collect(), is_unconfirmed }))
        }),
        number().prop_map(|salt| Fact::Salt(IdSalt(salt))),
        (id(), number(), number().prop_map(IdSalt))
            .prop_map(|(queue, end, salt)| Fact::EarlierSalt { queue, end, salt }),
        id().prop_map(Fact::NextQueue),
        (id(), number(), number(), id()).prop_map(|(queue, first, len, to)| Fact::Trash {
            queue,
            first,
            len,
            to
        }),
        (id(), id()).prop_map(|(from, to)| Fact::CopyStream { from, to }),
        (id(), number()).prop_map(|(queue, below)| Fact::Watermark { queue, below }),
        (id(), stream_change().prop_map(Box::new))
            .prop_map(|(queue, change)| Fact::Stream { queue, change }),
        number().prop_map(Fact::EntryNumber),
        (number(), number(), proptest::collection::vec(any::<u8>(), 0..40)).prop_map(
            |(index, term, members)| {
                Fact::Members(Arc::new(Members { index, term, members: members.into() }))
            }
        ),
        (1..9u64, number(), number()).prop_map(|(queue, first, len)| Fact::Settle {
            queue: QueueId(queue),
            first,
            len
        }),
        (number(), any::<u32>()).prop_map(|(member, format)| Fact::Reads { member, format }),
        (any::<u32>(), option::of(number()))
            .prop_map(|(format, members_since)| Fact::Format { format, members_since }),
        (1..9u64, number(), number()).prop_map(|(queue, first, len)| Fact::Count {
            queue: QueueId(queue),
            first,
            len
        }),
        (id(), number(), number()).prop_map(|(id, next, redelivered_below)| Fact::QueueState {
            id,
            next,
            redelivered_below
        }),
    ];
    prop_oneof![
        topology,
        numbers.boxed(),
        enqueue.boxed(),
        restore.boxed(),
        moved.boxed(),
        fan_out().boxed(),
        remembering().boxed(),
        client().boxed(),
        keeping().boxed(),
        invisible().boxed()
    ]
}

fn fan_out() -> impl Strategy<Value = Fact> {
    let id = || (number(), number()).prop_map(|(term, number)| FanOutId { term, number });
    // Few marks, so that neighbours have the same.
    let marks = vec(option::of(annotations()), 3);
    let targets = prop::collection::btree_map(number().prop_map(|id| id.max(1)), 0..3usize, 1..8);
    let begin = (id(), batch(), number().prop_map(Time), marks, targets).prop_map(
        |(id, batch, published_at, marks, targets)| {
            let batch = Arc::new(batch.compacted(0, batch.records.len() as u32));
            let targets = targets.iter().map(|(id, at)| (QueueId(*id), marks[*at].clone()));
            Fact::FanOut(Arc::new(FanOut { id, batch, published_at, targets: targets.collect() }))
        },
    );
    let place =
        (id(), any::<(u32, u32)>(), placements(5)).prop_map(|(id, (start, end), placements)| {
            Fact::Place { id, targets: start..end, placements }
        });
    let position = || (number().prop_map(QueueId), 0..u64::MAX / 2);
    let source = (any::<(u64, u32)>(), position()).prop_map(|(page, (queue, first))| Source {
        page,
        queue,
        first,
    });
    let own = (number().prop_map(Time), any::<u32>(), option::of(annotations())).prop_map(
        |(enqueued_at, delivery_count, annotations)| OwnState {
            enqueued_at,
            delivery_count,
            annotations,
        },
    );
    let copy = (position(), 1..=u32::MAX, source, option::of(own)).prop_map(
        |((queue, first), len, source, own)| {
            Fact::Copy(Box::new(CopiedRun { queue, first, len, source, own }))
        },
    );
    prop_oneof![begin.boxed(), place.boxed(), copy.boxed()]
}

fn invisible() -> impl Strategy<Value = Fact> {
    let range = || (number().prop_map(QueueId), number(), number());
    let lease = (number(), number(), number()).prop_map(|(until, epoch, attempt)| Lease {
        until: Time(until),
        epoch: LeaseEpoch(epoch),
        attempt,
    });
    let answer = (any::<[u8; 16]>(), number(), any::<[u8; 16]>(), number()).prop_map(
        |(key, until, message_id, sequence)| {
            (DedupKey(key), Answer { until: Time(until), message_id, sequence })
        },
    );
    prop_oneof![
        (range(), lease).prop_map(|((queue, first, len), lease)| Fact::Lease {
            queue,
            first,
            len,
            lease
        }),
        (vec(range(), 0..3), annotations(), option::of(number().prop_map(Time))).prop_map(
            |(runs, annotations, enqueued_at)| Fact::Annotate { runs, annotations, enqueued_at }
        ),
        branch().boxed(),
        range().prop_map(|(queue, first, len)| Fact::EndLease { queue, first, len }),
        (range(), any::<u64>().prop_map(Time))
            .prop_map(|((queue, first, len), at)| Fact::FirstTaken { queue, first, len, at }),
        (range(), vec((number().prop_map(QueueId), number()), 0..4), annotations(), any::<u32>())
            .prop_map(|((queue, sequence, at), to, annotations, delivery_count)| Fact::MoveOn {
                queue,
                sequence,
                to,
                annotations,
                enqueued_at: Time(at),
                delivery_count,
            }),
        (number(), table()).prop_map(|(id, attributes)| Fact::QueueAttributes {
            id: QueueId(id),
            attributes: attributes.into(),
        }),
        (scope(), vec(answer, 0..4))
            .prop_map(|(of, answers)| Fact::RememberAnswers { of, answers }),
        (scope(), number()).prop_map(|(of, until)| Fact::ForgetAnswers { of, until: Time(until) }),
    ]
}

fn branch() -> impl Strategy<Value = Fact> {
    use BranchState::{CommittedByOperator, Prepared, RolledBackByOperator};
    let id = || vec(any::<u8>(), 0..9).prop_map(Arc::from);
    let xid = (any::<i32>(), id(), id()).prop_map(|(format, global, branch)| Xid {
        format,
        global,
        branch,
    });
    let modified = any::<(bool, bool)>().prop_map(|(delivery_failed, undeliverable_here)| {
        Outcome::Modify { delivery_failed, undeliverable_here }
    });
    let plain = prop::sample::select(vec![Outcome::Accept, Outcome::Requeue, Outcome::Reject]);
    let consumed = (number().prop_map(QueueId), number(), number(), prop_oneof![plain, modified])
        .prop_map(|(queue, first, len, outcome)| Consumed { queue, first, len, outcome });
    let state = prop::sample::select(vec![Prepared, CommittedByOperator, RolledBackByOperator]);
    let compact = batch().prop_map(|b| Arc::new(b.compacted(0, b.records.len() as u32)));
    let branch = (state, number().prop_map(Time), vec(compact, 0..3), vec(consumed, 0..3))
        .prop_map(|(state, prepared_at, batches, consumed)| {
            Arc::new(Branch { state, prepared_at, batches, consumed })
        });
    (name(), name(), xid, option::of(branch)).prop_map(|(vhost, user, xid, branch)| Fact::Branch {
        key: BranchKey { vhost, user, xid },
        branch,
    })
}

fn client() -> impl Strategy<Value = Fact> {
    let will = (batch(), number(), 0..3u16).prop_map(|(batch, delay_ms, keep_alive_s)| {
        let batch = Arc::new(batch.compacted(0, 1));
        Will { batch, delay_ms, keep_alive_s }
    });
    let bytes = || vec(any::<u8>(), 0..20).prop_map(Arc::from);
    let note = (bytes(), option::of(bytes())).prop_map(|(key, value)| Note { key, value });
    let change = prop_oneof![
        (name(), number(), option::of(will))
            .prop_map(|(user, expiry_ms, will)| ClientChange::Opened { user, expiry_ms, will }),
        (number(), any::<(bool, bool)>(), number()).prop_map(
            |(at, (lost, keeps_will), expiry_ms)| {
                ClientChange::Closed { at: Time(at), lost, expiry_ms, keeps_will }
            }
        ),
        Just(ClientChange::Ended),
        vec(note, 0..4).prop_map(ClientChange::Noted),
        number().prop_map(|id| ClientChange::Held(QueueId(id))),
        number().prop_map(|id| ClientChange::Released(QueueId(id))),
    ];
    (name(), name(), change).prop_map(|(vhost, client, change)| Fact::Client {
        key: ClientKey { vhost, client },
        change,
    })
}

/// What is kept, written in full.
fn keeping() -> impl Strategy<Value = Fact> {
    let address = || (name(), name(), name());
    let kept = (address(), batch(), number(), option::of(annotations()), option::of(name()))
        .prop_map(|((vhost, exchange, key), batch, since, annotations, publisher)| {
            let (batch, since) = (Arc::new(batch.compacted(0, 1)), Time(since));
            Fact::Retain {
                vhost,
                exchange,
                key,
                batch,
                record: None,
                since,
                annotations,
                publisher,
            }
        });
    let unkept =
        address().prop_map(|(vhost, exchange, key)| Fact::RemoveRetained { vhost, exchange, key });
    let recalled = (address(), number().prop_map(Time), number().prop_map(QueueId), number())
        .prop_map(|((vhost, exchange, key), since, queue, sequence)| {
            Fact::Recall(Box::new(crate::Recalled { vhost, exchange, key, since, queue, sequence }))
        });
    prop_oneof![kept, unkept, recalled]
}

fn scope() -> impl Strategy<Value = DedupScope> {
    prop_oneof![
        number().prop_map(|id| DedupScope::Queue(QueueId(id))),
        (name(), name()).prop_map(|(vhost, name)| DedupScope::Exchange { vhost, name }),
    ]
}

fn remembering() -> impl Strategy<Value = Fact> {
    let key = || any::<[u8; 16]>().prop_map(DedupKey);
    prop_oneof![
        (scope(), vec((key(), number().prop_map(Time)), 0..4))
            .prop_map(|(window, keys)| Fact::Remember { window, keys }),
        (scope(), vec(key(), 0..4)).prop_map(|(window, keys)| Fact::Forget { window, keys }),
    ]
}

pub(super) fn entry() -> impl Strategy<Value = LogEntry> {
    (number(), vec(fact(), 0..5)).prop_map(|(time, facts)| LogEntry { time: Time(time), facts })
}

fn stream_change() -> BoxedStrategy<StreamChange> {
    let position =
        || (number(), number()).prop_map(|(sequence, bytes)| Position { sequence, bytes });
    let named = || (name(), option::of(number()));
    let key = (number(), number(), any::<u32>())
        .prop_map(|(file, offset, len)| crate::paging::PageKey { file, offset, len });
    prop_oneof![
        (position(), number()).prop_map(|(first, first_ms)| StreamChange::Trim { first, first_ms }),
        named().prop_map(|(name, next)| StreamChange::Offset(name, next)),
        any::<(u64, u32, u32)>().prop_map(|(first, term, salt)| {
            let all = vec![(0, Timeline::LEGACY), (first, Timeline { term, salt })];
            StreamChange::Timelines(Timelines(all))
        }),
        named().prop_map(|(name, id)| StreamChange::Publisher(name, id)),
        (option::of(number()), any::<bool>()).prop_map(|(age_ms_max, is_closed)| {
            StreamChange::Control(crate::stream::Control { age_ms_max, is_closed })
        }),
        (number(), any::<u8>()).prop_map(|(segment_bytes_max, filter_bytes)| {
            StreamChange::Layout(Layout { segment_bytes_max, filter_bytes })
        }),
        (number(), any::<u32>(), number())
            .prop_map(|(first, len, ms)| StreamChange::Times(first, vec![(len, ms)])),
        (number(), number(), number()).prop_map(|(bytes, last_batch, last_ms)| StreamChange::End {
            bytes,
            last_batch,
            last_ms
        }),
        (position(), position(), number(), key, number()).prop_map(
            |(first, end, last_ms, index, file_bytes)| {
                StreamChange::Segment(Segment { first, end, last_ms, index, file_bytes })
            }
        ),
    ]
    .boxed()
}
