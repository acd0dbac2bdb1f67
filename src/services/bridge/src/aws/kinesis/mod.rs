//! Ends at Kinesis Data Streams.

pub(crate) mod destination;
pub(crate) mod shapes;
pub(crate) mod source;

use serde_json::{Value, json};

use self::shapes::{Summary, SummaryResponse};
use super::client::Client;
use super::errors::Error;

impl Client {
    /// The members that name the stream. Another account needs the ARN, and some emulators the name.
    fn stream(&self) -> Value {
        let arn = &self.service.resource;
        json!({ "StreamARN": arn, "StreamName": arn.rsplit('/').next() })
    }

    async fn describe_stream(&self) -> Result<Summary, Error> {
        let response: SummaryResponse =
            self.kinesis("DescribeStreamSummary", self.stream().to_string()).await?;
        Ok(response.stream_description_summary)
    }
}
