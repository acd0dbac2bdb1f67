//! Deletes the offsets that a bridge has stored in local streams.
//!
//! A change of the source may be a typo. So the offset in the former stream stays until the bridge is
//! deleted, and a setting lists it meanwhile.

use isthmus_broker::{Client, Unrestricted};
use isthmus_model::stream::StreamOp;
use isthmus_model::{CommandError, SettingKey, SettingKind, Table, Value};
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::definition::{Input, declares_stream};
use crate::message::text_of;

const FIELD: &str = "offsets";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct OwnOffset {
    vhost: String,
    stream: String,
    name: String,
    /// The configured start that it began at.
    start: String,
}

impl OwnOffset {
    /// An offset whose name the definition gives may be shared, and is never deleted.
    fn of(input: &Input) -> Option<OwnOffset> {
        let Input::Local(place, from) = input else { return None };
        (from.offset_name() == from.own_name).then(|| OwnOffset {
            vhost: place.vhost.clone(),
            stream: from.queue.name.clone(),
            name: from.own_name.clone(),
            start: text_of(&from.start().to_argument().1),
        })
    }

    fn is_in_stream_of(&self, other: &OwnOffset) -> bool {
        (&self.vhost, &self.stream) == (&other.vhost, &other.stream)
    }

    /// `None` if the source is a queue, or is gone.
    async fn client(&self, cx: &Context) -> Result<Option<Client>, CommandError> {
        let found = async {
            let vhost = self.vhost.as_str().into();
            let client = cx.shared.broker.client(vhost, Box::new(Unrestricted)).await?;
            Ok::<_, CommandError>((client.describe_queue(&self.stream).await?, client))
        };
        match found.await {
            Ok((queue, client)) => Ok(declares_stream(&queue.arguments).then_some(client)),
            Err(error) if error.is_temporary() => Err(error),
            Err(_) => Ok(None),
        }
    }
}

fn read(table: &Table) -> Option<Vec<OwnOffset>> {
    serde_json::from_str(table.get(FIELD)?.as_str()?).ok()
}

/// Deletes all offsets of a deleted bridge, or the one that the source `next` gives a new start.
pub(crate) async fn retire(cx: &Context, next: Option<&Input>) -> Result<(), CommandError> {
    let name = format!("former-offsets/{}", cx.name);
    let key = SettingKey::of_vhost(SettingKind::Progress, &cx.vhost, &name);
    let listed = cx.shared.setting(&key).and_then(|table| read(&table)).unwrap_or_default();
    let (wanted, mut kept) = (next.and_then(OwnOffset::of), Vec::new());
    for offset in listed.iter().cloned().chain(OwnOffset::of(&cx.definition.input)) {
        if wanted.as_ref() == Some(&offset) || kept.contains(&offset) {
            continue;
        }
        let Some(client) = offset.client(cx).await? else { continue };
        if next.is_none() || wanted.as_ref().is_some_and(|it| it.is_in_stream_of(&offset)) {
            let delete = StreamOp::ResetOffset(offset.name.as_str().into(), None);
            client.ask_stream(&offset.stream, delete).await?;
        } else {
            kept.push(offset);
        }
    }
    if kept == listed {
        return Ok(());
    }
    let text = serde_json::to_string(&kept).expect("offsets have only strings");
    let table = (!kept.is_empty()).then(|| Table(vec![(FIELD.to_owned(), Value::String(text))]));
    cx.shared.broker.operator().await?.set(key, table).await
}
