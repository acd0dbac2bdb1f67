//! The messages that subscriptions have dropped, in the record of losses.

use std::sync::Arc;

use isthmus_broker::Settings;
use isthmus_broker::losses::Row;
use isthmus_model::loss::{Loss, LossReason, Subject, SubjectKind};

use super::subscription::Subscription;
use crate::common::shared::Shared;

fn subject(Subscription { key, .. }: &Subscription) -> Subject {
    Subject::new(SubjectKind::Subscription, &key.vhost, &key.name)
}

/// Records one dropped message. Somebody has asked for that, or it would have been parked.
pub(super) fn record(shared: &Shared, subscription: &Subscription, error: &str) {
    subscription.status.lock().dropped += 1;
    // Single phones and devices fail all the time. Their provider is reported instead.
    if !subscription.protocol.is_mobile() {
        let loss = Loss::new(subject(subscription), LossReason::SnsDiscarded, 1);
        shared.broker.record_loss(loss.with_detail(error));
    }
}

/// The drops that the record has of a subscription.
pub(super) fn recorded(settings: &Settings, subscription: &Subscription) -> u64 {
    let subject = subject(subscription);
    let reasons = [LossReason::SnsUndeliverable, LossReason::SnsDiscarded].into_iter();
    reasons.filter_map(|reason| Row::of(settings, &subject, reason)).map(|row| row.id.total).sum()
}

/// The rows of subscriptions with recent drops, each with its virtual host and topic.
pub(super) fn recent(shared: &Shared, now_ms: u64) -> Vec<((Arc<str>, String), Row)> {
    let settings = shared.broker.settings().borrow().clone();
    let with_topic = |row: Row| {
        let Subject { vhost, kind, name } = &row.loss.subject;
        let (topic, _) = name.split_once(':').filter(|_| *kind == SubjectKind::Subscription)?;
        let topic = (Arc::clone(vhost), topic.to_owned());
        Some((topic, row))
    };
    Row::all(&settings).filter(|row| row.is_recent(now_ms)).filter_map(with_topic).collect()
}
