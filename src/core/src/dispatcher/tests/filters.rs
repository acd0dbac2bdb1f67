//! Filters and marks on bindings.

use std::cell::Cell;
use std::sync::Arc;

use isthmus_model::binding::{MARK, SELECTOR};
use isthmus_model::{
    Batch, BindingDef, BindingFilter, BindingFilters, Command, ExchangeDef, ExchangeKind, Filtered,
    Outcome, Publish, Table, TopologyChange, Value,
};
use proptest::prelude::*;

use super::rig::*;
use crate::Fact;
use crate::filtering::Readers;

thread_local! {
    /// How often filters have parsed a body.
    static PARSED: Cell<usize> = const { Cell::new(0) };
}

/// Passes messages whose body contains this text.
#[derive(Debug)]
struct Contains(String);

impl BindingFilter for Contains {
    fn passes(&self, message: &mut Filtered<'_>) -> bool {
        let body = message.parsed(|_, batch, record| {
            PARSED.set(PARSED.get() + 1);
            String::from_utf8_lossy(batch.body(record)).into_owned()
        });
        body.contains(&self.0)
    }
}

fn compile(arguments: &Table) -> Result<Arc<dyn BindingFilter>, String> {
    let text = arguments.get(SELECTOR).and_then(Value::as_str).ok_or("it must be text")?;
    Ok(Arc::new(Contains(text.to_owned())))
}

pub(super) const FILTERS: BindingFilters = BindingFilters(&[(SELECTOR, compile)]);

fn subscription(to: &str, argument: &str, text: &str) -> BindingDef {
    let arguments = table(&[(argument, Value::String(text.into()))]);
    BindingDef { arguments, ..binding("amq.topic", "news", to) }
}

fn subscribe(rig: &mut Rig, to: &str, argument: &str, text: &str) {
    rig.declare("anna", queue(to));
    rig.topology("anna", TopologyChange::Bind(subscription(to, argument, text)));
    rig.run();
}

fn news(body: &str) -> Message {
    durable("news", body).through("amq.topic")
}

fn opened() -> Rig {
    let mut rig = Rig::new();
    rig.open("anna");
    rig
}

/// A batch as its publisher's task hands it over.
fn prefiltered(rig: &Rig, messages: impl IntoIterator<Item = Message>) -> Arc<Batch> {
    let batch = batch(messages);
    let readers = Readers {
        encodings: rig.options().encodings,
        filters: FILTERS,
        context: Default::default(),
    };
    readers.prefilter(rig.dispatcher.topology(), VHOST, &batch);
    batch
}

fn publish(rig: &mut Rig, batch: &Arc<Batch>) {
    let (batch, transaction) = (Arc::clone(batch), None);
    rig.ask("anna", |token| {
        Command::Publish(Publish { token, batch, transaction, independent: false })
    });
    rig.run();
}

/// Takes the messages of a queue, and returns their marks.
fn marks(rig: &mut Rig, of: &str) -> Vec<String> {
    rig.open("reader");
    rig.attach("reader", taking(1, of));
    rig.run();
    let mark = |got: Got| got.annotations.and_then(|a| a.mark.clone()).unwrap_or_default();
    rig.got("reader").into_iter().map(|got| mark(got).to_string()).collect()
}

#[test]
fn bodies_are_parsed_once_and_not_in_the_turn() {
    let mut rig = opened();
    (0..70).for_each(|n| subscribe(&mut rig, &format!("q{n}"), SELECTOR, &format!("<{n}>")));
    PARSED.set(0);
    let batch = prefiltered(&rig, ["<0> a", "<0> b", "<69>", "none"].map(news));
    assert_eq!(PARSED.take(), 4);
    publish(&mut rig, &batch);
    assert_eq!(PARSED.take(), 0);
    assert!(batch.verdicts.get().is_none(), "verdicts do not stay in queues");
    assert_eq!(rig.drain("q0"), ["<0> a", "<0> b"]);
    assert_eq!(rig.drain("q69"), ["<69>"]);
    assert!((1..69).all(|n| rig.counts(&format!("q{n}")) == (0, 0)));
}

#[test]
fn dead_letters_and_delayed_messages_are_filtered_and_marked() {
    let mut rig = opened();
    subscribe(&mut rig, "filtered", SELECTOR, "yes");
    subscribe(&mut rig, "marked", MARK, "m");
    rig.declare("anna", queue_with("news", |o| o.dead_letter_exchange = Some("amq.topic".into())));
    rig.publish("anna", ["dead yes", "dead no"].map(|body| durable("news", body).ttl_ms(5)));
    rig.publish("anna", ["late yes", "late no"].map(|b| news(b).head("x-delay=50").delayed()));
    rig.run();
    rig.page_out(1000, 0, |_, _| false);
    for ms in [10, 100] {
        rig.crash();
        rig.advance_ms(ms);
        rig.run();
    }
    rig.crash();
    assert_eq!(rig.drain("filtered"), ["dead yes", "late yes"]);
    assert_eq!(marks(&mut rig, "marked"), ["m"; 4]);
}

#[test]
fn copies_with_different_marks_share_one_body_in_the_log() {
    let mut rig = opened();
    subscribe(&mut rig, "a", MARK, "one");
    subscribe(&mut rig, "b", MARK, "one");
    let before = rig.facts().len();
    publish(&mut rig, &batch([news("1")]));
    assert!(matches!(rig.facts()[before..], [Fact::Enqueue { .. }]));
    subscribe(&mut rig, "c", MARK, "two");
    subscribe(&mut rig, "raw", "other", "");
    let before = rig.facts().len();
    publish(&mut rig, &batch([news("2")]));
    let facts = rig.facts();
    let [Fact::Enqueue { batch, .. }, Fact::Annotate { .. }, Fact::Annotate { .. }] =
        &facts[before..]
    else {
        panic!("{facts:?}");
    };
    assert_eq!(batch.records.len(), 1);
    rig.page_out(1000, 0, |_, _| false);
    rig.crash();
    let all = ["a", "b", "c", "raw"].map(|name| marks(&mut rig, name).join(" "));
    assert_eq!(all, ["one one", "one one", "two", ""]);
}

#[test]
fn the_copies_of_a_publish_share_a_stamp_that_no_other_has() {
    let mut rig = opened();
    subscribe(&mut rig, "a", MARK, "one");
    subscribe(&mut rig, "b", MARK, "two");
    publish(&mut rig, &batch([news("same"), news("same")]));
    rig.page_out(1000, 0, |_, _| false);
    rig.crash();
    rig.open("anna");
    publish(&mut rig, &batch([news("same")]));
    let [a, b] = ["a", "b"].map(|name| {
        let got = rig.taken_now("anna", ten(name)).into_iter();
        got.filter_map(|got| got.annotations?.stamp).collect::<Vec<_>>()
    });
    assert_eq!(a, b);
    assert!(a[0] != a[1] && a[1] != a[2] && a[0] != a[2], "{a:?}");
}

#[test]
fn a_dead_letter_keeps_its_mark() {
    let mut rig = opened();
    rig.declare("anna", queue("dead"));
    rig.declare("anna", queue_with("q", |o| dead_letters_to(o, "dead")));
    rig.topology("anna", TopologyChange::Bind(subscription("q", MARK, "m")));
    rig.attach("anna", consuming(1, "q"));
    publish(&mut rig, &batch([news("1"), transient("news", "2").through("amq.topic")]));
    let got = rig.got("anna");
    rig.settle("anna", Outcome::Reject, &got);
    rig.run();
    assert_eq!(marks(&mut rig, "dead"), ["m", "m"]);
}

#[test]
fn what_no_filter_passes_goes_to_the_alternate_exchange() {
    let mut rig = opened();
    let arguments = table(&[("alternate-exchange", Value::String("amq.fanout".into()))]);
    rig.declare_exchange("anna", ExchangeDef { arguments, ..exchange("x", ExchangeKind::Direct) });
    rig.declare("anna", queue("q"));
    rig.declare("anna", queue("rest"));
    rig.bind("anna", "amq.fanout", "", "rest");
    let def = BindingDef { source: "x".into(), ..subscription("q", SELECTOR, "yes") };
    rig.topology("anna", TopologyChange::Bind(def));
    publish(&mut rig, &batch(["yes", "no"].map(|body| news(body).through("x"))));
    assert_eq!([rig.drain("q"), rig.drain("rest")], [["yes"], ["no"]]);
}

#[test]
fn wrong_filters_and_marks_are_refused() {
    let mut rig = opened();
    subscribe(&mut rig, "q", SELECTOR, "");
    rig.heard("anna");
    for name in [SELECTOR, MARK, isthmus_model::binding::FILTER_POLICY] {
        let arguments = table(&[(name, Value::Int(1))]);
        let def = BindingDef { arguments, ..binding("amq.topic", "news", "q") };
        let token = rig.topology("anna", TopologyChange::Bind(def));
        rig.run();
        assert_eq!(rig.heard("anna"), [format!("refused {token}: precondition")]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn bindings_that_change_after_the_prefilter_decide(
        before in prop::collection::vec((0..3usize, "[abc]"), 0..6),
        changes in prop::collection::vec((any::<bool>(), (0..3usize, "[abc]")), 0..4),
        sent in prop::collection::vec("[abc]{0,2}", 1..20),
    ) {
        let (mut rig, names) = (opened(), ["x", "y", "z"]);
        names.iter().for_each(|name| subscribe(&mut rig, name, SELECTOR, "never"));
        before.iter().for_each(|(q, text)| subscribe(&mut rig, names[*q], SELECTOR, text));
        let batch = prefiltered(&rig, sent.iter().map(|body| news(body)));
        let mut bound = before;
        for (binds, change) in changes {
            let def = subscription(names[change.0], SELECTOR, &change.1);
            let ask = if binds { TopologyChange::Bind } else { TopologyChange::Unbind };
            rig.topology("anna", ask(def));
            bound.retain(|other| *other != change);
            bound.extend(binds.then_some(change));
        }
        publish(&mut rig, &batch);
        for (at, name) in names.into_iter().enumerate() {
            let mut expected = sent.clone();
            expected.retain(|body| bound.iter().any(|(q, text)| *q == at && body.contains(text)));
            prop_assert_eq!(rig.drain(name), expected);
        }
    }
}
