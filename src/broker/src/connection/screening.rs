//! Checks the topic of each delivery against the user's read permissions: all of them with
//! [`DeliveryChecks`](crate::DeliveryChecks), and otherwise those of subscriptions that have ended.

use std::collections::VecDeque;
use std::task::Context;

use isthmus_contract::{Event, TopicSubscriber};
use isthmus_model::{Action, Delivery, Resource};

use super::Connection;
use crate::access::{Denied, PendingCheck};

/// Deliveries that are not checked yet, in order.
#[derive(Default)]
pub(super) struct Screening {
    deliveries: VecDeque<Delivery>,
    /// A query to the backend about the first message.
    asking: Option<PendingCheck>,
}

impl Connection {
    /// Whether `deliveries` must pass [`Connection::screen`].
    pub(super) fn must_screen(&mut self, deliveries: &[Delivery]) -> bool {
        // Deliveries that wait must not be overtaken.
        self.is_screening()
            || self.screens_deliveries()
            || self.session.topic_subscriber().is_some_and(|subscriber| {
                deliveries.iter().any(|delivery| has_leftovers(subscriber, delivery))
            })
    }

    /// Whether every delivery is checked.
    pub(super) fn screens_deliveries(&mut self) -> bool {
        self.common.delivery_checks.is_some() && self.session.topic_subscriber().is_some()
    }

    /// Whether deliveries wait for a backend.
    pub(super) fn is_screening(&self) -> bool {
        self.rare.as_ref().is_some_and(|rare| rare.screening.is_some())
    }

    /// Hands the session the messages that its user may read, and has it settle the others.
    pub(super) fn screen(&mut self, cx: &mut Context<'_>, deliveries: Vec<Delivery>) {
        self.rare().screening.get_or_insert_default().deliveries.extend(deliveries);
        self.poll_screening(cx);
    }

    /// Continues with the deliveries that wait. Returns whether any were decided.
    pub(super) fn poll_screening(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(mut screening) = self.rare.as_mut().and_then(|rare| rare.screening.take()) else {
            return false;
        };
        let (mut allowed, mut moved) = (Vec::new(), false);
        while screening.asking.as_mut().is_none_or(|asking| asking.as_mut().poll(cx).is_ready()) {
            screening.asking = None;
            let (Some(access), Some(subscriber), Some(delivery)) = (
                &mut self.access,
                self.session.topic_subscriber(),
                screening.deliveries.front_mut(),
            ) else {
                break;
            };
            let key = delivery.routing_key(0);
            let exchange = subscriber.exchange_of(key);
            let checked = if subscriber.may_deliver_leftovers(delivery.consumer)
                && subscriber.is_leftover(key)
            {
                let checked = access.check(Action::Read, Resource::Exchange(exchange));
                checked.and_then(|()| access.check_delivery(exchange, key))
            } else if self.common.delivery_checks.is_some() {
                access.check_delivery(exchange, key)
            } else {
                Ok(())
            };
            let checked = match checked {
                Ok(()) => Ok(()),
                Err(Denied::Refused(error)) => Err(error),
                Err(Denied::Pending(asking)) => {
                    screening.asking = Some(asking);
                    continue;
                }
            };
            // A command or a recheck that waits for the backend still needs the answers that it has.
            let is_rechecking = self.rare.as_ref().is_some_and(|rare| rare.recheck.is_some());
            if self.held.is_none() && !is_rechecking {
                access.decided();
            }
            moved = true;
            let len =
                1 + (1..delivery.len).take_while(|at| delivery.routing_key(*at) == key).count();
            let run = split_off(delivery, len as u32);
            if delivery.len == 0 {
                screening.deliveries.pop_front();
            }
            match checked {
                Ok(()) => allowed.push(run),
                // Neither lost nor leaked: unsettled messages return to their queues.
                Err(error) if error.is_temporary() => {
                    subscriber.check_failed(&error);
                    return true;
                }
                Err(_) => subscriber.withhold(&run),
            }
        }
        if screening.asking.is_some() {
            self.rare().screening = Some(screening);
        }
        if !allowed.is_empty() {
            let now = self.now();
            self.session.handle_event(now, Event::Deliveries(allowed));
        }
        moved
    }
}

fn has_leftovers(subscriber: &dyn TopicSubscriber, delivery: &Delivery) -> bool {
    let mut previous = None;
    subscriber.may_deliver_leftovers(delivery.consumer)
        && (0..delivery.len)
            .map(|offset| delivery.routing_key(offset))
            .any(|key| previous.replace(key) != Some(key) && subscriber.is_leftover(key))
}

/// Takes the first `len` messages off `delivery`.
fn split_off(delivery: &mut Delivery, len: u32) -> Delivery {
    let run = Delivery { len, ..delivery.clone() };
    delivery.first += u64::from(len);
    delivery.record += len;
    delivery.len -= len;
    run
}
