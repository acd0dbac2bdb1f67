//! The client library rumqttc against a running broker, with MQTT 3.1.1 and 5.0.

use std::time::{Duration, Instant};

use isthmus_test_lapin::Broker;

const TIMEOUT: Duration = Duration::from_secs(30);
const QUIET: Duration = Duration::from_millis(200);
/// The client's queue of requests. It must never fill up: a request would then wait for ever, as
/// the test polls the connection only afterwards.
const REQUESTS: usize = 1000;

/// Generates the tests for one version of MQTT. `$options` makes the options of a session that
/// outlives its connection, and `$will` a will.
macro_rules! suite {
    ($options:expr, $will:expr) => {
        use super::*;

        /// A client, and the messages that have come to it.
        struct TestClient {
            client: Client,
            connection: Connection,
            session_present: bool,
            received: Vec<Publish>,
        }

        impl TestClient {
            /// Connects; returns when the broker has accepted the connection.
            fn connect(options: MqttOptions) -> Self {
                let (client, connection) = Client::new(options, REQUESTS);
                let mut client =
                    Self { client, connection, session_present: false, received: Vec::new() };
                let answer = client.wait(|packet| matches!(packet, Packet::ConnAck(_)));
                let Packet::ConnAck(ack) = answer else {
                    unreachable!("it was a CONNACK");
                };
                assert_eq!(ack.code, ConnectReturnCode::Success);
                client.session_present = ack.session_present;
                client
            }

            /// The next packet within `timeout`. Messages are also added to `received`.
            fn next(&mut self, timeout: Duration) -> Option<Packet> {
                let until = Instant::now() + timeout;
                loop {
                    let left = until.saturating_duration_since(Instant::now());
                    let event = self.connection.recv_timeout(left).ok()?;
                    if let Event::Incoming(packet) = event.expect("the connection holds") {
                        if let Packet::Publish(publish) = &packet {
                            self.received.push(publish.clone());
                        }
                        return Some(packet);
                    }
                }
            }

            fn wait(&mut self, is_expected: impl Fn(&Packet) -> bool) -> Packet {
                let until = Instant::now() + TIMEOUT;
                loop {
                    let left = until.saturating_duration_since(Instant::now());
                    let packet = self.next(left).expect("the answer comes in time");
                    if is_expected(&packet) {
                        return packet;
                    }
                }
            }

            fn subscribe(&mut self, filter: &str, qos: QoS) {
                self.client.subscribe(filter, qos).expect("there is room");
                let Packet::SubAck(ack) = self.wait(|packet| matches!(packet, Packet::SubAck(_)))
                else {
                    unreachable!("it was a SUBACK");
                };
                assert_eq!(ack.return_codes, [SubscribeReasonCode::Success(qos)]);
            }

            /// Publishes all payloads, and waits until each is acknowledged completely.
            fn publish(&mut self, topic: &str, payloads: &[String], qos: QoS, retain: bool) {
                for payload in payloads {
                    let payload = payload.clone().into_bytes();
                    self.client.publish(topic, qos, retain, payload).expect("there is room");
                }
                let mut answered = if qos == QoS::AtMostOnce { payloads.len() } else { 0 };
                while answered < payloads.len() {
                    let packet = self.next(TIMEOUT).expect("the answer comes in time");
                    let is_last = match qos {
                        QoS::ExactlyOnce => matches!(packet, Packet::PubComp(_)),
                        _ => matches!(packet, Packet::PubAck(_)),
                    };
                    answered += usize::from(is_last);
                }
            }

            /// Waits for `count` messages and a moment longer, and returns the payloads of all.
            fn payloads(&mut self, count: usize) -> Vec<String> {
                while self.received.len() < count {
                    let next = self.next(TIMEOUT);
                    assert!(next.is_some(), "received {} of {count}", self.received.len());
                }
                while self.next(QUIET).is_some() {}
                assert_eq!(self.received.len(), count);
                self.received.iter().map(|publish| text(&publish.payload)).collect()
            }

            /// Sends DISCONNECT.
            fn disconnect(mut self) {
                self.client.disconnect().expect("there is room");
                // Nothing else comes before the connection ends.
                while let Ok(Ok(_)) = self.connection.recv_timeout(TIMEOUT) {}
            }
        }

        /// A client whose session ends with its connection.
        fn clean_session(broker: &Broker, id: &str) -> TestClient {
            let mut options = MqttOptions::new(id, "127.0.0.1", broker.port());
            options.set_credentials("guest", "guest");
            TestClient::connect(options)
        }

        fn persistent_options(broker: &Broker, id: &str) -> MqttOptions {
            let mut options = MqttOptions::new(id, "127.0.0.1", broker.port());
            options.set_credentials("guest", "guest");
            let make: fn(&mut MqttOptions) = $options;
            make(&mut options);
            options
        }

        #[test]
        fn delivers_every_qos_once_in_order() {
            let broker = Broker::start_mqtt();
            let mut client = clean_session(&broker, "all");
            for (topic, qos) in
                [("q/0", QoS::AtMostOnce), ("q/1", QoS::AtLeastOnce), ("q/2", QoS::ExactlyOnce)]
            {
                client.subscribe(topic, qos);
                client.publish(topic, &numbers(200), qos, false);
                assert_eq!(client.payloads(200), numbers(200));
                for publish in client.received.drain(..) {
                    assert!(publish.qos == qos && !publish.dup && !publish.retain, "{publish:?}");
                }
            }
        }

        #[test]
        fn session_keeps_messages_while_offline() {
            let broker = Broker::start_mqtt();
            let mut first = TestClient::connect(persistent_options(&broker, "away"));
            assert!(!first.session_present);
            first.subscribe("news", QoS::ExactlyOnce);
            first.disconnect();
            let mut publisher = clean_session(&broker, "publisher");
            publisher.publish("news", &numbers(50), QoS::ExactlyOnce, false);
            let mut second = TestClient::connect(persistent_options(&broker, "away"));
            assert!(second.session_present);
            assert_eq!(second.payloads(50), numbers(50));
            second.disconnect();
            let mut third = TestClient::connect(persistent_options(&broker, "away"));
            assert_eq!(third.payloads(0), numbers(0), "they were acknowledged");
        }

        #[test]
        fn delivers_retained_messages() {
            let broker = Broker::start_mqtt();
            let mut publisher = clean_session(&broker, "publisher");
            for state in ["old", "new"] {
                publisher.publish("state", &[state.to_owned()], QoS::AtLeastOnce, true);
            }
            let mut client = clean_session(&broker, "late");
            client.subscribe("state", QoS::AtLeastOnce);
            assert_eq!(client.payloads(1), ["new"]);
            assert!(client.received[0].retain);
            publisher.publish("state", &[String::new()], QoS::AtLeastOnce, true);
            let mut client = clean_session(&broker, "later");
            client.subscribe("state", QoS::AtLeastOnce);
            assert_eq!(client.payloads(0), numbers(0));
        }

        #[test]
        fn publishes_the_will_only_after_a_lost_connection() {
            let broker = Broker::start_mqtt();
            let mut heir = clean_session(&broker, "heir");
            heir.subscribe("gone/#", QoS::ExactlyOnce);
            let with_will = |id: &str| {
                let mut options = persistent_options(&broker, id);
                let will: fn(&str) -> LastWill = $will;
                options.set_last_will(will(id));
                TestClient::connect(options)
            };
            with_will("polite").disconnect();
            drop(with_will("broken"));
            assert_eq!(heir.payloads(1), ["broken"]);
            assert_eq!(heir.received[0].qos, QoS::ExactlyOnce);
        }

        #[test]
        fn shared_subscription_distributes_messages() {
            let broker = Broker::start_mqtt();
            let mut members = [clean_session(&broker, "one"), clean_session(&broker, "other")];
            for member in &mut members {
                member.subscribe("$share/all/work", QoS::AtLeastOnce);
            }
            let mut publisher = clean_session(&broker, "publisher");
            publisher.publish("work", &numbers(60), QoS::AtLeastOnce, false);
            let until = Instant::now() + TIMEOUT;
            while members.iter().map(|member| member.received.len()).sum::<usize>() < 60 {
                assert!(Instant::now() < until, "messages are missing");
                for member in &mut members {
                    member.next(QUIET / 10);
                }
            }
            assert!(members.iter().all(|member| !member.received.is_empty()), "one received all");
            let mut received: Vec<String> =
                members.iter().flat_map(|m| m.received.iter().map(|p| text(&p.payload))).collect();
            received.sort_by_key(|number| number.parse::<u32>().ok());
            assert_eq!(received, numbers(60));
        }

        #[test]
        fn rejects_a_wrong_password() {
            let broker = Broker::start_mqtt();
            let mut options = MqttOptions::new("wrong", "127.0.0.1", broker.port());
            options.set_credentials("guest", "wrong");
            let (_client, mut connection) = Client::new(options, REQUESTS);
            let refused = connection.recv_timeout(TIMEOUT).expect("an answer comes in time");
            let Err(ConnectionError::ConnectionRefused(code)) = refused else {
                panic!("{refused:?}");
            };
            assert_eq!(code, ConnectReturnCode::BadUserNamePassword);
        }
    };
}

fn numbers(count: u32) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

fn text(payload: &[u8]) -> String {
    String::from_utf8(payload.to_vec()).expect("what was sent is text")
}

mod v3_1_1 {
    use rumqttc::{
        Client, ConnectReturnCode, Connection, ConnectionError, Event, LastWill, MqttOptions,
        Packet, Publish, QoS, SubscribeReasonCode,
    };

    suite!(
        |options| {
            options.set_clean_session(false);
        },
        |id| LastWill::new(format!("gone/{id}"), id, QoS::ExactlyOnce, false)
    );
}

mod v5_0 {
    use rumqttc::v5::mqttbytes::QoS;
    use rumqttc::v5::mqttbytes::v5::{
        ConnectReturnCode, LastWill, Packet, Publish, PublishProperties, SubscribeProperties,
        SubscribeReasonCode,
    };
    use rumqttc::v5::{Client, Connection, ConnectionError, Event, MqttOptions};

    suite!(
        |options| {
            options.set_clean_start(false).set_session_expiry_interval(Some(60));
        },
        |id| LastWill::new(format!("gone/{id}"), id, QoS::ExactlyOnce, false, None)
    );

    #[test]
    fn keeps_properties() {
        let broker = Broker::start_mqtt();
        let mut client = clean_session(&broker, "properties");
        let subscription = SubscribeProperties { id: Some(7), user_properties: Vec::new() };
        client
            .client
            .subscribe_with_properties("typed", QoS::AtLeastOnce, subscription)
            .expect("there is room");
        client.wait(|packet| matches!(packet, Packet::SubAck(_)));
        let properties = PublishProperties {
            payload_format_indicator: Some(1),
            response_topic: Some("typed/reply".to_owned()),
            correlation_data: Some(vec![0, 255].into()),
            user_properties: vec![("one".into(), "é".into()), ("one".into(), "2".into())],
            content_type: Some("text/plain".to_owned()),
            ..PublishProperties::default()
        };
        client
            .client
            .publish_with_properties("typed", QoS::AtLeastOnce, false, "x", properties.clone())
            .expect("there is room");
        assert_eq!(client.payloads(1), ["x"]);
        let expected = PublishProperties { subscription_identifiers: vec![7], ..properties };
        assert_eq!(client.received[0].properties, Some(expected));
    }
}
