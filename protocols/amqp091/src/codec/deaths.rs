//! Headers that the broker adds on delivery: `x-death` and its companions
//! (<https://www.rabbitmq.com/docs/dlx#effects>), `x-delivery-count`, and those of earlier consumers.

use isthmus_model::{Annotations, Death, Table, Value};

use super::head::Head;
use super::table::{self, Entries};

/// Headers that the broker writes. If it adds them to a message, they replace the publisher's; but
/// deaths that a publisher names in `x-death`, having got the message with them, are kept in its list.
const DEATH_NAMES: [&str; 7] = [
    "x-death",
    "x-first-death-exchange",
    "x-first-death-queue",
    "x-first-death-reason",
    "x-last-death-exchange",
    "x-last-death-queue",
    "x-last-death-reason",
];
const DELIVERY_COUNT: &str = "x-delivery-count";

/// The delay of a message in milliseconds; negative once it is over, as in RabbitMQ's plugin.
const DELAY: &str = "x-delay";

/// `head` with the broker's headers added; `None` if there are none to add.
///
/// The publisher's own headers keep their order and their bytes. A dead-lettered message loses
/// its expiration: it would expire again where it went.
pub fn annotated(
    head: &[u8],
    annotations: Option<&Annotations>,
    delivery_count: u32,
) -> Option<Vec<u8>> {
    let deaths = annotations.map_or(&[][..], |a| &a.deaths);
    let delay_spent = annotations.is_some_and(|a| a.delay_spent);
    let added = annotations.map_or(&[][..], |a| &a.headers.0);
    if deaths.is_empty() && added.is_empty() && delivery_count == 0 && !delay_spent {
        return None;
    }
    // A head that cannot be read is delivered as it is: it was checked when it was published.
    let known = Head::read(head).ok()?;
    let replaced = |name: &[u8]| {
        (!deaths.is_empty() && DEATH_NAMES.iter().any(|n| n.as_bytes() == name))
            || (delivery_count > 0 && name == DELIVERY_COUNT.as_bytes())
    };
    let mut headers = Vec::new();
    let own = known.headers.clone().map_or(&[][..], |range| &head[range]);
    for entry in Entries::new(own).map_while(Result::ok) {
        let delay =
            if delay_spent && entry.name == DELAY.as_bytes() { delay(entry.raw) } else { None };
        if let Some(ms) = delay {
            table::write_entry(&mut headers, DELAY, &Value::Int(-ms));
        } else if !replaced(entry.name) && !added.iter().any(|(n, _)| n.as_bytes() == entry.name) {
            headers.extend_from_slice(entry.raw);
        }
    }
    for (name, value) in added {
        if name.len() <= usize::from(u8::MAX) && !replaced(name.as_bytes()) {
            table::write_entry(&mut headers, name, value);
        }
    }
    if let Some(annotations) = annotations {
        write_deaths(&mut headers, annotations, own);
    }
    if delivery_count > 0 {
        let count = Value::Int(i64::from(delivery_count));
        table::write_entry(&mut headers, DELIVERY_COUNT, &count);
    }
    Some(known.rewritten(head, &headers, deaths.is_empty()))
}

/// The delay in milliseconds that a header entry holds.
fn delay(raw: &[u8]) -> Option<i64> {
    table::read(raw).ok()?.get(DELAY)?.held_for_ms().map(i64::from)
}

/// Writes the deaths of a message whose publisher gave it the headers `own`.
fn write_deaths(headers: &mut Vec<u8>, annotations: &Annotations, own: &[u8]) {
    let deaths = &annotations.deaths;
    let (Some(latest), Some(first)) = (deaths.first(), annotations.first_death()) else { return };
    let mut list: Vec<Value> = deaths.iter().map(|d| Value::Map(describe(d))).collect();
    list.extend(sent_deaths(own).into_iter().filter(|sent| !is_among(sent, deaths)));
    table::write_entry(headers, "x-death", &Value::List(list));
    for (which, death) in [("first", first), ("last", latest)] {
        for (what, text) in [
            ("exchange", &*death.exchange),
            ("queue", &*death.queue),
            ("reason", death.reason.name()),
        ] {
            let name = format!("x-{which}-death-{what}");
            table::write_entry(headers, &name, &Value::String(text.to_owned()));
        }
    }
}

/// The deaths that the publisher's headers name.
fn sent_deaths(own: &[u8]) -> Vec<Value> {
    let sent = table::find(own, "x-death").and_then(|entry| table::read(entry.raw).ok());
    match sent.and_then(|table| table.0.into_iter().next()) {
        Some((_, Value::List(deaths))) => deaths,
        _ => Vec::new(),
    }
}

/// Whether a death that a publisher names is in the broker's list, which counts on from it.
fn is_among(sent: &Value, deaths: &[Death]) -> bool {
    let Value::Map(sent) = sent else { return false };
    let text = |name| sent.get(name).and_then(Value::as_str);
    let (queue, reason) = (text("queue"), text("reason"));
    deaths.iter().any(|d| queue == Some(&*d.queue) && reason == Some(d.reason.name()))
}

fn describe(death: &Death) -> Table {
    let text = |s: &str| Value::String(s.to_owned());
    let mut entries = vec![
        ("count".to_owned(), Value::Int(i64::try_from(death.count).unwrap_or(i64::MAX))),
        ("reason".to_owned(), text(death.reason.name())),
        ("queue".to_owned(), text(&death.queue)),
        (
            "time".to_owned(),
            Value::Timestamp(i64::try_from(death.first_at.as_millis()).unwrap_or(i64::MAX)),
        ),
        ("exchange".to_owned(), text(&death.exchange)),
        (
            "routing-keys".to_owned(),
            Value::List(death.routing_keys.iter().map(|k| text(k)).collect()),
        ),
    ];
    if let Some(ms) = death.original_ttl_ms {
        entries.push(("original-expiration".to_owned(), Value::String(ms.to_string())));
    }
    Table(entries)
}
