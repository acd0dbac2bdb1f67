//! Delivery streams that an upgrade or an import has paused, because their results would change.

use isthmus_firehose::Destination;

use super::access::Requester;
use super::changes::Change;
use super::definition::Definition;
use super::error_records;
use crate::common::call::Call;
use crate::common::error::Error;

/// Does nothing unless it is paused.
pub(super) async fn resume(call: &Call<'_>, name: &str) -> Result<(), Error> {
    let (stream, shared) = (error_records::find(call, name).await?, &call.connection.shared);
    if stream.destination.pause_reason().is_none() {
        return Ok(());
    }
    let author = Requester::of(call).await?.author();
    let resume = |def: &mut Definition| {
        // The secret stays as it is, because this node may be unable to decrypt it.
        def.destination =
            Destination::from_stored(&def.destination, None)?.resumed().stored().settings;
        Ok(())
    };
    Change::begin(shared, author).await.edit(&stream, resume).await
}
