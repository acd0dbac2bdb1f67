//! A query holds back the retention of the delivery streams that it reads, which no user has set. It
//! stores its position in their buffers, because a new leader trims them before this service starts.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_broker::Client;
use isthmus_model::internal::{QUERY_OFFSET_PREFIX, firehose_buffer};
use isthmus_model::stream::{Offset, StreamOp};
use isthmus_model::{CommandError, SettingKey, SettingKind};

use crate::Error;
use crate::query::Locked;
use crate::sources::Source;
use crate::stored::{Key, Progress};

fn offset_name(key: &Key) -> Arc<str> {
    format!("{QUERY_OFFSET_PREFIX}{}", key.name).into()
}

impl Locked<'_> {
    /// Moves the holds on `sources` to the last checkpoint, or ends them if the query has finished.
    pub(crate) async fn advance_holds(
        &self,
        client: &Client,
        sources: &[Source],
    ) -> Result<(), Error> {
        let Some(checkpoint) = self.query.live.lock().checkpoint.clone() else { return Ok(()) };
        let mut holds: BTreeMap<&Arc<str>, Offset> = BTreeMap::new();
        for source in sources {
            let positions = source.delivery_stream().and(checkpoint.positions.get(&source.id));
            let Some(positions) = positions else { continue };
            let buffer = match client.describe_stream(&source.stream).await {
                Err(CommandError::NotFound(_)) => continue,
                described => described?,
            };
            let next = positions.get(&buffer.id.0.to_string()).copied().unwrap_or(buffer.first);
            holds.entry(&source.stream).and_modify(|it| *it = next.min(*it)).or_insert(next);
        }
        for (buffer, next) in holds {
            let next = (!checkpoint.is_finished).then_some(next);
            let hold = StreamOp::ResetOffset(offset_name(&self.query.key), next);
            client.ask_stream(buffer, hold).await?;
        }
        Ok(())
    }

    /// Holds the delivery streams that the query reads, and no others.
    pub(crate) async fn review_holds(&self) -> Result<(), Error> {
        let (term, key) = (self.term, &self.query.key);
        let Some(progress) = Progress::of(&term.settings(), key) else { return Ok(()) };
        let sources = progress.sources(&term.shared.config, key)?;
        let client = term.client(&key.vhost).await?;
        self.advance_holds(&client, &sources).await?;
        self.release_holds(&client, &sources).await
    }

    /// Ends the holds on all delivery streams but those in `kept`.
    pub(crate) async fn release_holds(
        &self,
        client: &Client,
        kept: &[Source],
    ) -> Result<(), Error> {
        let (key, settings) = (&self.query.key, self.term.settings());
        let first = SettingKey::of_vhost(SettingKind::DeliveryStream, &key.vhost, "");
        let mut buffers: Vec<_> =
            settings.starting_at(first).map(|(stream, _)| firehose_buffer(&stream.name)).collect();
        buffers.retain(|buffer| kept.iter().all(|source| source.stream != *buffer));
        for buffer in buffers {
            match client.ask_stream(&buffer, StreamOp::ResetOffset(offset_name(key), None)).await {
                Ok(_) | Err(CommandError::NotFound(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
