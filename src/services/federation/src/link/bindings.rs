//! Keeps a link's bindings upstream.
//!
//! They lead to an internal exchange, which leads to the queue. AMQP cannot list bindings, so after
//! each reconnect the link fills a second such exchange and deletes the first. That removes stale
//! bindings without a moment in which a current one is missing.
//!
//! After a restore of either broker, the record may be wrong about which exchange is in use. So the
//! link deletes one only after it has filled the other.

use isthmus_amqp091::client::method::Argument::{Bits, Fields, Name};
use isthmus_amqp091::client::method::{self, TICKET};
use isthmus_amqp091::codec::table;
use isthmus_bridge::Failure;
use isthmus_model::federation::{
    DOWNSTREAM_NAME, DOWNSTREAM_VHOST, FEDERATION, MAX_HOPS, MESH, PURPOSE, UPSTREAM_TYPE,
    has_visited,
};
use isthmus_model::{Table, Value};

use super::record::Record;
use super::wanted::{BOUND_FROM, Binding};
use super::{Link, NOT_FOUND, PRECONDITION_FAILED};
use crate::amqp::{Calls, Channel, Server};

/// Durable, auto-delete and internal.
const EXCHANGE_BITS: u8 = 2 | 4 | 8;

const NO_WAIT: u8 = 1;
const COMMAND_INVALID: u16 = 503;

/// Bindings that are sent before the link waits for the upstream, so that it does not time out.
const BINDINGS_PER_ROUND_TRIP: usize = 1_000;

/// The internal exchange that has a link's bindings.
pub(super) struct Bound {
    exchange: String,
}

pub(super) fn text(text: &str) -> Value {
    Value::String(text.to_owned())
}

pub(super) fn table_of<const N: usize>(entries: [(&str, Value); N]) -> Table {
    Table(entries.map(|(name, value)| (name.to_owned(), value)).into())
}

/// The argument that keeps brokers from federating what `link` declares.
pub(super) fn purpose(link: &Link) -> Table {
    table_of([(PURPOSE, text(if link.plan.upstream.is_mesh { MESH } else { FEDERATION }))])
}

impl Bound {
    /// Lets exactly the wanted bindings lead to `queue`.
    pub(super) async fn replace(
        link: &Link,
        channel: &mut Channel,
        mut record: Record,
        queue: &str,
    ) -> Result<Bound, Failure> {
        let mut old = Bound { exchange: record.exchange(record.uses_b) };
        let mut new = Bound { exchange: record.exchange(!record.uses_b) };
        if old.exists(link).await? {
            old.fill(link, channel, queue).await?;
            channel.delete_exchange(&new.exchange).await?;
            record.uses_b = !record.uses_b;
        } else {
            std::mem::swap(&mut old, &mut new);
        }
        new.declare(link, channel).await?;
        new.fill(link, channel, queue).await?;
        record.store(&link.shared).await?;
        channel.delete_exchange(&old.exchange).await?;
        Ok(new)
    }

    /// Asks on a channel of its own, because a refusal would end the link's consumer.
    async fn exists(&self, link: &Link) -> Result<bool, Failure> {
        let mut channel = link.channel().await?;
        match channel.look_up_exchange(&self.exchange).await {
            Err(_) if channel.closed_with() == Some(NOT_FOUND) => Ok(false),
            found => found.map(|()| true),
        }
    }

    /// Binds `queue` to it, and gives it all wanted bindings.
    async fn fill(&self, link: &Link, channel: &mut Channel, queue: &str) -> Result<(), Failure> {
        let none = Table::default();
        channel.send(
            method::BIND,
            &[TICKET, Name(queue), Name(&self.exchange), Name(""), Bits(NO_WAIT), Fields(&none)],
        );
        for some in link.inputs.bindings.take_all().chunks(BINDINGS_PER_ROUND_TRIP) {
            some.iter().for_each(|binding| self.send(link, channel, binding, true));
            channel.look_up_exchange(&self.exchange).await?;
        }
        Ok(())
    }

    async fn declare(&self, link: &Link, channel: &mut Channel) -> Result<(), Failure> {
        let (plan, plain) = (&link.plan, purpose(link));
        let mut limited = table_of([
            (MAX_HOPS, Value::Int(plan.upstream.settings.hops_max as i64)),
            (DOWNSTREAM_NAME, text(&plan.cluster)),
            (DOWNSTREAM_VHOST, text(&plan.key.vhost)),
        ]);
        limited.merge(&plain);
        // A server without the type may close the connection, which other links share.
        let try_type = || async {
            let mut spare = link.spare_channel().await?;
            match spare
                .declare_exchange(&self.exchange, UPSTREAM_TYPE, EXCHANGE_BITS, &limited)
                .await
            {
                Err(_)
                    if matches!(
                        spare.closed_with(),
                        Some(COMMAND_INVALID | PRECONDITION_FAILED)
                    ) =>
                {
                    Ok(false)
                }
                declared => declared.map(|()| true),
            }
        };
        if !plan.upstream.is_mesh
            && *channel.connection.has_upstream_type.get_or_try_init(try_type).await?
        {
            channel.declare_exchange(&self.exchange, UPSTREAM_TYPE, EXCHANGE_BITS, &limited).await
        } else {
            channel.declare_exchange(&self.exchange, "fanout", EXCHANGE_BITS, &plain).await
        }
    }

    /// Sends what has changed. A refusal closes the channel.
    pub(super) fn update(&self, link: &Link, channel: &Channel) {
        for (binding, is_wanted) in link.inputs.bindings.take_changes() {
            self.send(link, channel, &binding, is_wanted);
        }
    }

    fn send(&self, link: &Link, channel: &Channel, binding: &Binding, is_wanted: bool) {
        let mut arguments = table::read(&binding.arguments).unwrap_or_default();
        if !link.plan.upstream.is_mesh && !self.add_hop(link, channel.server(), &mut arguments) {
            return;
        }
        let method = if is_wanted { method::EXCHANGE_BIND } else { method::EXCHANGE_UNBIND };
        let Binding { exchange, key, .. } = binding;
        channel.send(
            method,
            &[
                TICKET,
                Name(&self.exchange),
                Name(exchange),
                Name(key),
                Bits(NO_WAIT),
                Fields(&arguments),
            ],
        );
    }

    /// Adds this link to the path of a binding; false if no message could come that far.
    fn add_hop(&self, link: &Link, server: &Server, arguments: &mut Table) -> bool {
        let plan = &link.plan;
        let mut path = match arguments.get(BOUND_FROM) {
            Some(Value::List(path)) => path.clone(),
            _ => Vec::new(),
        };
        let left = match path.first() {
            Some(Value::Map(last)) => {
                last.get("hops").and_then(Value::as_i64).map(|hops| hops.saturating_sub(1))
            }
            _ => None,
        };
        let hops = left.unwrap_or(i64::MAX).min(plan.upstream.settings.hops_max as i64);
        if hops <= 0 || has_visited(&path, &server.cluster, &server.vhost) {
            return false;
        }
        let entry = table_of([
            ("cluster-name", text(&plan.cluster)),
            ("vhost", text(&plan.key.vhost)),
            ("exchange", text(&format!("{}:{}", plan.key.vhost, plan.key.name))),
            ("hops", Value::Int(hops)),
        ]);
        path.insert(0, Value::Map(entry));
        arguments.merge(&table_of([(BOUND_FROM, Value::List(path))]));
        true
    }
}
