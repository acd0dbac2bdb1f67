//! The logins that the relay observes.

use isthmus_amqp091::client::{self as amqp, method};
use isthmus_api::migrations::cutover::RelayProtocol::{self, Amqp091, OpenWire, Stomp};
use isthmus_relay::Admission;

use crate::rig::{Rig, pass};

async fn converse(rig: &Rig, protocol: RelayProtocol, request: &[u8], response: &[u8]) {
    let (mut client, mut old) = rig.pair(protocol).await;
    pass(&mut client, &mut old, request).await;
    pass(&mut old, &mut client, response).await;
}

/// Each as `USER VHOST CLIENT_IDS RESULT`.
async fn logins(rig: &Rig) -> Vec<String> {
    let logins = rig.relay.logins().await.into_iter().map(|it| {
        let result = it.here.map_or_else(|why| why, |_| "ok".to_owned());
        format!("{} {} [{}] {result}", it.user, it.vhost, it.client_ids.join(","))
    });
    logins.collect()
}

#[tokio::test]
async fn accepted_logins_are_checked_against_the_current_password() {
    let rig = Rig::new(Stomp).await;
    for (user, id, response) in
        [("app", "a", "CONNECTED"), ("app", "b", "CONNECTED"), ("x", "c", "ERROR")]
    {
        let request = format!("CONNECT\nlogin:{user}\npasscode:old\nclient-id:{id}\n\n\0");
        converse(&rig, Stomp, request.as_bytes(), format!("{response}\n\n\0").as_bytes()).await;
    }
    assert_eq!(logins(&rig).await, ["app / [a,b] wrong password"]);
    *rig.switches.password.lock() = "old";
    rig.admit(Admission::Hold).await;
    assert_eq!(logins(&rig).await, ["app / [a,b] ok"]);

    rig.admit(Admission::Serve).await;
    while !logins(&rig).await.is_empty() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn the_old_brokers_limits_do_not_count_but_the_virtual_host_does() {
    let rig = Rig::new(Amqp091).await;
    for vhost in ["/", "shop"] {
        let (mut request, mut response) = (b"AMQP\0\0\x09\x01".to_vec(), Vec::new());
        let (mechanism, secret) = ("PLAIN", "\0app\0secret");
        amqp::Login {
            product: "",
            connection_name: "",
            capabilities: &[],
            mechanism,
            response: secret,
        }
        .write(&mut request);
        let limits = amqp::Limits { channels_max: u16::MAX, frame_max: u32::MAX };
        amqp::write_open(&mut request, limits, 0, vhost);
        method::write_on(&mut response, 0, method::OPEN_OK, &[method::Argument::Name("")]);
        converse(&rig, Amqp091, &request, &response).await;
    }
    assert_eq!(logins(&rig).await, ["app / [] ok", "app shop [] vhost 'shop' does not exist"]);
}

#[tokio::test]
async fn openwire_is_read_in_the_tight_encoding_after_a_long_silence() {
    let sized = |parts: &[&[u8]]| {
        let bytes = parts.concat();
        [&(bytes.len() as u32).to_be_bytes()[..], &bytes].concat()
    };
    let options =
        sized(&[b"\0\0\0\x02\0\x14TightEncodingEnabled\x01\x01\0\x0cCacheEnabled\x01\x01"]);
    let greeting = sized(&[b"\x01ActiveMQ\0\0\0\x0c\x01", &options]);
    let keep_alives = sized(&[b"\x0a\x01\0\0\0\0\0"]).repeat(1000);
    // Two bytes of booleans, the command ID, the cache index, and the type of the connection ID.
    let login = sized(&[
        b"\x03\x02\xff\x07\0\0\0\x01\0\0\x78",
        b"\0\x04ID:1\0\x07billing\0\x06secret\0\x03app",
    ]);

    let rig = Rig::new(OpenWire).await;
    let (mut client, mut old) = rig.pair(OpenWire).await;
    for bytes in [&greeting].into_iter().chain([&keep_alives; 10]) {
        pass(&mut client, &mut old, bytes).await;
        pass(&mut old, &mut client, bytes).await;
    }
    pass(&mut client, &mut old, &login).await;
    pass(&mut old, &mut client, &sized(&[b"\x1e\x01\0\0\0\0\0\0\0\0\x01"])).await;
    assert_eq!(logins(&rig).await, ["app / [billing] ok"]);
}
