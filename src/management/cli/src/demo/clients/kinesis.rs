//! A Kinesis producer, or a consumer that polls every shard.

use std::collections::VecDeque;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{App, Aws, Client, Message, Outcome, Site};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Kinesis {
    aws: Aws,
    stream: String,
    /// One for each open shard; empty before the first poll and after resharding.
    iterators: Vec<Value>,
    records: VecDeque<Vec<u8>>,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl Kinesis {
    async fn open_shards(&mut self) -> Outcome {
        let request = json!({ "StreamName": self.stream, "ShardFilter": { "Type": "AT_LATEST" } });
        let listed = self.aws.kinesis("ListShards", request).await?;
        for shard in items(&listed["Shards"]) {
            let request = json!({
                "StreamName": self.stream, "ShardId": shard["ShardId"], "ShardIteratorType": "LATEST",
            });
            let mut response = self.aws.kinesis("GetShardIterator", request).await?;
            self.iterators.push(response["ShardIterator"].take());
        }
        Ok(())
    }

    async fn poll(&mut self) -> Outcome {
        for iterator in &mut self.iterators {
            let request = json!({ "ShardIterator": iterator });
            let mut response = self.aws.kinesis("GetRecords", request).await?;
            for data in items(&response["Records"]).filter_map(|record| record["Data"].as_str()) {
                self.records.push_back(STANDARD.decode(data)?);
            }
            *iterator = response["NextShardIterator"].take();
        }
        // People split and merge shards to see what happens. A real consumer would follow the children.
        if self.iterators.iter().any(Value::is_null) {
            self.iterators.clear();
        }
        Ok(())
    }
}

impl Client for Kinesis {
    async fn connect(site: &Site, app: &App) -> Outcome<Self> {
        let (aws, stream) = (Aws::new(site, &app.name)?, app.address.clone());
        Ok(Kinesis { aws, stream, iterators: Vec::new(), records: VecDeque::new() })
    }

    async fn publish(&mut self, _: &str, message: &Message) -> Outcome {
        let (key, data) = (&message.header.1, STANDARD.encode(message.body.to_string()));
        let request = json!({ "StreamName": self.stream, "PartitionKey": key, "Data": data });
        self.aws.kinesis("PutRecord", request).await.map(drop)
    }

    async fn receive(&mut self) -> Outcome<Vec<u8>> {
        loop {
            if let Some(record) = self.records.pop_front() {
                return Ok(record);
            }
            if self.iterators.is_empty() {
                self.open_shards().await?;
            }
            sleep(POLL_INTERVAL).await;
            self.poll().await?;
        }
    }

    async fn settle(&mut self, _: bool) -> Outcome {
        Ok(())
    }

    async fn close(self) {}
}
