//! What clients publish, with a client and a broker in memory.

use crate::common::Rig;
use isthmus_contract::{CommandError, Event, Session};
use isthmus_model::{Encoding, NO_TTL, PublishRefusal, RecordFlags};
use isthmus_stomp::StompEncoding;

#[test]
fn messages_are_published_in_batches_and_receipts_follow() {
    let mut rig = Rig::accepted("1.2");
    let said = rig.send(
        "SEND\ndestination:/topic/a.b\nreceipt:1\n\none\0\nSEND\ndestination:/topic/c\n\ntwo\0\
         SEND\ndestination:/exchange/x/k\nreceipt:3\n\nthree\0",
    );
    assert_eq!(said, "");
    let published = ["publish amq.topic a.b one", "publish amq.topic c two", "publish x k three"];
    assert_eq!(rig.asked, published);
    assert_eq!(rig.published.len(), 1, "one batch");
    assert_eq!(rig.confirm(&[]), "RECEIPT\nreceipt-id:1\n\n\0\nRECEIPT\nreceipt-id:3\n\n\0\n");
}

#[test]
fn queues_are_declared_once_before_their_first_message() {
    let mut rig = Rig::accepted("1.2");
    rig.send(
        "SEND\ndestination:/queue/q\nx-message-ttl:500\n\na\0SEND\ndestination:/queue/q\n\nb\0",
    );
    assert_eq!(
        rig.asked,
        ["declare q Durable x-message-ttl=Int(500)", "publish  q a", "publish  q b"]
    );
    let record = rig.published[0].1.records[0];
    assert_eq!(record.flags, RecordFlags::MANDATORY, "persistent is false where nothing is said");
    assert_eq!((record.ttl_ms, record.priority), (NO_TTL, 0));
}

#[test]
fn declaring_a_queue_needs_permission_to_use_it() {
    for (frame, uses) in [
        ("SEND\ndestination:/queue/q\n", &["write /q"][..]),
        (
            "SEND\ndestination:/queue/q,/topic/a.b,/exchange/x/k\n",
            &["write /q", "write amq.topic/a.b", "write x/k"],
        ),
        ("SUBSCRIBE\nid:1\ndestination:/queue/q\n", &["read q"]),
        (
            "SUBSCRIBE\nid:1\ndestination:/queue/q,/amq/queue/r,/topic/a\n",
            &["read q", "read r", "read amq.topic/a"],
        ),
        (
            "SUBSCRIBE\nid:s\ndestination:/topic/a\ndurable:true\n",
            &[
                "write stomp-subscription-:s:/topic/a",
                "read amq.topic/a",
                "read stomp-subscription-:s:/topic/a",
            ],
        ),
    ] {
        let mut rig = Rig::accepted("1.2");
        rig.send(&format!("{frame}\n\0"));
        assert_eq!(rig.uses, uses, "{frame}");
    }
}

#[test]
fn nothing_is_sent_to_a_queue_that_cannot_be_declared() {
    let mut rig = Rig::accepted("1.2");
    let said = rig.send("SEND\ndestination:/queue/other\nreceipt:r\n\na\0");
    assert!(said.contains("message:Precondition failed\nreceipt-id:r\n"), "{said}");
    assert_eq!(rig.asked, ["declare other Durable"]);
    assert!(rig.session.is_closed());
}

#[test]
fn headers_set_the_options_of_a_message() {
    let mut rig = Rig::with(|config| config.unix_ms_at_zero = 1_000_000);
    rig.connect("1.2");
    for (headers, ttl_ms, priority, flags) in [
        ("persistent:True\npriority:7\nexpiration:500", Some(500), 7, RecordFlags::DURABLE),
        ("persistent:false\nexpires:1002500", Some(500), 0, RecordFlags::default()),
        ("expires:0", None, 0, RecordFlags::default()),
        ("expires:5", Some(0), 0, RecordFlags::default()),
        ("expires:1002500\nAMQ_SCHEDULED_DELAY:300", Some(500), 0, RecordFlags::DELAYED),
        ("expiration:500\nAMQ_SCHEDULED_DELAY:300", Some(500), 0, RecordFlags::DELAYED),
        ("expiration:99999999999", Some(99_999_999_999), 0, RecordFlags::default()),
        ("persistent:true\npersistent:false", None, 0, RecordFlags::DURABLE),
    ] {
        // It is one second after the zero of the session's time, and one after that of 1970's.
        let headers = headers.replace("1002500", "1001500");
        rig.send(&format!("SEND\ndestination:/topic/a\n{headers}\n\n\0"));
        let record = rig.published.pop().unwrap().1.records[0];
        let found = (record.ttl_ms.get(), record.priority, record.flags);
        assert_eq!(found, (ttl_ms, priority, flags));
    }
}

#[test]
fn artemis_clients_publish_to_topics_without_a_prefix() {
    let mut rig = Rig::accepted("1.2");
    let send = |headers: &str| format!("SEND\ndestination:news\n{headers}\nm\0");
    rig.send(&[send("destination-type:MULTICAST\n").repeat(2), send("")].concat());
    rig.send(&[send("destination-type:ANYCAST\n"), send("destination-type:multicast\n")].concat());
    let (topic, queue) = ("publish amq.topic news m", "publish  news m");
    assert_eq!(rig.asked, [topic, topic, "declare news Durable", queue, queue, topic]);
}

#[test]
fn delays_work_for_every_destination() {
    for destination in
        ["/queue/q", "q", "/amq/queue/q", "/topic/q", "/exchange/x/q", "/queue/q,/topic/q"]
    {
        let mut rig = Rig::accepted("1.2");
        rig.send(&format!(
            "SEND\ndestination:{destination}\nAMQ_SCHEDULED_DELAY:1500\npersistent:true\n\
             receipt:r\n\nm\0"
        ));
        let batch = rig.published.pop().unwrap().1;
        for record in &batch.records {
            let asked = RecordFlags::DURABLE.with(RecordFlags::DELAYED);
            assert!(record.flags.has(asked), "{destination}");
            let headers = StompEncoding.headers(batch.head(record));
            assert_eq!(headers.get("x-delay").and_then(|v| v.held_for_ms()), Some(1500));
        }
    }
    for none in ["0", "-5"] {
        let mut rig = Rig::accepted("1.2");
        rig.send(&format!("SEND\ndestination:/topic/q\nAMQ_SCHEDULED_DELAY:{none}\n\nm\0"));
        assert_eq!(rig.published.pop().unwrap().1.records[0].flags, RecordFlags::default());
    }
    // RabbitMQ's header is for exchanges that delay.
    let mut rig = Rig::accepted("1.2");
    rig.send("SEND\ndestination:/topic/q\nx-delay:5\n\nm\0");
    assert_eq!(rig.published.pop().unwrap().1.records[0].flags, RecordFlags::default());
}

#[test]
fn every_listed_destination_gets_a_message() {
    let mut rig = Rig::accepted("1.1");
    rig.send("SEND\ndestination:/topic/a,/exchange/x/k,/amq/queue/q\nreceipt:r\n\nm\0");
    assert_eq!(rig.asked, ["publish amq.topic a m", "publish x k m", "publish  q m"]);
    let said = rig.confirm(&[(2, PublishRefusal::Unroutable)]);
    assert!(said.contains("message:Not found\nreceipt-id:r\n"), "{said}");
    assert!(said.contains("no queue takes messages for '/queue/q'"), "{said}");
}

#[test]
fn refused_messages_end_the_connection_after_earlier_receipts() {
    let mut rig = Rig::accepted("1.2");
    rig.send(
        "SEND\ndestination:/topic/a\nreceipt:1\n\n\0SEND\ndestination:/exchange/gone\nreceipt:2\n\n\0",
    );
    let said = rig.confirm(&[(1, PublishRefusal::NoExchange)]);
    assert!(said.starts_with("RECEIPT\nreceipt-id:1\n\n\0\nERROR\n"), "{said}");
    assert!(said.contains("receipt-id:2\n"), "{said}");
    assert!(said.contains("there is no exchange 'gone'"), "{said}");
    assert!(rig.session.is_closed());
}

#[test]
fn refused_batches_name_no_receipt() {
    let send = |receipt| format!("SEND\ndestination:/topic/a\nreceipt:{receipt}\n\n\0");
    for (frames, named) in [(send(1), true), (send(1) + &send(2), false)] {
        let mut rig = Rig::accepted("1.2");
        rig.send(&frames);
        let token = rig.published.remove(0).0;
        let result = Err(CommandError::Refused("no".to_owned()));
        let said = rig.event(Event::Done { token, result });
        assert!(said.starts_with("ERROR\n"), "{said}");
        assert_eq!(said.contains("receipt-id"), named, "{said}");
    }
}

#[test]
fn messages_to_many_destinations_are_limited_in_size() {
    let body = "x".repeat(60_000);
    let frame = |copies: usize| {
        let destinations = vec!["/exchange/x/k"; copies].join(",");
        format!("SEND\ndestination:{destinations}\n\n{body}\0")
    };
    let mut rig = Rig::accepted("1.2");
    rig.send(&(frame(50) + &frame(50) + &frame(2)));
    let copies: Vec<usize> = rig.published.iter().map(|(_, b)| b.records.len()).collect();
    assert_eq!(copies, [100, 2], "a run ends when there is enough for an entry of the log");
    rig.send(&frame(1_100));
    assert_eq!(rig.published.len(), 2, "and more than that is refused");
    rig.confirm(&[]);
    let said = rig.confirm(&[]);
    assert!(said.contains("it names 1100 destinations"), "{said}");
}

#[test]
fn messages_before_an_error_are_published() {
    let mut rig = Rig::accepted("1.2");
    let said = rig.send("SEND\ndestination:/topic/a\n\nm\0SEND\nreceipt:r\n\nm\0");
    assert_eq!((&*said, &rig.asked[..]), ("", &["publish amq.topic a m".to_owned()][..]));
    assert!(!rig.session.is_closed(), "what is not answered yet comes first");
    let said = rig.confirm(&[]);
    assert!(rig.session.is_closed());
    assert!(said.contains("receipt-id:r\n"), "{said}");
    assert!(said.contains("header 'destination': it is missing"), "{said}");
}

#[test]
fn a_send_reaches_all_its_destinations_or_none() {
    for bad in ["/temp-queue/gone".to_owned(), format!("/temp-topic/{}", "x".repeat(250))] {
        let mut rig = Rig::accepted("1.2");
        rig.send(&format!(
            "SEND\ndestination:/exchange/x/k\n\none\0\
             SEND\ndestination:/exchange/x/k,/exchange/y/k,{bad}\n\ntwo\0"
        ));
        assert_eq!(rig.asked, ["publish x k one"], "{bad}");
        let said = rig.confirm(&[]);
        assert!(said.starts_with("ERROR\n"), "{bad}: {said}");
    }
}

#[test]
fn unsupported_requests_are_refused_with_a_hint() {
    for (frame, said) in [
        ("SEND\ndestination:/queue/a\nAMQ_SCHEDULED_DELAY:soon\n\n\0", "must be a number"),
        ("SEND\ndestination:/topic/a\nAMQ_SCHEDULED_DELAY:4294967296000\n\n\0", "100 years"),
        ("SEND\ndestination:/exchange/x\nAMQ_SCHEDULED_CRON:1\n\n\0", "AMQ_SCHEDULED_CRON"),
        ("SEND\ndestination:/queue/a\nAMQ_SCHEDULED_REPEAT:2\n\n\0", "needs AMQ_SCHEDULED_PERIOD"),
        ("SEND\ndestination:/queue/a\nAMQ_SCHEDULED_PERIOD:-9\n\n\0", "AMQ_SCHEDULED_PERIOD"),
        ("SEND\ndestination:/temp-queue/a\n\n\0", "/temp-queue/a is a queue of the connection"),
        ("SEND\ndestination:/topic/a,/temp-queue/a\n\n\0", "/temp-queue/a is a queue of the conn"),
        ("SEND\ndestination:/nowhere\n\n\0", "destinations begin with /queue/"),
        ("SEND\ndestination:/topic/a\npriority:x\n\n\0", "'x' is not a number"),
        ("SEND\ndestination:/topic/a\ntransaction:t\n\n\0", "'t' is not open"),
        ("SUBSCRIBE\ndestination:/topic/a\ndurable:true\n\n\0", "is found again by its id"),
        ("SUBSCRIBE\nid:1\n\n\0", "header 'destination': it is missing"),
        ("SUBSCRIBE\nid:1\ndestination:/queue/a\nack:never\n\n\0", "'never' is no ack mode"),
        ("SUBSCRIBE\nid:1\ndestination:/topic/a\nbrowser:true\n\n\0", "only queues are browsed"),
        ("SUBSCRIBE\nid:1\ndestination:/queue/a,/queue/b\nbrowser:true\n\n\0", "one at a time"),
        (
            "SUBSCRIBE\nid:1\ndestination:/queue/a\nbrowser-end:false\n\n\0",
            "later ones are not shown",
        ),
        ("SUBSCRIBE\nid:1\ndestination:/queue/a\nselector:x >\n\n\0", "at character 4"),
        ("SUBSCRIBE\nid:1\ndestination:/queue/a\nactivemq.noLocal:true\n\n\0", "topics only"),
        ("SUBSCRIBE\nid:1\ndestination:/queue/a\nactivemq.retroactive:true\n\n\0", "topics only"),
        (
            "SUBSCRIBE\nid:1\ndestination:/queue/a\nactivemq.maximumPendingMessageLimit:9\n\n\0",
            "header 'activemq.maximumPendingMessageLimit': it is not known",
        ),
        ("SUBSCRIBE\nid:1\ndestination:/temp-topic/a\ndurable:true\n\n\0", "cannot be durable"),
        ("SUBSCRIBE\nid:1\ndestination:/topic/a\nselector:x =\n\n\0", "at character 4"),
        ("SUBSCRIBE\nid:1\ndestination:/queue/a,/amq/queue/a\n\n\0", "names '/amq/queue/a' twice"),
        ("SUBSCRIBE\nid:1\ndestination:/queue/a\nexclusive:maybe\n\n\0", "neither true nor false"),
        ("SUBSCRIBE\nid:1\ndestination:/queue/a\nx-stream-offset:now\n\n\0", "is not valid"),
        ("SUBSCRIBE\nid:1\ndestination:/topic/a\nactivemq.subscriptionName:s\n\n\0", "'client-id'"),
        ("UNSUBSCRIBE\nid:9\n\n\0", "there is no subscription '9'"),
        ("ACK\nid:7-1-1\n\n\0", "no message '7-1-1'"),
        ("ACK\n\n\0", "header 'id': it is missing: it is the header 'ack'"),
        ("BEGIN\n\n\0", "BEGIN names its transaction"),
        ("COMMIT\ntransaction:t\n\n\0", "'t' is not open"),
        ("ABORT\ntransaction:t\n\n\0", "'t' is not open"),
        ("CONNECT\n\n\0", "a second CONNECT frame"),
        ("RECEIPT\n\n\0\n", "RECEIPT frames are sent by servers only"),
    ] {
        let mut rig = Rig::accepted("1.2");
        let frame = frame.replacen('\n', "\nreceipt:r\n", 1);
        let answer = rig.send(&frame);
        assert!(answer.starts_with("ERROR\nmessage:"), "{frame}: {answer}");
        assert!(answer.contains("\nreceipt-id:r\n"), "{frame}: {answer}");
        assert!(answer.contains(said), "{frame}: {answer}");
        assert!(rig.session.is_closed());
        assert_eq!(rig.asked, [""; 0], "{frame}");
    }
}
