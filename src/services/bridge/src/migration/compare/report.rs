//! Puts differences into words, and decides which of them keep the old broker on.

use isthmus_api::drift::{Drift, DriftItem};
use isthmus_contract::jms::virtual_topic;

use super::differences::{Difference, How, Side, causes, tags};
use super::inventory::{Id, Object};
use super::{Comparison, Pair};

impl Difference {
    pub(super) fn describe(&self) -> String {
        let id = &self.id;
        match self.how {
            How::OnlyAt(Side::Old) => format!("{id} exists only at the old broker"),
            How::OnlyAt(Side::Here) => format!("{id} exists only here"),
            How::DeletedAt(Side::Old) => {
                format!("{id} was deleted at the old broker, but not here")
            }
            How::DeletedAt(Side::Here) => {
                format!("{id} was deleted here, but not at the old broker")
            }
            How::Differs(property) => format!("{id} differs in '{property}'"),
        }
    }
}

impl Comparison {
    /// Whether a difference blocks the switch-off; `None` if it is not worth reporting.
    fn blocks(&self, pair: &Pair<'_>, Difference { id, how }: &Difference) -> Option<bool> {
        let is_administrator = |user: &str| {
            let found = self.here.0.get(&Id::User(user.into()));
            matches!(found, Some(Object::Setting(it)) if tags(it).contains("administrator"))
        };
        match (id, how) {
            (Id::Queue(_) | Id::Exchange(_), How::OnlyAt(Side::Here)) => None,
            // Isthmus has an administrator of its own.
            (_, How::OnlyAt(Side::Here)) => {
                (!id.user().is_some_and(is_administrator)).then_some(false)
            }
            // Applications declare these again whenever they connect.
            (_, How::OnlyAt(_)) if self.is_transient(id) => Some(false),
            // Clients create JMS queues by using them, but a virtual topic fills only existing ones.
            (Id::Queue(name), _) if pair.is_activemq() && virtual_topic(name).is_none() => None,
            // Plans narrow access on purpose, and a refused client notices it.
            (_, How::Differs(_)) => Some(id.user().is_none()),
            _ => Some(!id.user().is_some_and(|user| pair.logs_in_as(user))),
        }
    }

    /// The report, with at most `items_max` items.
    pub(super) fn drift(&self, pair: &Pair<'_>, items_max: usize) -> Drift {
        let mut all: Vec<_> = causes(&self.differences)
            .filter_map(|difference| Some((self.blocks(pair, difference)?, difference)))
            .collect();
        all.sort_by_key(|(blocks, _)| !blocks);
        let item = |(blocks, difference): &(bool, &Difference)| DriftItem {
            text: difference.describe(),
            blocks: *blocks,
        };
        Drift {
            count: all.len(),
            blocking: all.iter().filter(|(blocks, _)| *blocks).count(),
            items: all.iter().take(items_max).map(item).collect(),
            error: self.settings_error.clone(),
            ..pair.no_drift()
        }
    }
}
