//! Last-value queues.

use std::collections::BTreeMap;

use isthmus_model::Outcome;
use proptest::prelude::*;

use super::*;
use crate::testing::cases;

const LAST_VALUE: [(&str, Value); 1] = [("last-value-queue", Value::Bool(true))];

fn keyed(message: Message, key: impl std::fmt::Display) -> Message {
    message.head(format!("_AMQ_LVQ_NAME={key}"))
}

#[test]
fn a_policy_compacts_a_backlog_in_pages() {
    let mut rig = with_policy("^other", &LAST_VALUE, &["q"]);
    rig.publish("anna", [durable("q", "no key")]);
    rig.publish("anna", (0..5000).map(|n| keyed(durable("q", n.to_string()), n % 2)));
    rig.run();
    rig.page_out(1000, 0, |_, _| false);
    rig.limit_pages(2000);
    rig.open("anna");
    rig.set("anna", SettingKind::Policy, "p", Some(policy("^q", &LAST_VALUE)));
    rig.propose();
    rig.commit();
    assert_eq!(rig.drain("q"), ["no key", "4998", "4999"]);
    assert_eq!(rig.discarded(), [("replaced", 4998)]);
}

#[test]
fn the_order_of_a_publisher_counts_whatever_is_persistent() {
    let mut rig = with_policy("^q", &LAST_VALUE, &["q"]);
    let messages = [durable("q", "1"), transient("q", "2"), durable("q", "3")];
    rig.publish("anna", messages.map(|message| keyed(message, "k")));
    rig.run();
    assert_eq!(rig.drain("q"), ["3"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(60)))]

    /// Delivered messages are never replaced. Once they are back, the newest of each key is left.
    #[test]
    fn the_newest_unsettled_message_of_each_key_is_left(
        ops in proptest::collection::vec((0u8..9, 0u8..4), 1..50),
    ) {
        let mut rig = with_policy("^q", &LAST_VALUE, &["q"]);
        let (mut ready, mut held) = (BTreeMap::<u8, usize>::new(), Vec::<Got>::new());
        let put = |ready: &mut BTreeMap<u8, usize>, n: usize| {
            ready.entry(ops[n].1).and_modify(|old| *old = n.max(*old)).or_insert(n);
        };
        for (n, (op, key)) in ops.iter().enumerate() {
            match op {
                0..4 => {
                    rig.publish("anna", [keyed(durable("q", n.to_string()), key)]);
                    put(&mut ready, n);
                }
                4 => {
                    rig.attach("anna", getting(n as u64, "q"));
                    rig.run();
                    let got = rig.got("anna");
                    let oldest = ready.values().min().copied();
                    prop_assert_eq!(bodies(&got), Vec::from_iter(oldest.map(|n| n.to_string())));
                    ready.retain(|_, n| Some(*n) != oldest);
                    held.extend(got);
                }
                5 | 6 => {
                    let outcome = if *op == 5 { Outcome::Accept } else { Outcome::Requeue };
                    let got = held.pop();
                    rig.settle("anna", outcome, &got);
                    got.iter().filter(|_| *op == 6).for_each(|got| put(&mut ready, got.body.parse().unwrap()));
                }
                7 => rig.page_out(100, 0, |_, _| false),
                _ => {
                    fail_over(&mut rig);
                    held.drain(..).for_each(|got| put(&mut ready, got.body.parse().unwrap()));
                }
            }
            rig.run();
            prop_assert_eq!(rig.counts("q"), (ready.len() as u64, held.len() as u64));
        }
        let mut left: Vec<usize> = ready.into_values().collect();
        left.sort_unstable();
        prop_assert_eq!(rig.drain("q"), left.iter().map(usize::to_string).collect::<Vec<_>>());
    }
}
