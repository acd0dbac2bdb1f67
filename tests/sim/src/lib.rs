//! Simulates a whole cluster in one thread. A seed determines everything, so every run can be
//! replayed.
//!
//! The nodes run the production crates: core, storage, consensus with its transport, and broker.
//! Only their environment is simulated: disks ([`SimStorage`](isthmus_storage::SimStorage)),
//! network connections, clocks, threads and random numbers.
//!
//! In [`run`], clients publish, consume and settle. They use AMQP, MQTT, STOMP, OpenWire, SNS
//! and SQS, or commands of the broker. Meanwhile
//! - nodes lose power, are killed and restarted, lose their data, or join,
//! - the network is partitioned and connections break,
//! - disks are slow or fail, wall clocks jump, and leadership is transferred,
//! - in encrypted runs, encryption is enabled and disabled, keys rotate, and the key service fails.
//!
//! Then everything is healed, and the run checks what the clients were told:
//! - Confirmed messages were settled or are still in their queues. Refused messages never appear.
//! - Repeating jobs fire exactly as often as they were scheduled to.
//! - Each queue keeps the order of each publisher. A message is delivered again only with the
//!   redelivered flag, and never with QoS 2.
//! - A fan-out reaches all of its queues or none, all if it was confirmed, and in the same order.
//! - Settled messages do not return.
//! - A message that was taken by a lease is with nobody else. In a queue with strict groups, nobody gets a
//!   message before an earlier one of its group is deleted. Counts of deliveries do not go back.
//! - A prepared transaction is never lost, hides what it has consumed and published, and takes effect
//!   once or not at all.
//! - A bridge from a queue or a stream stores each confirmed message once, and in order.
//! - Each node has every confirmed message of a stream that retention keeps, at the same offset and
//!   without gaps; those of a named publisher once. Consumers skip nothing that they asked for, and a
//!   stored offset is never ahead of the acknowledgements.
//! - Each confirmed message of an SNS topic reaches each subscribed queue whose policy allows it, and no
//!   other; that of a FIFO topic once and in order.
//! - Presence events tell who is connected, also across changes of leader.
//! - A term has at most one leader, and two nodes never act as the leader at the same time.
//! - No key and nonce cover two texts. Every conversion finishes, and leaves no plaintext.
//! - In the end all nodes have the same ledger.
//!
//! With [`Faults::Lasting`], the cluster must serve clients before a fault is healed, and its nodes
//! must report their readiness truthfully.
//!
//! [`run_mesh`] connects three clusters as a mesh, and has checks of its own.

mod aws;
mod bridge;
mod client;
mod cluster;
mod degraded;
mod disk;
mod encryption;
mod fan_out;
mod faults;
mod groups;
mod handovers;
mod mesh;
mod net;
mod node;
mod oracle;
mod presence;
mod protocols;
mod run;
mod runtime;
mod scheduler;
mod sns;
mod streams;
mod two_phase;
mod workload;

pub use degraded::LastingFault;
pub use encryption::EncryptionTally;
pub use mesh::{MeshTally, MeshTrace, run_mesh};
pub use oracle::{StreamTally, Tally, Violation};
pub use run::{Faults, Plan, Trace, run};
