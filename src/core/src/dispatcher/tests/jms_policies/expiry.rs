//! Messages that expire behind the head of their queue.

use std::sync::Arc;

use isthmus_model::{Batch, Command, EncodingId, Publish};

use super::*;

fn scanned_every(ms: i64) -> Rig {
    let keys = [("expiry-scan-period", Value::Int(ms)), ("expiry-queue", text("dead"))];
    with_policy("^q$", &keys, &["q"])
}

#[test]
fn without_a_policy_the_messages_of_rabbitmqs_clients_wait_for_the_head() {
    let mut rig = with_policy("^other", &[("max-length", Value::Int(1))], &["q"]);
    rig.publish("anna", [durable("q", "head")]);
    for encoding in [EncodingId::AMQP_0_9_1, EncodingId::OPENWIRE, EncodingId::AMQP_1_0] {
        let one = Arc::unwrap_or_clone(batch([durable("q", "late").ttl_ms(10)]));
        let batch = Arc::new(Batch { encoding, ..one });
        rig.ask("anna", |token| {
            Command::Publish(Publish { token, batch, transaction: None, independent: false })
        });
    }
    rig.run();
    wait(&mut rig, 29_000);
    assert_eq!(rig.counts("q"), (4, 0));
    wait(&mut rig, 1000);
    assert_eq!(rig.counts("q"), (3, 0));
}

#[test]
fn a_new_leader_finds_expired_messages_in_pages() {
    let mut rig = scanned_every(1000);
    let ttls = [("a", 60_000), ("b", 500), ("c", 60_000), ("d", 1500)];
    rig.publish("anna", ttls.map(|(body, ms)| durable("q", body).ttl_ms(ms)));
    rig.run();
    rig.page_out(1000, 0, |_, _| false);
    assert!(rig.pages() > 0);
    fail_over(&mut rig);
    for expired in ["b", "d"] {
        wait(&mut rig, 1000);
        assert_eq!(rig.drain("dead"), [expired]);
    }
    fail_over(&mut rig);
    assert_eq!(rig.drain("q"), ["a", "c"]);
}

#[test]
fn a_scan_is_bounded_by_the_messages_that_stay() {
    for (period, staying, left) in [(1000, 1, 1), (1000, 1000, 2500), (0, 1, 1501)] {
        let mut rig = scanned_every(period);
        rig.publish("anna", numbered("q", staying));
        rig.publish("anna", numbered("q", 1500).into_iter().map(|message| message.ttl_ms(10)));
        rig.run();
        wait(&mut rig, 1000);
        wait(&mut rig, 1);
        assert_eq!(rig.counts("q"), (left, 0));
    }
}
