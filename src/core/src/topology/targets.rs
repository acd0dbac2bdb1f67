//! Where bindings lead: counted, persistent sets of queues and exchanges.

use std::sync::Arc;

use isthmus_model::QueueId;

use super::rule::Rule;
use super::tree::Tree;

/// Where a binding leads, with a queue's name resolved.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Queue(QueueId),
    Exchange(Arc<str>),
    /// One of the others, for messages that follow this rule.
    Rule(Arc<Rule>),
}

/// The destinations of some bindings, each with how many of the bindings lead there: several may
/// differ only in what the exchange does not look at.
#[derive(Clone, Debug, Default)]
pub(super) struct Targets {
    queues: QueueCounts,
    /// Exchanges and rules; `None` where there is none, as nearly everywhere.
    others: Option<Arc<Tree<Target, u32>>>,
}

impl Targets {
    /// Counts one binding more to `target`.
    pub(super) fn add(&mut self, target: &Target) {
        match target {
            Target::Queue(id) => self.queues.add(*id),
            Target::Exchange(_) | Target::Rule(_) => {
                let others = Arc::make_mut(self.others.get_or_insert_default());
                match others.get_mut(|each| each.cmp(target)) {
                    Some(count) => *count += 1,
                    None => others.insert(target.clone(), 1),
                }
            }
        }
    }

    /// Counts one binding less to `target`.
    ///
    /// # Panics
    /// If none was counted: the bindings and what routes by them have come apart.
    pub(super) fn remove(&mut self, target: &Target) {
        match target {
            Target::Queue(id) => self.queues.remove(*id),
            Target::Exchange(_) | Target::Rule(_) => {
                let others = Arc::make_mut(self.others.get_or_insert_default());
                let count = others.get_mut(|each| each.cmp(target));
                let Some(count) = count else { panic!("no binding to {target:?} was counted") };
                *count -= 1;
                if *count == 0 {
                    others.remove(|each| each.cmp(target));
                }
                if others.is_empty() {
                    self.others = None;
                }
            }
        }
    }

    /// Whether no binding is counted.
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.others.is_none()
    }

    /// Adds all of them to `reached`.
    pub(super) fn reach<'t>(&'t self, reached: &mut Reached<'t, '_>) {
        if !self.queues.is_empty() {
            reached.any = true;
            self.queues.collect(reached.queues);
        }
        if let Some(others) = &self.others {
            others.for_each(|(target, _)| reached.add(target));
        }
    }
}

/// What a message has reached so far on its way.
pub(super) struct Reached<'t, 'o> {
    /// Queues, in no order and perhaps repeated; the order is restored at the end.
    pub(super) queues: &'o mut Vec<QueueId>,
    /// Exchanges to visit yet, perhaps repeated.
    pub(super) exchanges: Vec<&'t str>,
    /// Whether anything at all was reached since this was last cleared.
    pub(super) any: bool,
    /// Rules that are still to be asked.
    pub(super) rules: Vec<&'t Rule>,
}

impl<'t, 'o> Reached<'t, 'o> {
    /// Nothing but what is in `queues`.
    pub(super) fn new(queues: &'o mut Vec<QueueId>) -> Self {
        Reached { queues, exchanges: Vec::new(), any: false, rules: Vec::new() }
    }

    /// Adds one target.
    pub(super) fn add(&mut self, target: &'t Target) {
        match target {
            Target::Queue(id) => self.queues.push(*id),
            Target::Exchange(name) => self.exchanges.push(name),
            Target::Rule(rule) => return self.rules.push(rule),
        }
        self.any = true;
    }
}

/// A persistent set of queues with counts: what a fanout runs over. A single queue, which is all
/// that most topics have, lies where the set is.
#[derive(Clone, Debug, Default)]
enum QueueCounts {
    #[default]
    None,
    One(QueueId, u32),
    /// It does not become one again before it is empty.
    Many(Tree<QueueId, u32>),
}

impl QueueCounts {
    fn is_empty(&self) -> bool {
        matches!(self, QueueCounts::None)
    }

    fn add(&mut self, id: QueueId) {
        match self {
            QueueCounts::None => *self = QueueCounts::One(id, 1),
            QueueCounts::One(one, count) if *one == id => *count += 1,
            QueueCounts::One(one, count) => {
                let mut tree = Tree::default();
                tree.insert(*one, *count);
                tree.insert(id, 1);
                *self = QueueCounts::Many(tree);
            }
            QueueCounts::Many(tree) => match tree.get_mut(|each| each.cmp(&id)) {
                Some(count) => *count += 1,
                None => tree.insert(id, 1),
            },
        }
    }

    fn remove(&mut self, id: QueueId) {
        let count = match self {
            QueueCounts::One(one, count) if *one == id => Some(count),
            QueueCounts::Many(tree) => tree.get_mut(|each| each.cmp(&id)),
            QueueCounts::None | QueueCounts::One(..) => None,
        };
        let Some(count) = count else { panic!("no binding to queue {id} was counted") };
        *count -= 1;
        if *count > 0 {
            return;
        }
        if let QueueCounts::Many(tree) = self {
            tree.remove(|each| each.cmp(&id));
            if !tree.is_empty() {
                return;
            }
        }
        *self = QueueCounts::None;
    }

    fn collect(&self, out: &mut Vec<QueueId>) {
        match self {
            QueueCounts::None => {}
            QueueCounts::One(one, _) => out.push(*one),
            QueueCounts::Many(tree) => tree.for_each(|(id, _)| out.push(*id)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn ids(counts: &QueueCounts) -> Vec<QueueId> {
        let mut out = Vec::new();
        counts.collect(&mut out);
        out
    }

    proptest! {
        #[test]
        fn matches_an_ordered_map(ops in prop::collection::vec((0u64..400, 0u8..5), 0..3000)) {
            let mut counts = QueueCounts::default();
            let mut model = BTreeMap::<QueueId, u32>::new();
            let mut earlier = Vec::new();
            // The first half mostly grows, the second mostly shrinks.
            for (i, (id, dice)) in ops.iter().enumerate() {
                let id = QueueId(*id);
                let grow = if i < ops.len() / 2 { *dice < 4 } else { *dice < 1 };
                if grow {
                    counts.add(id);
                    *model.entry(id).or_default() += 1;
                } else if let Some(count) = model.get_mut(&id) {
                    counts.remove(id);
                    *count -= 1;
                    if *count == 0 {
                        model.remove(&id);
                    }
                }
                if i % 97 == 0 {
                    earlier.push((counts.clone(), model.clone()));
                }
            }
            earlier.push((counts, model));
            for (counts, model) in &earlier {
                prop_assert_eq!(ids(counts), model.keys().copied().collect::<Vec<_>>());
            }
            let (mut counts, model) = earlier.pop().expect("the last was pushed");
            for (id, count) in model {
                (0..count).for_each(|_| counts.remove(id));
            }
            prop_assert!(counts.is_empty());
        }
    }
}
