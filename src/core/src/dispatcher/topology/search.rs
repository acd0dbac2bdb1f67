//! Finding queues by a pattern of their names, over several turns if there are many.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_model::internal::Internal;
use isthmus_model::{CommandError, Lifetime, QueueDef, QueueId, Reply, SessionId, Token};

use super::Declarations;
use super::definitions::is_own;
use crate::dispatcher::sessions::{Request, ResumeOn};
use crate::topology::KeyPattern;

/// Queues that a pattern may match.
const FOUND_MAX: usize = 1000;

/// Results that are kept at the most.
const KEPT_MAX: usize = 1000;

/// A virtual host and a pattern.
type SearchKey = (Arc<str>, Arc<str>);

/// The results of earlier searches. Wildcard consumers repeat theirs all the time.
#[derive(Debug, Default)]
pub(super) struct Searches {
    results: BTreeMap<SearchKey, Vec<Arc<str>>>,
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

/// A wildcard consumer would take messages that a link has yet to forward.
fn is_link_buffer(def: &QueueDef) -> bool {
    matches!(Internal::guess(def), Some(Internal::Bridge | Internal::Federation | Internal::Mesh))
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
pub(crate) struct QueueSearch {
    token: Token,
    key: SearchKey,
    pattern: KeyPattern,
    /// [`Searches::version`] when it began.
    version: u64,
    /// Queues that are still to be looked at.
    left: Vec<QueueId>,
    found: Vec<Arc<str>>,
}

impl Declarations<'_> {
    /// Begins to search the queues of a session's virtual host.
    pub(crate) fn find_queues(&mut self, id: SessionId, token: Token, text: &str) {
        let parsed =
            self.sessions.vhost_of(id).and_then(|vhost| Ok((vhost, KeyPattern::new(text)?)));
        let (key, pattern): (SearchKey, _) = match parsed {
            Ok((vhost, pattern)) => ((vhost, text.into()), pattern),
            Err(error) => return self.sessions.answer(self.turn, id, token, Err(error)),
        };
        if let Some(result) =
            self.catalog.searches.results.get(&key).map(|found| reply(text, found))
        {
            return self.sessions.answer_committed(self.turn, id, token, result);
        }
        let (version, left) = (self.catalog.searches.version, self.queues.ids().collect());
        let search = QueueSearch { token, key, pattern, version, left, found: Vec::new() };
        self.continue_search(id, Box::new(search));
    }

    /// Looks at as many queues as one turn may, and answers after the last.
    pub(crate) fn continue_search(&mut self, id: SessionId, mut search: Box<QueueSearch>) {
        while search.found.len() <= FOUND_MAX
            && let Some(next) = search.left.pop()
        {
            if let Some(queue) = self.queues.get(next)
                && queue.vhost == search.key.0
                && may_be_found(&queue.def)
                && search.pattern.matches(&queue.def.name)
                && (queue.def.name == search.key.1 || !is_link_buffer(&queue.def))
            {
                search.found.push(Arc::clone(&queue.def.name));
            }
            self.turn.budget.add_steps(1);
            if self.turn.is_budget_spent() {
                return self.sessions.suspend(id, Request::FindQueues(search), ResumeOn::NextTurn);
            }
        }
        let QueueSearch { token, key, version, mut found, .. } = *search;
        found.sort_unstable();
        self.sessions.answer_committed(self.turn, id, token, reply(&key.1, &found));
        if version == self.catalog.searches.version
            && self.catalog.searches.results.len() < KEPT_MAX
        {
            self.catalog.searches.results.insert(key, found);
        }
    }
}
