//! Preserves what RabbitMQ would take from a message that goes there and comes back.
//!
//! RabbitMQ refuses another user's `user-id`, so it travels as a header. Anybody can set that, so only
//! one with this cluster's signature becomes the property again. RabbitMQ 4 replaces `x-death` at the
//! next death, so a copy travels beside it.

use aws_lc_rs::{constant_time, hmac};
use base64::prelude::{BASE64_STANDARD, Engine};
use isthmus_amqp091::codec::fields::Fields;
use isthmus_amqp091::codec::table::{self, Entries, Entry};
use isthmus_amqp091::convert::to_neutral;
use isthmus_model::{CommandError, EncodingId, SettingKey, SettingKind, Table, Value};

use crate::context::Context;
use crate::message::{DELIVERY_COUNTS, Message, POSSIBLE_DUPLICATE};
use crate::migration::address::original_exchange;

const USER_ID: &str = "isthmus-user-id";
const SIGNATURE: &str = "x-isthmus-user-signature";
const DEATHS: &str = "x-death";
const EARLIER_DEATHS: &str = "x-isthmus-deaths";
const DEATH_EXCHANGES: [&str; 2] = ["x-first-death-exchange", "x-last-death-exchange"];

/// Headers that brokers add or remove on the way, and the prefixes of more.
const UNSIGNED: [&str; 9] = [
    USER_ID,
    SIGNATURE,
    DEATHS,
    EARLIER_DEATHS,
    POSSIBLE_DUPLICATE,
    "CC",
    "BCC",
    "timestamp_in_ms",
    "x-routed-by",
];
const UNSIGNED_PREFIXES: [&str; 2] = ["x-first-death-", "x-last-death-"];

const SECRET: &str = "secret";

/// Unlike a parameter, it is neither shown nor exported.
fn secret_key(cx: &Context) -> SettingKey {
    SettingKey::of_vhost(SettingKind::Progress, &cx.vhost, "migration/signing key")
}

fn signing_key(cx: &Context) -> Option<hmac::Key> {
    let table = cx.shared.setting(&secret_key(cx))?;
    Some(hmac::Key::new(hmac::HMAC_SHA256, table.get(SECRET)?.as_str()?.as_bytes()))
}

/// Creates the virtual host's signing key if it has none.
pub(crate) async fn ensure_signing_key(cx: &Context) -> Result<(), CommandError> {
    let _changing = cx.shared.changing.lock().await;
    if signing_key(cx).is_some() {
        return Ok(());
    }
    let secret = Value::String(BASE64_STANDARD.encode(rand::random::<[u8; 32]>()));
    let table = Table(vec![(SECRET.to_owned(), secret)]);
    cx.shared.broker.operator().await?.set(secret_key(cx), Some(table)).await
}

fn entries(fields: Fields<'_>) -> impl Iterator<Item = Entry<'_>> {
    Entries::new(fields.headers.unwrap_or_default()).map_while(Result::ok)
}

fn is_among(names: &[&str], entry: Entry<'_>) -> bool {
    names.iter().any(|name| name.as_bytes() == entry.name)
}

/// Covers the queue and the contents, so that it cannot be copied to another message.
fn signature(key: &hmac::Key, user: &[u8], queue: &str, fields: Fields<'_>, body: &[u8]) -> String {
    let is_unsigned = |entry: &Entry<'_>| {
        is_among(&UNSIGNED, *entry)
            || is_among(&DELIVERY_COUNTS, *entry)
            || UNSIGNED_PREFIXES.iter().any(|prefix| entry.name.starts_with(prefix.as_bytes()))
    };
    // RabbitMQ sorts them.
    let mut headers: Vec<_> =
        entries(fields).filter(|it| !is_unsigned(it)).map(|it| it.raw).collect();
    headers.sort_unstable();
    // Dead-lettering removes the expiration.
    let properties = Fields { headers: None, expiration: None, ..fields }.write();
    let mut context = hmac::Context::with_key(key);
    for part in [user, queue.as_bytes(), &properties[..], body].into_iter().chain(headers) {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    BASE64_STANDARD.encode(context.sign())
}

/// The `user-id` that a broker has verified. The neutral properties may have one from a header.
pub(crate) fn verified_user(message: &Message) -> Option<&[u8]> {
    let (_, head) = message.head.as_ref().filter(|(id, _)| *id == EncodingId::AMQP_0_9_1)?;
    Fields::read(head).ok()?.user_id
}

/// The `head` of a message on its way to `queue`, with what [`restore`] needs. `None` if that is nothing.
pub(crate) fn prepare(
    cx: &Context,
    message: &Message,
    (head, queue): (&[u8], &str),
    resets_deaths: bool,
) -> Option<Vec<u8>> {
    let (fields, mut added) = (Fields::read(head).ok()?, Vec::new());
    if let Some(user) = verified_user(message).filter(|_| fields.user_id.is_none())
        && let Some(key) = signing_key(cx)
    {
        let signed = signature(&key, user, queue, fields, &message.body);
        table::write_entry(&mut added, SIGNATURE, &Value::String(signed));
    }
    if let Some(deaths) = entries(fields).find(|it| resets_deaths && is_among(&[DEATHS], *it)) {
        let copy = Value::String(BASE64_STANDARD.encode(deaths.raw));
        table::write_entry(&mut added, EARLIER_DEATHS, &copy);
    }
    if added.is_empty() {
        return None;
    }
    let kept = entries(fields).filter(|it| !is_among(&[SIGNATURE, EARLIER_DEATHS], *it));
    let headers: Vec<u8> = kept.flat_map(|it| it.raw).copied().chain(added).collect();
    Some(Fields { headers: Some(&headers), ..fields }.write())
}

/// The records of an encoded `x-death` entry.
fn deaths(raw: &[u8]) -> Option<Vec<Table>> {
    let (_, Value::List(all)) = table::read(raw).ok()?.0.pop()? else { return None };
    all.into_iter().map(|it| if let Value::Map(death) = it { Some(death) } else { None }).collect()
}

fn set(table: &mut Table, name: &str, value: Value) {
    if let Some(entry) = table.0.iter_mut().find(|(key, _)| key == name) {
        entry.1 = value;
    }
}

/// Adds `earlier` deaths to the `later` ones, which RabbitMQ has counted from zero.
fn add_deaths(later: &mut Vec<Table>, earlier: Vec<Table>) {
    let count = |death: &Table| death.get("count").and_then(Value::as_i64).unwrap_or(0);
    for mut death in earlier {
        let is_same =
            |it: &&mut Table| ["queue", "reason"].iter().all(|key| it.get(key) == death.get(key));
        match later.iter_mut().find(is_same) {
            // A record keeps the time and the address of its first death.
            Some(same) => {
                let sum = count(same).saturating_add(count(&death));
                set(&mut death, "count", Value::Int(sum));
                *same = death;
            }
            None => later.push(death),
        }
    }
}

/// The value that replaces the encoded `x-death` entry `raw`, if any.
fn restored_deaths(cx: &Context, raw: &[u8], copy: Option<Entry<'_>>) -> Option<Value> {
    let before = deaths(raw)?;
    let mut all = before.clone();
    let earlier = copy.and_then(|it| deaths(&BASE64_STANDARD.decode(it.value).ok()?));
    if let Some(earlier) = earlier.filter(|earlier| *earlier != before) {
        add_deaths(&mut all, earlier);
    }
    for death in &mut all {
        let exchange = death.get("exchange").and_then(Value::as_str);
        if let Some(own) = exchange.and_then(|it| original_exchange(cx, it)).map(str::to_owned) {
            set(death, "exchange", Value::String(own));
        }
    }
    (all != before).then(|| Value::List(all.into_iter().map(Value::Map).collect()))
}

fn restored_head(cx: &Context, head: &[u8], body: &[u8], queue: &str) -> Option<Vec<u8>> {
    let fields = Fields::read(head).ok()?;
    entries(fields).find(|it| is_among(&[SIGNATURE, DEATHS, EARLIER_DEATHS], *it))?;
    let find = |name| entries(fields).find(|it| is_among(&[name], *it));
    let user = find(USER_ID).zip(find(SIGNATURE)).filter(|(user, given)| {
        signing_key(cx).filter(|_| fields.user_id.is_none()).is_some_and(|key| {
            let expected = signature(&key, user.value, queue, fields, body);
            constant_time::verify_slices_are_equal(expected.as_bytes(), given.value).is_ok()
        })
    });
    let mut headers = Vec::new();
    for entry in entries(fields) {
        let replacement = match str::from_utf8(entry.name).unwrap_or_default() {
            SIGNATURE | EARLIER_DEATHS => continue,
            USER_ID if user.is_some() => continue,
            DEATHS => restored_deaths(cx, entry.raw, find(EARLIER_DEATHS)).map(|it| (DEATHS, it)),
            name if DEATH_EXCHANGES.contains(&name) => str::from_utf8(entry.value)
                .ok()
                .and_then(|it| original_exchange(cx, it))
                .map(|own| (name, Value::String(own.to_owned()))),
            _ => None,
        };
        match replacement {
            Some((name, value)) => table::write_entry(&mut headers, name, &value),
            None => headers.extend_from_slice(entry.raw),
        }
    }
    let user_id = user.map(|(user, _)| user.value).or(fields.user_id);
    let headers = (!headers.is_empty()).then_some(&headers[..]);
    Some(Fields { headers, user_id, ..fields }.write())
}

/// Reverses [`prepare`] for a message that is moved to `queue`.
pub(crate) fn restore(cx: &Context, message: &mut Message, queue: &str) {
    let Some((EncodingId::AMQP_0_9_1, head)) = &message.head else { return };
    let restored = restored_head(cx, head, &message.body, queue);
    if let Some(head) = restored.filter(|restored| message.keeps_head && restored[..] != head[..]) {
        let expiry_ms = message.properties.expiry_ms;
        message.properties = isthmus_model::Properties { expiry_ms, ..to_neutral(&head) };
        message.head = Some((EncodingId::AMQP_0_9_1, head.into()));
    }
}
