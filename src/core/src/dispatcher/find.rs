//! Finding queues by a pattern of their names, over several turns if there are many.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::{CommandError, Lifetime, QueueId, Reply, SessionId, Token};

use super::Dispatcher;
use super::commands::{GoesOn, Request};
use super::definitions::is_own;
use crate::Ledger;
use crate::topology::KeyPattern;

/// Names in an answer at the most: the first in their order.
const FOUND_MAX: usize = 1000;

/// A search in progress.
#[derive(Debug)]
pub(super) struct QueueSearch {
    token: Token,
    vhost: Arc<str>,
    pattern: KeyPattern,
    /// Queues that are still to be looked at.
    left: Vec<QueueId>,
    found: BTreeSet<Arc<str>>,
}

impl Dispatcher {
    /// Begins to search the queues of a session's virtual host.
    pub(super) fn find_queues(&mut self, ledger: &Ledger, id: SessionId, token: Token, key: &str) {
        let search = self.vhost_of(id).and_then(|vhost| {
            let pattern = KeyPattern::new(key).map_err(CommandError::from)?;
            let left = self.queues.keys().copied().collect();
            Ok(QueueSearch { token, vhost, pattern, left, found: BTreeSet::new() })
        });
        match search {
            Ok(search) => self.go_on_finding(ledger, id, Box::new(search)),
            Err(error) => self.answer(ledger, id, token, Err(error)),
        }
    }

    /// Looks at as many queues as one turn may, and answers after the last.
    pub(super) fn go_on_finding(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        mut search: Box<QueueSearch>,
    ) {
        while !self.has_gathered_enough() {
            let Some(next) = search.left.pop() else {
                let names = Reply::Names(search.found.into_iter().collect());
                return self.answer_committed(ledger, id, search.token, Ok(names));
            };
            self.budget.add_steps(1);
            if let Some(queue) = self.queues.get(&next)
                && queue.vhost == search.vhost
                && !matches!(queue.def.lifetime, Lifetime::Exclusive(_))
                && !is_own(&queue.def)
                && search.pattern.matches(&queue.def.name)
            {
                search.found.insert(Arc::clone(&queue.def.name));
                if search.found.len() > FOUND_MAX {
                    search.found.pop_last();
                }
            }
        }
        self.go_on_later(id, Request::FindQueues(search), GoesOn::NextTurn);
    }
}
