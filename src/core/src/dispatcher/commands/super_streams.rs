//! Commands about a super stream as a whole.

use std::sync::Arc;

use isthmus_model::shards::{Placed, ShardRoutes};
use isthmus_model::stream::{Partition, StreamCommand, StreamOp};
use isthmus_model::{Batch, CommandError, Reply, SessionId};

use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::routing::Arrival;

impl Dispatcher {
    /// Executes an operation whose [target is a super stream](StreamOp::is_of_super_stream).
    pub(super) fn execute_super_stream_op(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        StreamCommand { token, stream: name, op }: StreamCommand,
    ) {
        let result = self.sessions.vhost_of(session).and_then(|vhost| match op {
            StreamOp::Partitions => self.partitions(&vhost, &name).map(Reply::Partitions),
            StreamOp::Shards => self.shards(&vhost, &name).map(Reply::Shards),
            StreamOp::Put { batch, hash_keys } => {
                self.put(ledger, session, &vhost, &name, &batch, &hash_keys).map(Reply::Placed)
            }
            change => self.change_super_stream(ledger, session, &vhost, &name, change),
        });
        self.sessions.answer_committed(&mut self.turn, session, token, result);
    }

    /// The shards of a super stream.
    ///
    /// # Errors
    /// If there is no such super stream.
    pub fn shards(&self, vhost: &str, name: &str) -> Result<Arc<ShardRoutes>, CommandError> {
        self.catalog.shards(&self.queues, vhost, name)
    }

    /// The streams that an exchange is bound to, in the order of their partitions.
    ///
    /// # Errors
    /// If there is no such exchange.
    pub fn partitions(&self, vhost: &str, exchange: &str) -> Result<Vec<Partition>, CommandError> {
        let bound = self.catalog.bound_streams(vhost, exchange)?;
        Ok(bound.into_iter().map(|(_, _, partition)| partition).collect())
    }

    fn change_super_stream(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        vhost: &Arc<str>,
        name: &Arc<str>,
        op: StreamOp,
    ) -> Result<Reply, CommandError> {
        let (mark, facts) = (self.turn.proposals.mark(), self.turn.proposals.facts_len());
        self.catalog.begin_change(session);
        let mut declarations = self.declarations();
        let result = match op {
            StreamOp::CreateSuperStream(new) => {
                declarations.create_super_stream(ledger, session, vhost, name, *new)
            }
            StreamOp::SetShards(map) => declarations.set_shards(ledger, session, vhost, name, *map),
            StreamOp::DeleteSuperStream(streams) => {
                declarations.delete_super_stream(vhost, name, &streams)
            }
            other => unreachable!("{other:?} changes no super stream"),
        };
        self.catalog.note_super_stream_settings(&self.turn, ledger, facts);
        self.catalog.end_change(&mut self.turn, facts);
        self.clean_up_deleted_queues();
        self.sessions.follow_facts_since(&self.turn, mark, session);
        result.map(|()| Reply::Ok)
    }

    /// Appends each record to the open shard that owns its hash key.
    fn put(
        &mut self,
        ledger: &Ledger,
        session: SessionId,
        vhost: &str,
        name: &str,
        batch: &Arc<Batch>,
        hash_keys: &[u128],
    ) -> Result<Vec<Placed>, CommandError> {
        if hash_keys.len() != batch.records.len() {
            return Err(CommandError::Invalid("each record needs one hash key".to_owned()));
        }
        let routes = self.catalog.shard_routes(vhost, name)?;
        let timeline = ledger.timeline();
        let (mut placed, mut rest) = (Vec::new(), hash_keys);
        while let Some(first) = rest.first() {
            let is_open = |id| {
                self.queues.get(id).and_then(|q| q.stream()).is_some_and(|s| !s.control.is_closed)
            };
            let Some(shard) = routes.owner(*first).filter(|shard| is_open(shard.id)) else {
                let text = format!("super stream '{name}' has no open partition for the key");
                return Err(CommandError::Precondition(text));
            };
            let len = 1 + rest[1..].iter().take_while(|key| shard.range.contains(key)).count();
            placed.push(Placed {
                shard: shard.number,
                id: shard.id,
                first: 0,
                len: len as u32,
                timeline,
            });
            rest = &rest[len..];
        }
        for run in &placed {
            self.catalog.ensure_policies(&self.turn, &mut self.queues, run.id);
        }
        self.router().check_space(Arrival::Append, batch)?;
        self.ingress().append_to_shards(session, batch, &mut placed);
        Ok(placed)
    }
}
