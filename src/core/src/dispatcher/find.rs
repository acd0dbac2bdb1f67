//! Finding queues by a pattern of their names, over several turns if there are many.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::{CommandError, Lifetime, QueueDef, QueueId, Reply, SessionId, Token};

use super::Dispatcher;
use super::commands::{GoesOn, Request};
use super::definitions::is_own;
use crate::Ledger;
use crate::topology::KeyPattern;

/// Queues that a pattern may match.
const FOUND_MAX: usize = 1000;

/// Results that are kept at the most.
const KEPT_MAX: usize = 1000;

/// A virtual host and a pattern.
type Asked = (Arc<str>, Arc<str>);

/// The results of earlier searches. Wildcard consumers repeat theirs all the time.
#[derive(Debug, Default)]
pub(super) struct Searches {
    results: BTreeMap<Asked, Vec<Arc<str>>>,
    /// How often the results were discarded.
    version: u64,
}

impl Searches {
    /// A queue was declared or deleted.
    pub(super) fn queue_changed(&mut self, def: &QueueDef) {
        if may_be_found(def) {
            self.results.clear();
            self.version += 1;
        }
    }
}

fn may_be_found(def: &QueueDef) -> bool {
    !matches!(def.lifetime, Lifetime::Exclusive(_)) && !is_own(def)
}

fn reply(pattern: &str, found: &[Arc<str>]) -> Result<Reply, CommandError> {
    if found.len() > FOUND_MAX {
        let text =
            format!("more than {FOUND_MAX} queues match '{pattern}'; use a narrower pattern");
        return Err(CommandError::Limit(text));
    }
    Ok(Reply::Names(found.to_vec()))
}

/// A search in progress.
#[derive(Debug)]
pub(super) struct QueueSearch {
    token: Token,
    asked: Asked,
    pattern: KeyPattern,
    /// [`Searches::version`] when it began.
    version: u64,
    /// Queues that are still to be looked at.
    left: Vec<QueueId>,
    found: Vec<Arc<str>>,
}

impl Dispatcher {
    /// Begins to search the queues of a session's virtual host.
    pub(super) fn find_queues(&mut self, ledger: &Ledger, id: SessionId, token: Token, key: &str) {
        let parsed = self.vhost_of(id).and_then(|vhost| Ok((vhost, KeyPattern::new(key)?)));
        let (asked, pattern): (Asked, _) = match parsed {
            Ok((vhost, pattern)) => ((vhost, key.into()), pattern),
            Err(error) => return self.answer(ledger, id, token, Err(error)),
        };
        if let Some(result) = self.searches.results.get(&asked).map(|found| reply(key, found)) {
            return self.answer_committed(ledger, id, token, result);
        }
        let (version, left) = (self.searches.version, self.queues.keys().copied().collect());
        let search = QueueSearch { token, asked, pattern, version, left, found: Vec::new() };
        self.go_on_finding(ledger, id, Box::new(search));
    }

    /// Looks at as many queues as one turn may, and answers after the last.
    pub(super) fn go_on_finding(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        mut search: Box<QueueSearch>,
    ) {
        while search.found.len() <= FOUND_MAX
            && let Some(next) = search.left.pop()
        {
            if let Some(queue) = self.queues.get(&next)
                && queue.vhost == search.asked.0
                && may_be_found(&queue.def)
                && search.pattern.matches(&queue.def.name)
            {
                search.found.push(Arc::clone(&queue.def.name));
            }
            self.budget.add_steps(1);
            if self.has_gathered_enough() {
                return self.go_on_later(id, Request::FindQueues(search), GoesOn::NextTurn);
            }
        }
        let QueueSearch { token, asked, version, mut found, .. } = *search;
        found.sort_unstable();
        self.answer_committed(ledger, id, token, reply(&asked.1, &found));
        if version == self.searches.version && self.searches.results.len() < KEPT_MAX {
            self.searches.results.insert(asked, found);
        }
    }
}
