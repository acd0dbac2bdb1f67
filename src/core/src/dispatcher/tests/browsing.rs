//! Browsers that see unsettled messages, and the balance of sticky groups.

use std::collections::BTreeSet;

use isthmus_model::{Attach, AttachMode, Credit, Outcome, TopologyChange, Value};
use proptest::prelude::*;

use super::rig::*;

fn with_queue(priority_max: Option<u8>) -> Rig {
    let mut rig = Rig::new();
    for name in ["anna", "ben", "cleo"] {
        rig.open(name);
    }
    let def = queue_with("q", |options| options.priority_max = priority_max);
    rig.topology("anna", TopologyChange::DeclareQueueFor { def, uses: Vec::new() });
    rig.run();
    rig
}

fn up_to(total: u64) -> Credit {
    Credit::UpTo { total, drain: true }
}

fn browser(credit: Credit) -> Attach {
    let arguments = table(&[(Attach::BROWSES_UNSETTLED, Value::Bool(true))]);
    Attach { mode: AttachMode::Browse, look: true, credit, arguments, ..consuming(1, "q") }
}

#[test]
fn a_browser_is_drained_only_after_the_held_messages() {
    let mut rig = with_queue(None);
    rig.attach("anna", consuming(1, "q"));
    rig.publish("anna", numbered("q", 2000));
    rig.run();
    let held = bodies(&rig.got("anna"));
    rig.page_out(1000, 0, |_, _| false);
    rig.attach("ben", browser(up_to(5000)));
    rig.run();
    let outputs = rig.outputs("ben");
    assert_eq!(bodies(&outputs.iter().flat_map(Got::of).collect::<Vec<_>>()), held);
    let last = outputs.last().map(in_words);
    assert_eq!(last.as_deref(), Some("consumer 1: credit 0, drained, 0 ready"));
    assert_eq!(rig.counts("q"), (0, 2000));
}

#[test]
fn a_new_group_does_not_wait_for_a_consumer_without_credit() {
    let mut rig = with_queue(None);
    let groups = |from: u32, to: u32| {
        (from..to).map(|n| durable("q", "m").head(format!(".group_id=g{n}"))).collect::<Vec<_>>()
    };
    rig.attach("anna", consuming(1, "q"));
    rig.publish("anna", groups(0, 10));
    rig.run();
    rig.attach("ben", consuming(1, "q"));
    rig.attach("cleo", prefetching(1, "q", 2));
    rig.publish("anna", groups(10, 26));
    rig.run();
    assert_eq!(["anna", "ben", "cleo"].map(|name| rig.got(name).len()), [12, 12, 2]);
}

proptest! {
    /// While it browses, a consumer takes, requeues and accepts messages.
    #[test]
    fn a_browser_sees_each_message_once_and_in_order(
        priorities in proptest::collection::vec(0u8..3, 1..40),
        has_priorities: bool,
        steps in proptest::collection::vec((0u64..4, 0u32..5, 0usize..40, any::<bool>()), 0..20),
    ) {
        let mut rig = with_queue(has_priorities.then_some(9));
        let message = |(n, priority): (usize, &u8)| durable("q", n.to_string()).priority(*priority);
        rig.publish("anna", priorities.iter().enumerate().map(message));
        rig.attach("anna", prefetching(1, "q", 5));
        rig.attach("ben", browser(up_to(0)));
        let (mut total, mut held, mut accepted) = (0, Vec::new(), BTreeSet::new());
        for (credit, prefetch, at, accepts) in steps {
            rig.run();
            held.extend(rig.got("anna"));
            if !held.is_empty() {
                let one = [held.remove(at % held.len())];
                accepted.extend(bodies(&one).into_iter().filter(|_| accepts));
                rig.settle("anna", if accepts { Outcome::Accept } else { Outcome::Requeue }, &one);
            }
            rig.credit("anna", 1, Credit::Window { limit: Some(prefetch * 3), shared: None });
            rig.run();
            total += credit;
            rig.credit("ben", 1, up_to(total));
        }
        rig.run();
        rig.credit("ben", 1, up_to(1000));
        rig.run();
        let mut expected: Vec<usize> = (0..priorities.len()).collect();
        expected.sort_by_key(|n| has_priorities.then_some(std::cmp::Reverse(priorities[*n])));
        let seen = bodies(&rig.got("ben"));
        let expected = expected.iter().map(usize::to_string);
        let expected: Vec<_> = expected.filter(|n| seen.contains(n) || !accepted.contains(n)).collect();
        prop_assert_eq!(seen, expected);
    }
}
