//! What a client can do with a stream beside publishing and consuming.

use isthmus_model::stream::{Start, StreamCommand, StreamOp};
use isthmus_model::{AttachMode, Command, CommandError, Credit, Reply, SharedFilter, Table, Time};

use super::{Client, Consume, Consumer};

impl Client {
    /// Does `op` with a stream. An append waits first, as [`Client::publish`] does.
    ///
    /// # Errors
    /// What the broker refuses.
    pub async fn ask_stream(&self, stream: &str, op: StreamOp) -> Result<Reply, CommandError> {
        let mut bytes = 0;
        if let StreamOp::Append { batch, .. } = &op {
            self.0.wait_to_publish(batch).await?;
            bytes = batch.chunk.len() as u64;
        }
        let stream = stream.into();
        self.0.request(bytes, |token| Command::Stream(StreamCommand { token, stream, op })).await
    }

    /// Reads up to `max` messages that are in a stream now, without counting as a consumer. They
    /// come by [`Consumer::next_if_any`].
    ///
    /// # Errors
    /// What the broker refuses.
    pub async fn browse_stream(
        &self,
        stream: &str,
        start: Start,
        max: u32,
        filter: Option<SharedFilter>,
    ) -> Result<Consumer, CommandError> {
        let credit = Credit::Explicit { credit: max, drain: true, deadline: Time(0) };
        let arguments = Table(vec![start.to_argument()]);
        let how = Consume { mode: AttachMode::Browse, filter, arguments, ..Consume::default() };
        self.attach(stream, how, credit, true).await
    }
}
