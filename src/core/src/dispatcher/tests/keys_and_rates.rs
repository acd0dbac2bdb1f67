//! The policies that order a queue by key, and that limit its delivery rate.

use std::sync::Arc;

use isthmus_model::{
    Attach, AttachMode, Candidate, Filter, LeaseEnd, Outcome, QueueDef, SettingKind, SharedFilter,
    Table, Take, TopologyChange, Value, attributes,
};

use super::rig::*;
use crate::policy::Policy;

fn text(text: &str) -> Value {
    Value::String(text.into())
}

fn policy(pattern: &str, definition: &[(&str, Value)]) -> Table {
    table(&[("pattern", text(pattern)), ("definition", Value::Map(table(definition)))])
}

fn set(rig: &mut Rig, definition: &[(&str, Value)]) {
    let policy = (!definition.is_empty()).then(|| policy("^q$", definition));
    rig.set("admin", SettingKind::Policy, "p", policy);
    assert_eq!(rig.last_answer("admin"), "done");
    rig.run();
}

fn by_key() -> (&'static str, Value) {
    ("order-by-header", text("key"))
}

fn rate(per_second: i64, burst: i64) -> [(&'static str, Value); 2] {
    [("delivery-rate", Value::Int(per_second)), ("delivery-burst", Value::Int(burst))]
}

fn connect(rig: &mut Rig) {
    for name in ["admin", "anna", "ben"] {
        rig.open(name);
    }
}

/// Each message has its key and its number as body. `-` stands for no key.
fn with_keys(def: QueueDef, keys: &str) -> Rig {
    let mut rig = Rig::new();
    connect(&mut rig);
    rig.declare("admin", def);
    let message = |(n, key): (usize, char)| {
        let head = if key == '-' { String::new() } else { format!("key={key}") };
        durable("q", format!("{key}{}", n + 1)).head(head)
    };
    rig.publish("admin", keys.chars().enumerate().map(message));
    rig.run();
    rig
}

fn ordered(keys: &str) -> Rig {
    let mut rig = with_keys(queue("q"), keys);
    set(&mut rig, &[by_key()]);
    rig
}

fn attach(rig: &mut Rig, name: &str, attach: Attach) -> Vec<Got> {
    rig.attach(name, attach);
    rig.run();
    rig.got(name)
}

/// Returns what anna gets next.
fn settle(rig: &mut Rig, outcome: Outcome, got: &[Got]) -> Vec<Got> {
    rig.settle("anna", outcome, got);
    rig.run();
    rig.got("anna")
}

/// Selects the bodies that begin with this letter.
#[derive(Debug)]
struct Initial(u8);

impl Filter for Initial {
    fn wants(&self, candidate: &Candidate<'_>) -> bool {
        candidate.batch.body(candidate.record)[0] == self.0
    }
}

fn selecting(initial: u8, attach: Attach) -> Attach {
    Attach { filter: Some(SharedFilter(Arc::new(Initial(initial)))), ..attach }
}

#[test]
fn a_key_has_one_message_in_flight_also_through_requeues() {
    let mut rig = ordered("aab--ab");
    let got = attach(&mut rig, "anna", consuming(1, "q"));
    assert_eq!(bodies(&got), ["a1", "b3", "-4", "-5"]);
    assert!(got.iter().all(|one| !one.redelivered));
    let stats = rig.dispatcher.queues.get(got[0].queue).unwrap().stats();
    assert_eq!((stats.ready, stats.blocked), (3, 3));
    let again = settle(&mut rig, Outcome::Nack, &got[..1]);
    assert_eq!((bodies(&again), again[0].redelivered), (vec!["a1".to_owned()], true));
    let next = settle(&mut rig, Outcome::Accept, &again);
    assert_eq!((bodies(&next), next[0].redelivered), (vec!["a2".to_owned()], false));
    assert_eq!(bodies(&settle(&mut rig, Outcome::Reject, &next)), ["a6"]);
}

#[test]
fn a_delayed_retry_blocks_only_its_key_also_after_a_failover() {
    let mut rig = with_keys(quorum_queue("q"), "aabb");
    let retry = [("delayed-retry-type", text("all")), ("delayed-retry-min", Value::Int(500))];
    set(&mut rig, &[&retry[..], &[by_key()]].concat());
    let got = attach(&mut rig, "anna", consuming(1, "q"));
    assert!(settle(&mut rig, Outcome::Nack, &got[..1]).is_empty());
    assert_eq!(bodies(&settle(&mut rig, Outcome::Accept, &got[1..])), ["b4"]);
    rig.crash();
    connect(&mut rig);
    assert_eq!(bodies(&attach(&mut rig, "anna", consuming(1, "q"))), ["b4"]);
    rig.advance_ms(500);
    rig.run();
    assert_eq!(bodies(&rig.got("anna")), ["a1"]);
}

#[test]
fn a_key_waits_until_its_acknowledgement_is_committed() {
    let mut rig = ordered("aa");
    let got = attach(&mut rig, "anna", consuming(1, "q"));
    rig.settle("anna", Outcome::Accept, &got);
    rig.dispatch();
    assert!(rig.got("anna").is_empty(), "a failover would bring a1 back");
    rig.run();
    assert_eq!(bodies(&rig.got("anna")), ["a2"]);
}

#[test]
fn a_poll_waits_for_the_commit_that_frees_a_key() {
    for (outcome, next) in [(Outcome::Accept, "a2"), (Outcome::Fail, "a1")] {
        let mut rig = ordered("aa");
        let got = attach(&mut rig, "anna", getting(1, "q"));
        rig.settle("anna", outcome, &got);
        rig.attach("anna", getting(2, "q"));
        rig.dispatch();
        rig.run();
        assert_eq!(bodies(&rig.got("anna")), [next]);
    }
}

#[test]
fn a_long_paged_backlog_of_a_blocked_key_holds_no_other_back() {
    // More than a FIFO queue looks at.
    let mut rig = with_keys(queue("q"), &("a".repeat(121_000) + "bc"));
    rig.page_out(1 << 18, 0, |_, _| true);
    set(&mut rig, &[by_key()]);
    let got = attach(&mut rig, "anna", consuming(1, "q"));
    assert_eq!(bodies(&got), ["a1", "b121001", "c121002"]);
    assert_eq!(bodies(&settle(&mut rig, Outcome::Accept, &got)), ["a2"]);
}

#[test]
fn earlier_deliveries_block_their_keys_and_priorities_return_with_the_policy_s_end() {
    let mut rig = with_keys(queue_with("q", |options| options.priority_max = Some(9)), "abab");
    let held = attach(&mut rig, "anna", prefetching(1, "q", 2));
    rig.detach("anna", 1);
    // The policy applies while this requeue waits for its commit.
    rig.set("admin", SettingKind::Policy, "p", Some(policy("^q$", &[by_key()])));
    rig.propose();
    rig.settle("anna", Outcome::Requeue, &held[1..]);
    rig.commit();
    rig.attach("ben", consuming(1, "q"));
    rig.publish("admin", [durable("q", "a5").head("key=a").priority(5)]);
    rig.run();
    assert_eq!(bodies(&rig.got("ben")), ["b2"]);
    set(&mut rig, &[]);
    let rest = rig.got("ben");
    assert_eq!(bodies(&rest), ["a5", "a3", "b4"]);
    assert!(rest.iter().all(|one| !one.redelivered));
}

#[test]
fn priorities_choose_among_the_first_messages_of_the_keys() {
    let prioritized = ("prioritized-messages", Value::Bool(true));
    for (def, keys) in
        [(quorum_queue("q"), vec![by_key()]), (queue("q"), vec![by_key(), prioritized])]
    {
        // More than are read ahead.
        let mut rig = with_keys(def, &("a".to_owned() + &"-".repeat(400)));
        let urgent = |body: &str, priority| {
            durable("q", body).head(format!("key={}", &body[..1])).priority(priority)
        };
        rig.publish("admin", [urgent("a9", 9), urgent("b6", 6), urgent("b8", 8)]);
        set(&mut rig, &keys);
        rig.publish("admin", [urgent("c7", 7)]);
        rig.run();
        for fails_over in [false, true] {
            if fails_over {
                rig.crash();
                connect(&mut rig);
            }
            let got = attach(&mut rig, "anna", prefetching(1, "q", 4));
            assert_eq!(bodies(&got), ["c7", "b6", "a1", "-2"]);
            if fails_over {
                // The credit returns before the commit that frees the keys.
                let others = settle(&mut rig, Outcome::Accept, &got);
                let next = settle(&mut rig, Outcome::Accept, &others);
                assert_eq!(bodies(&next), ["a9", "b8", "-7", "-8"]);
            }
        }
    }
}

#[test]
fn waiting_receive_requests_and_consumers_share_a_rate() {
    let mut rig = with_keys(queue("q"), &"-".repeat(30));
    set(&mut rig, &rate(10, 1));
    for _ in 0..20 {
        rig.take("admin", Take { wait_ms: 20_000, ..ten("q") });
    }
    let mut consumed = attach(&mut rig, "anna", consuming(1, "q")).len();
    for _ in 0..9 {
        rig.advance_ms(100);
        rig.run();
        consumed += rig.got("anna").len();
    }
    assert_eq!((consumed, rig.taken("admin").len()), (5, 5));
}

#[test]
fn consumers_share_the_keys() {
    let mut rig = ordered(&"abcd".repeat(500));
    rig.attach("anna", consuming(1, "q"));
    assert_eq!(attach(&mut rig, "ben", consuming(1, "q")).len(), 2);
    assert_eq!(rig.got("anna").len(), 2);
}

#[test]
fn selectors_and_receive_requests_keep_the_order_and_operators_see_everything() {
    let mut rig = ordered("ababcc");
    let got = attach(&mut rig, "anna", selecting(b'b', consuming(1, "q")));
    assert_eq!(bodies(&got), ["b2"]);
    let taken = rig.taken_now("ben", ten("q"));
    assert_eq!(bodies(&taken), ["a1", "c5"]);
    rig.change("ben", "q", &taken[..1], LeaseEnd::Delete);
    assert_eq!(bodies(&settle(&mut rig, Outcome::Accept, &got)), ["b4"]);
    assert_eq!(bodies(&rig.taken_now("ben", ten("q"))), ["a3"]);
    let job = selecting(b'c', Attach { look: true, ..consuming(1, "q") });
    assert_eq!(bodies(&attach(&mut rig, "admin", job)), ["c6"]);
}

#[test]
fn the_routing_key_can_be_the_key() {
    let mut rig = with_keys(queue("q"), "ab");
    set(&mut rig, &[("order-by-routing-key", Value::Bool(true))]);
    rig.bind("admin", "amq.topic", "#", "q");
    rig.publish("admin", ["x", "x", "y"].map(|key| durable(key, key).through("amq.topic")));
    assert_eq!(bodies(&attach(&mut rig, "anna", consuming(1, "q"))), ["a1", "x", "y"]);
}

#[test]
fn deliveries_reach_the_rate_and_never_exceed_it() {
    for (per_second, burst, is_ordered) in [(7_i64, 1_i64, false), (19, 1, true), (400, 20, false)]
    {
        let mut rig = with_keys(queue("q"), &"-".repeat(4 * per_second as usize + 100));
        let keys = [&rate(per_second, burst)[..], &[by_key()][..usize::from(is_ordered)]].concat();
        set(&mut rig, &keys);
        rig.attach("anna", taking(1, "q"));
        rig.attach("ben", consuming(1, "q"));
        let (mut times, mut shares, mut now_ms) = (Vec::new(), [0_usize; 3], 0_i64);
        while now_ms <= 4000 {
            if times.len() % 5 == 0 {
                rig.take("admin", Take { max: 2, ..ten("q") });
            }
            rig.run();
            let counts = [rig.got("anna").len(), rig.got("ben").len(), rig.taken("admin").len()];
            shares = std::array::from_fn(|at| shares[at] + counts[at]);
            times.extend(std::iter::repeat_n(now_ms, counts.iter().sum()));
            // Only the dispatcher's own timer drives it.
            let wait_ms = rig.timeout_ms().unwrap();
            rig.advance_ms(wait_ms);
            now_ms += wait_ms as i64;
        }
        for (at, from) in times.iter().enumerate() {
            for (count, to) in (1..).zip(&times[at..]) {
                assert!(1000 * (count - burst) <= per_second * (to - from), "{from} to {to} ms");
            }
        }
        assert!(100 * (times.len() as i64 - burst) >= 95 * 4 * per_second, "{times:?}");
        assert!(shares.iter().all(|share| *share > 0), "{shares:?}");
    }
}

#[test]
fn a_spent_rate_ends_fetches_but_not_browsing_and_lasts_through_a_failover() {
    let mut rig = with_keys(queue("q"), "abcde");
    set(&mut rig, &rate(1, 2));
    let fetched = [1, 2, 3].map(|id| attach(&mut rig, "anna", getting(id, "q")).len());
    assert_eq!(fetched, [1, 1, 0]);
    rig.take("ben", Take { wait_ms: 20_000, ..ten("q") });
    let browser = Attach { mode: AttachMode::Browse, ..taking(1, "q") };
    assert_eq!(bodies(&attach(&mut rig, "admin", browser)), ["c3", "d4", "e5"]);
    rig.advance_ms(1000);
    rig.run();
    assert_eq!((bodies(&rig.taken("ben")), rig.got("anna").len()), (vec!["c3".to_owned()], 0));
    rig.crash();
    connect(&mut rig);
    assert!(attach(&mut rig, "anna", consuming(1, "q")).is_empty());
    set(&mut rig, &[]);
    assert_eq!(rig.got("anna").len(), 4);
}

#[test]
fn settings_that_cannot_work_are_refused() {
    let (yes, slow) = (|key| (key, Value::Bool(true)), || ("delivery-rate", Value::Double(0.5)));
    for (apply_to, definition, expected) in [
        ("all", vec![("order-by-header", text(""))], "must be the name of a header"),
        ("all", vec![by_key(), yes("order-by-routing-key")], "cannot be combined"),
        ("all", vec![by_key(), ("federation-upstream", text("up"))], "cannot be combined"),
        ("all", vec![("delivery-rate", Value::Int(0))], "from 0.001 to 1000000"),
        ("all", vec![("delivery-burst", Value::Int(1))], "needs 'delivery-rate'"),
        ("all", rate(100, 4).to_vec(), "a twentieth of 'delivery-rate'"),
        ("streams", vec![slow()], "does not apply to streams"),
        ("exchanges", vec![by_key()], "does not apply to exchanges"),
        ("topics", vec![by_key()], "does not apply to topics"),
    ] {
        let mut policy = policy("", &definition);
        policy.0.push(("apply-to".to_owned(), text(apply_to)));
        let error = Policy::parse(SettingKind::Policy, &policy).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let mut rig = with_keys(queue("q"), "a");
    let arguments = table(&[("x-queue-type", text("stream"))]);
    rig.declare("admin", QueueDef { arguments, ..queue("log") });
    let attributes = table(&[(attributes::GROUPS, text("strict"))]);
    rig.topology("admin", TopologyChange::DeclareQueueWith { def: queue("fifo"), attributes });
    for (pattern, key, is_accepted) in [
        ("^log$", slow(), false),
        ("^(q|fifo)$", by_key(), false),
        ("^fifo$", slow(), true),
        ("", by_key(), true),
    ] {
        rig.set("admin", SettingKind::Policy, "p", Some(policy(pattern, &[key])));
        assert_eq!(rig.last_answer("admin") == "done", is_accepted, "{pattern}");
    }
}
