//! The sample company: its queues, its applications and their messages.

use std::time::Duration;

use rand::random_range;
use serde_json::{Value, json};

pub(super) const VHOST: &str = "demo";

/// The users of the applications, the devices and the AWS clients.
pub(super) const USERS: [&str; 3] = ["demo-apps", "demo-devices", "demo-aws"];

/// The queues that other protocols than SQS declare, with the exchange and key of their binding.
pub(super) const QUEUES: [(&str, Option<(&str, &str)>); 8] = [
    ("orders", Some(("shop", "order.#"))),
    ("orders.dead-letters", Some(("dead-letters", ""))),
    ("orders.export", Some(("shop", "order.paid"))),
    ("invoices", Some(("shop", "order.paid"))),
    ("shipping", Some(("shop", "order.paid"))),
    ("telemetry", Some(("amq.topic", "sensors.#"))),
    ("stock-updates", None),
    ("emails", None),
];

/// The stream that keeps all order events.
pub(super) const STREAM: &str = "order-history";

/// The Kinesis stream with the positions of delivery trucks.
pub(super) const DATA_STREAM: &str = "truck-positions";

const ZONES: [&str; 3] = ["freezer", "cold-store", "loading-dock"];
const SENSORS_PER_ZONE: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Amqp091,
    Amqp10,
    Mqtt,
    Stomp,
    Sqs,
    Sns,
    Kinesis,
}

impl Protocol {
    pub(super) const ALL: [Protocol; 7] =
        [Self::Amqp091, Self::Amqp10, Self::Mqtt, Self::Stomp, Self::Sqs, Self::Sns, Self::Kinesis];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Amqp091 => "AMQP 0-9-1",
            Self::Amqp10 => "AMQP 1.0",
            Self::Mqtt => "MQTT",
            Self::Stomp => "STOMP",
            Self::Sqs => "SQS",
            Self::Sns => "SNS",
            Self::Kinesis => "Kinesis",
        }
    }

    /// Its key in `[listeners]`.
    pub(super) fn listener(self) -> &'static str {
        match self {
            Self::Amqp091 | Self::Amqp10 => "amqp",
            Self::Mqtt => "mqtt",
            Self::Stomp => "stomp",
            Self::Sqs | Self::Sns | Self::Kinesis => "aws",
        }
    }

    pub(super) fn user(self) -> &'static str {
        let [apps, devices, aws] = USERS;
        match self {
            Self::Amqp091 | Self::Amqp10 | Self::Stomp => apps,
            Self::Mqtt => devices,
            Self::Sqs | Self::Sns | Self::Kinesis => aws,
        }
    }
}

/// One connection, which either publishes or consumes.
pub(super) struct App {
    /// What the instances of one application have in common.
    pub(super) service: &'static str,
    /// The connection name or client id.
    pub(super) name: String,
    pub(super) protocol: Protocol,
    /// The queue, exchange or topic, as the protocol names it.
    pub(super) address: String,
    pub(super) role: Role,
}

#[derive(Clone, Copy)]
pub(super) enum Role {
    /// Publishes `message(app, id)` with increasing ids, on average `rate` per second.
    Producer { rate: f64, message: fn(&App, u64) -> Message },
    /// Takes the time `work` for each message, and rejects those that contain `rejects`.
    Consumer { work: Duration, rejects: Option<&'static str> },
}

impl App {
    pub(super) fn is_consumer(&self) -> bool {
        matches!(self.role, Role::Consumer { .. })
    }

    fn instance(self, number: usize) -> App {
        App { name: format!("{}-{number}", self.service), ..self }
    }
}

pub(super) struct Message {
    /// Its type; in AMQP 0-9-1 also the routing key.
    pub(super) kind: &'static str,
    /// A header or attribute. Its value is also the message group or the partition key.
    pub(super) header: (&'static str, String),
    pub(super) body: Value,
}

/// The applications, with the instances of each next to one another.
pub(super) fn apps(has_faults: bool) -> Vec<App> {
    use Protocol::{Amqp10, Amqp091, Kinesis, Mqtt, Sns, Sqs, Stomp};
    let app = |service: &'static str, protocol, address: &str, role| App {
        service,
        name: service.to_owned(),
        protocol,
        address: address.to_owned(),
        role,
    };
    let sends = |rate, message: fn(&App, u64) -> Message| Role::Producer { rate, message };
    let works = |ms| Role::Consumer { work: Duration::from_millis(ms), rejects: None };
    let fails_on = |text| Role::Consumer {
        work: Duration::from_millis(20),
        rejects: has_faults.then_some(text),
    };
    let billing = works(if has_faults { 1200 } else { 60 });
    let mut apps = vec![
        app("web-shop", Amqp091, "shop", sends(8.0, order)).instance(1),
        app("web-shop", Amqp091, "shop", sends(7.0, order)).instance(2),
        app("order-service", Amqp091, "orders", fails_on(r#""currency":"CHF""#)),
        app("billing", Amqp091, "invoices", billing).instance(1),
        app("billing", Amqp091, "invoices", billing).instance(2),
        app("reporting", Amqp091, STREAM, works(5)),
        app("historian", Amqp091, "telemetry", works(5)),
        app("warehouse", Amqp10, "/queues/shipping", works(40)),
        app("stock-scanner", Amqp10, "/queues/stock-updates", sends(4.0, stock_update)),
        app("erp", Stomp, "/queue/stock-updates", works(30)),
        app("support-desk", Stomp, "/queue/emails", sends(1.0, email)),
        app("dashboard", Mqtt, "sensors/#", works(1)),
        app("upload-api", Sns, "uploads", sends(1.5, upload)),
        app("checkout", Sqs, "payments.fifo", sends(2.0, payment)),
        app("payment-worker", Sqs, "payments.fifo", works(50)),
        app("thumbnailer", Sqs, "thumbnails", fails_on(".heic")),
        app("virus-scanner", Sqs, "virus-scans", works(80)),
        app("mailer", Sqs, "emails", works(50)),
        app("fleet-gateway", Kinesis, DATA_STREAM, sends(5.0, position)),
        app("route-planner", Kinesis, DATA_STREAM, works(1)),
        app("analytics", Sqs, "analytics-orders", works(5)).instance(1),
        app("analytics", Sqs, "analytics-orders", works(5)).instance(2),
        app("analytics", Sqs, "analytics-orders", works(5)).instance(3),
    ];
    for at in 0..ZONES.len() * SENSORS_PER_ZONE {
        let name = format!("sensor-{:02}", at + 1);
        let topic = format!("sensors/{}/{name}", ZONES[at / SENSORS_PER_ZONE]);
        apps.push(App { name, ..app("12 sensors", Mqtt, &topic, sends(0.5, reading)) });
    }
    apps
}

fn pick(choices: &[&'static str]) -> &'static str {
    choices[random_range(0..choices.len())]
}

fn amount() -> f64 {
    f64::from(random_range(490..40_000_u32)) / 100.0
}

fn sku() -> String {
    format!("{}-{}", pick(&["MUG", "TEA", "POT", "JAR"]), random_range(100..140_u32))
}

fn order(_: &App, id: u64) -> Message {
    let kind = match id % 20 {
        19 => "order.cancelled",
        1..=7 => "order.paid",
        _ => "order.created",
    };
    let (region, currency) = match id % 100 {
        0 => ("eu", "CHF"),
        rest if rest.is_multiple_of(3) => ("us", "USD"),
        _ => ("eu", "EUR"),
    };
    let items = json!([{ "sku": sku(), "quantity": random_range(1..4_u32) }]);
    let body = json!({ "order": id, "total": amount(), "currency": currency, "items": items });
    Message { kind, header: ("region", region.to_owned()), body }
}

fn stock_update(_: &App, _: u64) -> Message {
    let body = json!({ "sku": sku(), "on_hand": random_range(0..500_u32) });
    Message { kind: "stock.counted", header: ("zone", pick(&ZONES).to_owned()), body }
}

fn email(_: &App, id: u64) -> Message {
    let template = pick(&["ticket-received", "ticket-solved", "refund-issued"]);
    let body = json!({ "ticket": id, "template": template });
    Message { kind: "email.requested", header: ("language", pick(&["en", "de"]).to_owned()), body }
}

fn payment(_: &App, id: u64) -> Message {
    let account = format!("account-{}", random_range(1..=20_u32));
    let body = json!({ "payment": id, "amount": amount(), "method": pick(&["card", "transfer"]) });
    Message { kind: "payment.authorized", header: ("account", account), body }
}

fn upload(_: &App, id: u64) -> Message {
    let (media, extension) = match id % 25 {
        0 => ("image", "heic"),
        1..=6 => ("document", "pdf"),
        _ => ("image", "jpg"),
    };
    let bytes = random_range(40_000..9_000_000_u32);
    let body = json!({ "key": format!("uploads/{id}.{extension}"), "bytes": bytes });
    Message { kind: "upload.completed", header: ("media", media.to_owned()), body }
}

fn position(_: &App, id: u64) -> Message {
    // One truck reports much more often, which makes it a hot key.
    let number = if id.is_multiple_of(4) { 7 } else { random_range(1..=30_u32) };
    let (lat, lon) = (random_range(52_300..52_700_u32), random_range(13_100..13_700_u32));
    let body = json!({ "truck": number, "lat": f64::from(lat) / 1e3, "lon": f64::from(lon) / 1e3 });
    Message { kind: "position", header: ("truck", format!("truck-{number:02}")), body }
}

fn reading(sensor: &App, _: u64) -> Message {
    let zone = ZONES.iter().position(|zone| sensor.address.contains(zone)).unwrap_or(0);
    let tenths = [-185, 42, 160][zone] + random_range(-6..=6_i32);
    let body = json!({ "celsius": f64::from(tenths) / 10.0, "humidity": random_range(40..55_u32) });
    Message { kind: "reading", header: ("firmware", "2.4.1".to_owned()), body }
}
