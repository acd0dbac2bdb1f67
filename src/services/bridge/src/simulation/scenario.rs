//! What a run consists of: the bridge's ends and settings, its messages, and its faults.

use std::ops::Range;
use std::time::Duration;

use isthmus_broker::storage::fs::Rng;

use super::planted::Bug;
use crate::definition::Order;
use crate::pump::Goal;

/// Random messages and faults begin within this time.
const BUSY_MS: u64 = 40_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SourceKind {
    /// A consumer of another broker's queue.
    Remote,
    /// A consumer of a queue that expires its own messages.
    Local,
    /// A queue that lends its messages to a function.
    Leased {
        is_fifo: bool,
    },
    Stream {
        shards: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DestinationKind {
    /// A connection, with one batch in flight.
    Broker,
    Sqs,
    Kinesis,
    Function,
    /// It has the settings of a function with batches of one.
    Api,
}

/// How the ends treat a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Content {
    #[default]
    Valid,
    /// The bridge's filter drops it.
    Unwanted,
    /// The source rejects it.
    Oversized,
    /// The destination rejects it.
    Invalid,
    /// The destination rejects its batch, and does not say which message is to blame.
    SpoilsBatch,
    /// The destination disconnects when it reads it.
    Disconnects,
    /// The function always fails on it.
    FailsFunction,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Publish {
    pub(super) at: Duration,
    pub(super) group: u64,
    /// At least 4, for its number.
    pub(super) bytes: usize,
    pub(super) ttl: Option<Duration>,
    pub(super) content: Content,
}

/// Numbers are percentages of requests or entries, unless they have a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Unreachable,
    CredentialsRejected,
    ThrottlesRequests(u64),
    ThrottlesEntries(u64),
    LimitsRate {
        bytes_per_s: u64,
    },
    /// The request may have been carried out.
    FailsRequests(u64),
    FailsEntries(u64),
    FailsGroup {
        group: u64,
    },
    /// Without a reason, so a message may be the cause.
    Disconnects(u64),
    Stalls,
    FunctionFails(u64),
    /// An API answers every request with this status.
    Answers(u16),
    SourceUnreachable,
    DeadLettersUnavailable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interruption {
    PlannedStop,
    /// The bridge ends at once, and a new leader starts it again.
    Crash,
    SourceDisconnects,
}

/// The settings of a function, and of the queue that it consumes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Function {
    pub(super) batch_size: usize,
    pub(super) concurrency: usize,
    pub(super) reports_failures: bool,
    pub(super) gets_kinesis_events: bool,
    pub(super) retry_delay_s: Option<u64>,
    pub(super) receives_max: Option<u32>,
    /// The `maxReceiveCount` of a leased queue's redrive policy.
    pub(super) redrive_after: Option<u32>,
}

#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    pub(super) source: SourceKind,
    pub(super) destination: DestinationKind,
    pub(super) function: Function,
    pub(super) order: Order,
    pub(super) prefetch: u16,
    pub(super) goal: Goal,
    pub(super) deduplicates: bool,
    /// The longest time that a request or response travels.
    pub(super) latency_ms: u64,
    /// In the order of their times.
    pub(super) messages: Vec<Publish>,
    pub(super) faults: Vec<(Range<Duration>, Fault)>,
    pub(super) interruptions: Vec<(Duration, Interruption)>,
    pub(super) bug: Option<Bug>,
}

pub(super) fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

fn busy_time(rng: &mut Rng) -> Duration {
    Duration::from_millis(rng.below(BUSY_MS))
}

impl Scenario {
    /// Default settings, no messages and no faults.
    pub(super) fn new(source: SourceKind, destination: DestinationKind) -> Scenario {
        let is_stream = matches!(source, SourceKind::Stream { .. });
        let order = match (destination, source) {
            (DestinationKind::Kinesis, _) => Order::Strict,
            (DestinationKind::Function, SourceKind::Stream { .. }) => Order::Batch,
            _ => Order::None,
        };
        Scenario {
            seed: 0,
            source,
            destination,
            function: Function {
                batch_size: if destination == DestinationKind::Api { 1 } else { 10 },
                concurrency: 10,
                reports_failures: false,
                gets_kinesis_events: is_stream && destination == DestinationKind::Function,
                retry_delay_s: None,
                receives_max: None,
                redrive_after: None,
            },
            order,
            prefetch: 1_000,
            goal: Goal::Never,
            deduplicates: false,
            latency_ms: 20,
            messages: Vec::new(),
            faults: Vec::new(),
            interruptions: Vec::new(),
            bug: None,
        }
    }

    /// Each seed has only some kinds of faults and poison, so that none masks the others.
    pub(super) fn random(
        seed: u64,
        sources: &[SourceKind],
        destinations: &[DestinationKind],
    ) -> Scenario {
        // Tests with other ends get other faults from the same seed.
        let ends = format!("{sources:?}{destinations:?}");
        let rng = &mut Rng::new(seed ^ u64::from(crc32c::crc32c(ends.as_bytes())) << 32);
        let mut scenario = Scenario::new(pick(rng, sources), pick(rng, destinations));
        scenario.seed = seed;
        scenario.choose_settings(rng);
        scenario.choose_faults(rng);
        scenario.choose_messages(rng);
        scenario
    }

    fn choose_settings(&mut self, rng: &mut Rng) {
        self.order = pick(rng, &[Order::None, Order::Batch, Order::Strict]);
        self.prefetch = pick(rng, &[1, 3, 10, 40, 1_000, 1_000]);
        self.latency_ms = pick(rng, &[2, 20, 200]);
        let has_limit = !rng.chance(50);
        self.deduplicates = self.destination == DestinationKind::Broker && rng.chance(30);
        self.goal = match rng.below(8) {
            0 => Goal::Count(1 + rng.below(20)),
            1 => Goal::Backlog(None),
            _ => Goal::Never,
        };
        if !self.processes() {
            return;
        }
        let is_leased = matches!(self.source, SourceKind::Leased { .. });
        self.function = Function {
            batch_size: pick(rng, &[1, 4, 10])
                .min(self.prefetch.into())
                .min(self.function.batch_size),
            concurrency: pick(rng, &[1, 3, 10]),
            reports_failures: rng.chance(60),
            gets_kinesis_events: self.function.gets_kinesis_events && rng.chance(70),
            retry_delay_s: Some(pick(rng, &[0, 1, 3])),
            receives_max: pick(rng, &[None, Some(1), Some(2), Some(4)]),
            redrive_after: pick(rng, &[None, Some(2), Some(3)]).filter(|_| is_leased),
        };
        if has_limit && self.function.redrive_after.is_none() {
            self.function.receives_max.get_or_insert(10);
        }
        if self.function.gets_kinesis_events && self.order == Order::None {
            self.order = Order::Batch;
        }
    }

    fn choose_faults(&mut self, rng: &mut Rng) {
        for _ in 0..rng.below(6) {
            let percent = pick(rng, &[10, 50, 90, 100]);
            let faults = [
                Fault::Unreachable,
                Fault::CredentialsRejected,
                Fault::ThrottlesRequests(percent),
                Fault::FailsRequests(percent),
                Fault::Disconnects(percent),
                Fault::Disconnects(percent),
                Fault::Stalls,
                Fault::SourceUnreachable,
                Fault::DeadLettersUnavailable,
            ];
            let own = match self.destination {
                DestinationKind::Function => [Fault::FunctionFails(percent); 3],
                DestinationKind::Api => [
                    Fault::ThrottlesEntries(percent),
                    Fault::FunctionFails(percent),
                    Fault::FailsGroup { group: 0 },
                ],
                _ => [
                    Fault::ThrottlesEntries(percent),
                    Fault::FailsEntries(percent),
                    Fault::FailsGroup { group: 0 },
                ],
            };
            let start = if rng.chance(20) { Duration::ZERO } else { busy_time(rng) };
            let length = Duration::from_millis(pick(rng, &[300, 3_000, 12_000, 40_000]));
            self.faults.push((start..start + length, pick(rng, &[&faults[..], &own].concat())));
        }
        // Only once: a message that is refused before and after a success is dead-lettered.
        if self.destination == DestinationKind::Api && rng.chance(30) {
            let (start, status) = (busy_time(rng), pick(rng, &[301, 403, 405]));
            self.faults.push((start..start + Duration::from_secs(20), Fault::Answers(status)));
        }
        let kinds =
            [Interruption::PlannedStop, Interruption::Crash, Interruption::SourceDisconnects];
        let kinds = [pick(rng, &kinds), pick(rng, &kinds)];
        for _ in 0..pick(rng, &[0, 0, 1, 4]) {
            // Early ones find a goal unfinished.
            let at = busy_time(rng) / pick(rng, &[1, 1, 40]);
            self.interruptions.push((at, pick(rng, &kinds)));
        }
    }

    fn choose_messages(&mut self, rng: &mut Rng) {
        let mut odd = vec![Content::Unwanted, Content::Oversized, Content::Invalid];
        odd.push(Content::SpoilsBatch);
        // Such a message is found only if later ones can get past it.
        let is_one_shard = self.function.gets_kinesis_events && self.lane(0) == self.lane(1);
        // An API that closes the connection is never taken to refuse a message.
        let isolates = self.destination != DestinationKind::Api;
        if self.prefetch == 1_000 && self.goal == Goal::Never && !is_one_shard && isolates {
            odd.extend([Content::Disconnects; 2]);
        }
        if self.processes() && self.attempts_max().is_some() {
            odd.extend([Content::FailsFunction; 5]);
        }
        let (odd, odd_percent) = ([pick(rng, &odd), pick(rng, &odd)], pick(rng, &[0, 3, 10]));
        let is_stream = matches!(self.source, SourceKind::Stream { .. });
        let ttl_percent = if is_stream { 0 } else { pick(rng, &[0, 0, 30]) };
        // A drain counts messages, so newer ones may replace older ones unless they queue behind.
        let is_backlog = self.goal == Goal::Backlog(None);
        let has_late = !is_backlog || self.source == SourceKind::Remote;
        let (groups, mut at) = (pick(rng, &[1, 3, 8]), Duration::ZERO);
        for _ in 0..20 + rng.below(100) {
            if has_late && rng.chance(10) {
                at = busy_time(rng);
            }
            self.messages.push(Publish {
                at,
                group: rng.below(groups),
                bytes: pick(rng, &[4, 100, 3_000]),
                ttl: rng
                    .chance(ttl_percent)
                    .then(|| Duration::from_millis(1_000 + rng.below(20_000))),
                content: if rng.chance(odd_percent) { pick(rng, &odd) } else { Content::Valid },
            });
        }
        if self.function.gets_kinesis_events {
            // If every shard is blocked, no probe can tell bad messages from an outage.
            for number in 0..self.messages.len() {
                let Publish { group, content, .. } = self.messages[number];
                if content == Content::Disconnects && self.lane(group) == self.lane(0) {
                    self.messages[number].content = Content::Valid;
                }
            }
        }
        self.messages.sort_by_key(|message| message.at);
        // Interruptions matter most while messages are in flight.
        for (at, _) in self.interruptions.iter_mut().step_by(2) {
            let delay = Duration::from_millis(rng.below(8 * self.latency_ms));
            *at = pick(rng, &self.messages).at + delay;
        }
        self.interruptions.sort_by_key(|(at, _)| *at);
    }

    /// Adds `count` valid messages of each group, one for each group every `interval`.
    pub(super) fn add_messages(
        &mut self,
        count: u32,
        groups: u64,
        bytes: usize,
        interval: Duration,
    ) {
        for at in (0..count).map(|n| interval * n) {
            let message = |group| Publish { at, group, bytes, ..Publish::default() };
            self.messages.extend((0..groups).map(message));
        }
    }

    /// Whether the destination processes messages, and can fail them.
    pub(super) fn processes(&self) -> bool {
        matches!(self.destination, DestinationKind::Function | DestinationKind::Api)
    }

    /// When the last fault ends.
    pub(super) fn calm_at(&self) -> Duration {
        let ends = self.faults.iter().map(|(time, _)| time.end);
        let ends = ends.chain(self.interruptions.iter().map(|(at, _)| *at));
        ends.chain(self.messages.last().map(|message| message.at)).max().unwrap_or_default()
    }

    pub(super) fn faults_at(&self, now: Duration) -> impl Iterator<Item = Fault> {
        self.faults.iter().filter(move |(time, _)| time.contains(&now)).map(|(_, fault)| *fault)
    }

    /// The attempts after which the manual lets a function give up.
    pub(super) fn attempts_max(&self) -> Option<u32> {
        let Function { receives_max, redrive_after, .. } = self.function;
        receives_max.into_iter().chain(redrive_after).min()
    }

    /// The order that the manual promises.
    pub(super) fn promised_order(&self) -> Order {
        let is_ordered = self.destination == DestinationKind::Broker
            || self.source == SourceKind::Leased { is_fifo: true };
        if self.order == Order::None && is_ordered { Order::Batch } else { self.order }
    }

    /// Messages with the same lane stay in order.
    pub(super) fn lane(&self, group: u64) -> u64 {
        match self.source {
            SourceKind::Stream { shards } if self.function.gets_kinesis_events => group % shards,
            SourceKind::Stream { .. } => group,
            _ if self.destination == DestinationKind::Broker && self.order != Order::Strict => 0,
            _ => group,
        }
    }

    /// The bridge's definition. Nothing connects to its addresses.
    pub(super) fn keys(&self) -> Vec<(&'static str, String)> {
        let mut keys = Vec::new();
        let mut set = |key, value: &dyn ToString| keys.push((key, value.to_string()));
        match self.source {
            SourceKind::Stream { .. } => set("src-super-stream", &"in"),
            _ => set("src-queue", &"in"),
        }
        if self.source == SourceKind::Remote {
            set("src-uri", &"amqp://127.0.0.1:1");
        }
        let (protocol, uri) = match self.destination {
            DestinationKind::Broker => ("amqp091", "amqp://127.0.0.1:2"),
            DestinationKind::Sqs => ("sqs", "http://127.0.0.1:2/1/out"),
            DestinationKind::Kinesis => ("kinesis", "arn:aws:kinesis:eu-west-1:1:stream/out"),
            DestinationKind::Function => ("lambda", "arn:aws:lambda:eu-west-1:1:function:out"),
            DestinationKind::Api => ("http", "http://127.0.0.1:2/out/${group}"),
        };
        set("dest-protocol", &protocol);
        set("dest-uri", &uri);
        if self.destination == DestinationKind::Broker {
            set("dest-queue", &"out");
        } else if self.destination != DestinationKind::Api {
            set("aws-endpoint", &"http://127.0.0.1:2");
            set("aws-region", &"eu-west-1");
            set("aws-access-key-id", &"id");
            set("aws-secret-access-key", &"secret");
        }
        let function = self.function;
        if self.destination == DestinationKind::Function {
            set("dest-batch-size", &function.batch_size);
            set("dest-event-format", &if function.gets_kinesis_events { "kinesis" } else { "sqs" });
        }
        if self.processes() {
            set("dest-max-concurrency", &function.concurrency);
            function.retry_delay_s.inspect(|seconds| set("dest-retry-delay", seconds));
            function.receives_max.inspect(|max| set("dest-max-receive-count", max));
        }
        set("order", &format!("{:?}", self.order).to_lowercase());
        set("src-prefetch-count", &self.prefetch);
        if let Goal::Count(count) = self.goal {
            set("src-delete-after", &count);
        }
        keys
    }
}
