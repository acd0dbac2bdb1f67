//! The plan of a run: the command line with its defaults filled in.

mod pace;
mod size;
mod target;

use std::path::PathBuf;
use std::time::Duration;

pub(crate) use pace::{Schedule, ScheduleSpec, seconds};
pub(crate) use size::Sizes;
pub(crate) use target::{Protocol, Target};

/// How TLS connections are made.
#[derive(Debug, Clone, Default)]
pub(crate) struct TlsOptions {
    /// Authorities in PEM that are trusted instead of the system's.
    pub(crate) ca: Option<PathBuf>,
    /// Certificate chain and key in PEM, shown to brokers that ask for one.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
    /// Whether any certificate will do.
    pub(crate) insecure: bool,
}

/// The MQTT version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MqttVersion {
    V311,
    V5,
}

/// How to connect to the broker.
#[derive(Debug, Clone)]
pub(crate) struct Access {
    /// The first node, with user and password for all of them.
    pub(crate) target: Target,
    /// All nodes.
    pub(crate) nodes: Vec<Target>,
    pub(crate) tls: TlsOptions,
    pub(crate) mqtt_version: MqttVersion,
    /// How long a connection has until the broker has accepted its login.
    pub(crate) connect_timeout: Duration,
}

/// Defects that do not make the run fail.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tolerate {
    pub(crate) loss: bool,
    pub(crate) duplicates: bool,
    pub(crate) order: bool,
}

/// When a run ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Length {
    /// After this time, counted from the end of the warm-up.
    Time(Duration),
    /// After this number of messages, including the warm-up.
    Messages(u64),
}

/// A run of producers and consumers.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) access: Access,
    /// Part of the checksums, so that messages of other runs are recognised.
    pub(crate) run_id: u32,
    pub(crate) producers: usize,
    pub(crate) consumers: usize,
    pub(crate) addresses: usize,
    /// How many consumers get each message.
    pub(crate) fan_out: usize,
    /// Whether messages pass a topic exchange, each with a routing key of its own (AMQP).
    pub(crate) random_keys: bool,
    /// The names of queues or topics, with `{n}` and `{run}`.
    pub(crate) name: String,
    pub(crate) sizes: Sizes,
    /// Whether messages have headers that differ from one to the next.
    pub(crate) real: bool,
    pub(crate) persistent: bool,
    pub(crate) durable: bool,
    /// Unconfirmed messages for each producer; 0 for no confirmations.
    pub(crate) window: usize,
    pub(crate) qos: u8,
    pub(crate) prefetch: u16,
    /// Consumers acknowledge after this many messages; 0 for automatic acknowledgement.
    pub(crate) ack_every: u32,
    pub(crate) schedule: Option<Schedule>,
    pub(crate) length: Length,
    pub(crate) warm_up: Duration,
    /// At the end, messages count as lost if none arrives for this time.
    pub(crate) drain: Duration,
    /// How many messages may be sent but not yet received; `None` for no limit, as with a rate.
    pub(crate) ahead: Option<u64>,
    pub(crate) check: bool,
    pub(crate) tolerate: Tolerate,
    /// Arguments of queues (AMQP).
    pub(crate) queue_args: Vec<(String, String)>,
    /// Additional headers of SEND and SUBSCRIBE (STOMP).
    pub(crate) headers: Vec<(String, String)>,
    /// The prefix of STOMP destinations.
    pub(crate) prefix: String,
    pub(crate) declare: bool,
    pub(crate) keep: bool,
    /// The broker's process on this machine, to report its CPU time and memory.
    pub(crate) broker_pid: Option<u32>,
}

/// The addresses of one of `many` workers among `addresses`: a share of them, or, where there are
/// more workers than addresses, one.
pub(crate) fn share(worker: usize, many: usize, addresses: usize) -> Vec<usize> {
    if many > addresses {
        vec![worker % addresses]
    } else {
        (worker..addresses).step_by(many).collect()
    }
}

impl Plan {
    /// The name of address `n`.
    pub(crate) fn name(&self, n: usize) -> String {
        self.name.replace("{run}", &format!("{:08x}", self.run_id)).replace("{n}", &n.to_string())
    }

    /// The queue of one copy of what is published to address `n` (AMQP).
    pub(crate) fn queue(&self, n: usize, copy: usize) -> String {
        match self.fan_out {
            1 => self.name(n),
            _ => format!("{}.{copy}", self.name(n)),
        }
    }

    /// The addresses that a producer sends to, round robin.
    pub(crate) fn producer_addresses(&self, producer: usize) -> Vec<usize> {
        if self.random_keys {
            return (0..self.addresses).map(|n| (producer + n) % self.addresses).collect();
        }
        share(producer, self.producers, self.addresses)
    }

    /// How many addresses each producer sends to. Messages are ordered only within one address. 0
    /// if unknown, because the producers are in another process.
    pub(crate) fn streams(&self) -> u64 {
        match self.producers {
            0 if self.addresses > 1 => 0,
            0 => 1,
            _ => self.producer_addresses(0).len() as u64,
        }
    }

    /// Which copy a consumer gets, and of which addresses. With a fan-out each consumer has one
    /// address.
    pub(crate) fn consumer_addresses(&self, consumer: usize) -> (usize, Vec<usize>) {
        if self.fan_out == 1 {
            return (0, share(consumer, self.consumers, self.addresses));
        }
        let endpoint = consumer % (self.addresses * self.fan_out);
        (endpoint / self.addresses, vec![endpoint % self.addresses])
    }

    /// Whether several consumers compete for the messages of one address.
    pub(crate) fn is_shared(&self) -> bool {
        self.consumers > self.addresses * self.fan_out
    }

    /// How many deliveries one message causes.
    pub(crate) fn copies(&self) -> u64 {
        if self.consumers == 0 { 0 } else { self.fan_out as u64 }
    }
}

#[cfg(test)]
mod tests {
    use super::share;

    #[test]
    fn every_address_has_a_worker_and_every_worker_an_address() {
        for (many, addresses) in [(1, 1), (1, 5), (2, 5), (5, 5), (7, 3)] {
            let mut seen = vec![0; addresses];
            for worker in 0..many {
                let mine = share(worker, many, addresses);
                assert!(!mine.is_empty());
                mine.into_iter().for_each(|n| seen[n] += 1);
            }
            assert!(seen.iter().all(|&n| n >= 1), "{many} {addresses}: {seen:?}");
        }
    }
}
