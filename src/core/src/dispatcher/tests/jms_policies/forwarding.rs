//! Composite destinations and diverts.

use isthmus_model::{EnqueueOptions, Overflow};

use super::*;

/// `forward-to` for targets that are written as (kind, name, selector).
fn to(targets: &[(&str, &str, &str)], mode: &str) -> [(&'static str, Value); 2] {
    let target = |(kind, name, selector): &(&str, &str, &str)| {
        let mut fields = vec![(*kind, text(name))];
        fields.extend((!selector.is_empty()).then(|| ("selector", text(selector))));
        Value::Map(table(&fields))
    };
    [
        ("forward-to", Value::List(targets.iter().map(target).collect())),
        ("forward-mode", text(mode)),
    ]
}

#[test]
fn the_mode_says_what_the_source_keeps() {
    for (mode, kept) in [("copy", &["red", "blue"][..]), ("divert", &["blue"]), ("only", &[])] {
        let mut rig = with_policy("^q$", &to(&[("queue", "reds", "red")], mode), &["q"]);
        let entries = rig.entries();
        let token = rig.publish("anna", ["red", "blue"].map(|body| durable("q", body).mandatory()));
        rig.run();
        assert_eq!(rig.heard("anna").pop(), Some(done(token)));
        assert_eq!(rig.entries(), entries + 1, "the target and all copies are in one entry");
        fail_over(&mut rig);
        assert_eq!(rig.drain("reds"), ["red"]);
        assert_eq!(rig.drain("q"), kept, "{mode}");
    }
}

#[test]
fn a_cycle_ends_where_it_closes_and_no_queue_gets_two_copies() {
    let mut rig =
        with_policy("^a$", &to(&[("queue", "b", ""), ("queue", "c", "")], "only"), &["a"]);
    set(&mut rig, "b", policy("^b$", &to(&[("queue", "a", ""), ("queue", "d", "")], "only")));
    set(&mut rig, "c", policy("^c$", &to(&[("queue", "d", "")], "only")));
    set(&mut rig, "d", policy("^d$", &to(&[("queue", "e", "")], "only")));
    rig.publish("anna", numbered("a", 1));
    rig.run();
    assert_eq!(["a", "b", "c", "d", "e"].map(|name| rig.counts(name).0), [1, 0, 0, 0, 1]);
}

#[test]
fn one_full_target_refuses_the_message_for_all() {
    let mut rig = with_policy("^q$", &to(&[("queue", "small", "")], "copy"), &["q"]);
    let small = queue_with("small", |options| {
        (options.length_max, options.overflow) = (Some(1), Overflow::RejectPublish);
    });
    rig.declare("anna", small);
    let token = rig.publish("anna", numbered("q", 2));
    rig.run();
    assert_eq!(rig.heard("anna").pop(), Some(format!("done {token} save 1 Full")));
    rig.enqueue("anna", "q", &EnqueueOptions::default(), numbered("q", 1));
    rig.run();
    assert_eq!(["q", "small"].map(|name| rig.counts(name).0), [1, 1]);
}

#[test]
fn every_way_in_is_forwarded_with_the_address_of_its_target() {
    let mut rig = with_policy("^q$", &to(&[("topic", "news", "")], "only"), &["q", "reader"]);
    rig.bind("anna", "amq.topic", "news", "reader");
    rig.bind("anna", "amq.direct", "key", "q");
    rig.publish("anna", [durable("q", "by name"), durable("key", "bound").through("amq.direct")]);
    rig.enqueue("anna", "q", &EnqueueOptions::default(), [durable("q", "enqueued")]);
    rig.publish("anna", [durable("q", "delayed").head("x-delay=50").delayed()]);
    rig.run();
    wait(&mut rig, 2000);
    rig.page_out(1000, 0, |_, _| false);
    fail_over(&mut rig);
    rig.attach("anna", consuming(1, "reader"));
    rig.run();
    let got = rig.got("anna");
    assert_eq!(bodies(&got), ["by name", "bound", "enqueued", "delayed"]);
    for annotations in got.iter().map(|got| got.annotations.as_ref().unwrap()) {
        let address = (annotations.exchange.as_deref(), annotations.routing_key.as_deref());
        assert_eq!(address, (Some("amq.topic"), Some("news")));
    }
    assert_eq!(rig.counts("q"), (0, 0));
}

#[test]
fn a_topic_is_forwarded_by_its_routing_key() {
    let mut rig = with_policy("^x", &[("max-length", Value::Int(1))], &["reader"]);
    let mut of_topics = policy("^news\\.", &to(&[("queue", "archive", "")], "only"));
    of_topics.0.push(("apply-to".into(), text("topics")));
    set(&mut rig, "topics", of_topics);
    rig.bind("anna", "amq.topic", "#", "reader");
    rig.publish("anna", ["news.eu", "other"].map(|key| durable(key, key).through("amq.topic")));
    rig.run();
    assert_eq!([rig.drain("archive"), rig.drain("reader")], [["news.eu"], ["other"]]);
}
