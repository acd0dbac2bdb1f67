//! `isthmus data-streams`: the data streams of Kinesis.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use isthmus_api::kinesis::{
    CreateDataStream, DataStreamConsumer, DataStreamDetails, DataStreamShard, DataStreamSummary,
    KinesisRecordId, MergeShards, PutKinesisRecord, RecordEncoding, ScaleDataStream, SplitShard,
    UpdateDataStream,
};
use isthmus_api::sqs::TagChanges;
use isthmus_api::trash::TrashKind;
use isthmus_api::units::{ByteSize, TimeSpan};
use serde::Serialize;
use serde_json::json;

use super::objects::{list_path, texts};
use super::table::{cell, table};
use super::{Broker, ManageError, Target, json_file, say};
use crate::api_client::{Reply, segment};
use crate::confirm::Confirm;
use crate::trash::Deletion;
use crate::units::hours;

const BASE: &str = "/api/data-streams";

#[derive(Debug, Args)]
pub struct DataStreamsArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to all for lists, and to "/" otherwise
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Option<DataStreamsCommand>,
}

#[derive(Debug, Subcommand)]
enum DataStreamsCommand {
    /// List data streams; this is the default
    List,
    /// Show a data stream with its shards, consumers and hot keys
    Show {
        /// The data stream name
        name: String,
    },
    /// Create a data stream
    Create {
        /// The data stream name
        name: String,
        /// The number of shards; by default 1
        #[arg(long, value_name = "NUMBER")]
        shards: Option<u32>,
        #[command(flatten)]
        settings: Settings,
    },
    /// Update the retention, capacity mode, record size, tags or resource policy
    Update {
        /// The data stream name
        name: String,
        #[command(flatten)]
        settings: Settings,
        /// Remove a tag; can be repeated
        #[arg(long, value_name = "KEY")]
        untag: Vec<String>,
        /// A file with the resource policy
        #[arg(long, value_name = "FILE")]
        policy: Option<PathBuf>,
        /// Remove the resource policy
        #[arg(long, conflicts_with = "policy")]
        no_policy: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Delete a data stream with its shards, records and registered consumers
    Delete {
        /// The data stream name
        name: String,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// Split a shard in two
    Split {
        /// The data stream name
        name: String,
        /// The shard's ID or number
        shard: String,
        /// The first hash key of the second child; by default the middle
        #[arg(long, value_name = "HASH_KEY")]
        at: Option<String>,
    },
    /// Merge two adjacent shards
    Merge {
        /// The data stream name
        name: String,
        /// One shard's ID or number
        shard: String,
        /// Its neighbour's
        adjacent_shard: String,
    },
    /// Change the number of open shards, to at least half and at most double
    Scale {
        /// The data stream name
        name: String,
        /// The new number
        shards: u32,
    },
    /// Publish a record
    Publish {
        /// The data stream name
        name: String,
        /// The record
        data: String,
        /// Decides the shard
        #[arg(long, short = 'k', value_name = "KEY")]
        partition_key: String,
    },
    /// Deregister an enhanced fan-out consumer
    DeleteConsumer {
        /// The data stream name
        name: String,
        /// The consumer name
        consumer: String,
    },
}

#[derive(Debug, Args)]
struct Settings {
    /// How long records are kept: 24h to 365d
    #[arg(long, value_name = "DURATION", value_parser = hours)]
    retention: Option<u64>,
    /// The capacity mode
    #[arg(long, value_parser = ["provisioned", "on-demand"])]
    mode: Option<String>,
    /// The largest record: 1MiB to 10MiB
    #[arg(long, value_name = "SIZE")]
    max_record_size: Option<ByteSize>,
    /// Set a tag; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    tag: Vec<String>,
}

/// Tags to set as `KEY=VALUE`, and keys to remove, in the form of the API.
pub(super) fn tag_changes(set: &[String], removed: &[String]) -> Result<TagChanges, ManageError> {
    let set = texts(set)?.into_iter().map(|(key, value)| (key, value.as_str().map(str::to_owned)));
    Ok(removed.iter().map(|key| (key.clone(), None)).chain(set).collect())
}

impl Settings {
    fn body(&self, untag: &[String]) -> Result<UpdateDataStream, ManageError> {
        // The broker checks the ranges.
        let narrow = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        Ok(UpdateDataStream {
            retention_hours: self.retention.map(narrow),
            mode: self.mode.as_ref().map(|mode| mode.to_uppercase().replace('-', "_")),
            max_record_kib: self.max_record_size.map(|size| narrow(size.0.div_ceil(1024))),
            tags: tag_changes(&self.tag, untag)?,
            policy: None,
        })
    }
}

pub(super) fn run(broker: &Broker, args: &DataStreamsArgs) -> Result<(), ManageError> {
    use DataStreamsCommand as Command;
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let path = |name: &str, part: &str| format!("{BASE}/{vhost}/{}{part}", segment(name));
    let done = match args.command.as_ref().unwrap_or(&Command::List) {
        Command::List => return list(broker, args.vhost.as_deref()),
        Command::Show { name } => return show(broker, &path(name, "")),
        Command::Create { name, shards, settings } => {
            let UpdateDataStream { mode, retention_hours, max_record_kib, tags, .. } =
                settings.body(&[])?;
            let body =
                CreateDataStream { shards: *shards, mode, retention_hours, max_record_kib, tags };
            broker.put(&path(name, ""), &body)?;
            format!("data stream {name} created")
        }
        Command::Update { name, settings, untag, policy, no_policy, confirm } => {
            if let Some(hours) = settings.retention {
                let before = broker.get::<DataStreamDetails>(&path(name, ""))?.body.summary;
                if before.retention_seconds.is_none_or(|seconds| hours * 3600 < seconds) {
                    confirm.ask(
                        broker,
                        &format!("Delete the records of '{name}' older than {hours}h"),
                    )?;
                }
            }
            let mut body = settings.body(untag)?;
            let policy = policy.as_deref().map(json_file::read).transpose()?;
            body.policy = policy.or_else(|| no_policy.then(|| "".into()));
            broker.put(&path(name, "/settings"), &body)?;
            format!("data stream {name} updated")
        }
        Command::Delete { name, deletion } => {
            let stream = (TrashKind::DataStream, args.vhost.as_deref(), name.as_str());
            deletion.run(broker, stream, "all its records", (&path(name, ""), None))?;
            format!("data stream {name} deleted")
        }
        Command::Split { name, shard, at } => {
            let body = SplitShard { shard: json!(shard), hash_key: at.clone() };
            return reshard(broker, &path(name, ""), "split", &body);
        }
        Command::Merge { name, shard, adjacent_shard } => {
            let body = MergeShards { shard: json!(shard), adjacent_shard: json!(adjacent_shard) };
            return reshard(broker, &path(name, ""), "merge", &body);
        }
        Command::Scale { name, shards } => {
            let body = ScaleDataStream { shards: *shards };
            return reshard(broker, &path(name, ""), "scale", &body);
        }
        Command::Publish { name, data, partition_key } => {
            let record = PutKinesisRecord {
                partition_key: Some(partition_key.clone()),
                hash_key: None,
                data: data.clone(),
                encoding: RecordEncoding::String,
            };
            let put = broker.post_for::<KinesisRecordId>(&path(name, "/records"), &record)?;
            let (shard, number) = (cell(&put.shard), cell(&put.sequence_number));
            match broker.json {
                true => format!("{:#}", put.json),
                false => format!("put into {shard} with the sequence number {number}"),
            }
        }
        Command::DeleteConsumer { name, consumer } => {
            broker.delete(&path(name, &format!("/consumers/{}", segment(consumer))))?;
            format!("consumer {consumer} deregistered")
        }
    };
    say(&done);
    Ok(())
}

fn reshard(
    broker: &Broker,
    path: &str,
    operation: &str,
    body: &impl Serialize,
) -> Result<(), ManageError> {
    broker.post(&format!("{path}/{operation}"), body)?;
    show_shards(broker, &broker.get(&format!("{path}/shards"))?);
    Ok(())
}

/// A number of seconds in human units.
pub(super) fn span(seconds: u64) -> String {
    TimeSpan::secs(seconds).to_string()
}

fn percent(share: f64) -> String {
    format!("{:.1}%", share * 100.0)
}

fn rounded(rate: f64) -> f64 {
    (rate * 10.0).round() / 10.0
}

fn list(broker: &Broker, vhost: Option<&str>) -> Result<(), ManageError> {
    let streams = broker.get::<Vec<DataStreamSummary>>(&list_path(BASE, vhost))?;
    let text = table!(streams, |stream| {
        "vhost" => stream.vhost,
        "name" => stream.name,
        "shards" => stream.open_shards,
        "records" => stream.messages,
        "size" => ByteSize::rounded(stream.bytes),
        "retention" => stream.retention_seconds.map(span),
        "in/s" => rounded(stream.publish_rate),
        "out/s" => rounded(stream.deliver_rate),
        "consumers" => stream.consumers,
        "max lag" => stream.max_lag,
    });
    broker.show(&streams, &text);
    Ok(())
}

fn show_shards(broker: &Broker, shards: &Reply<Vec<DataStreamShard>>) {
    let text = table!(shards, |shard| {
        "shard" => shard.range.name,
        "state" => if shard.open { "open" } else { "closed" },
        "hash keys" => percent(shard.range.share),
        "records" => shard.messages,
        "size" => ByteSize::rounded(shard.bytes),
        "in/s" => rounded(shard.range.publish_rate),
        "out/s" => rounded(shard.deliver_rate),
        "parents" => shard.parents,
    });
    broker.show(shards, &text);
}

/// Prints a field with its label, if it has a value.
pub(super) fn show_field(label: &str, value: &impl Serialize) {
    let value = json!(value);
    if !value.is_null() && !cell(&value).is_empty() {
        say(&format!("{label:<18} {}", cell(&value)));
    }
}

fn show(broker: &Broker, path: &str) -> Result<(), ManageError> {
    let Reply { body, mut json } = broker.get(path)?;
    let shards = broker.get(&format!("{path}/shards"))?;
    let consumers = broker.get::<Vec<DataStreamConsumer>>(&format!("{path}/consumers"))?;
    if broker.json {
        json["shards"] = shards.json;
        json["consumer_details"] = consumers.json;
        say(&format!("{json:#}"));
        return Ok(());
    }
    let DataStreamDetails { summary, attributes, hot_keys, .. } = body;
    show_field("name", &summary.name);
    show_field("virtual host", &summary.vhost);
    show_field("ARN", &summary.arn);
    show_field("capacity mode", &summary.mode);
    show_field("retention", &summary.retention_seconds.map(span));
    show_field("records", &summary.messages);
    show_field("size", &ByteSize::rounded(summary.bytes));
    show_field("throttled records", &summary.throttled_records);
    show_field("tags", &attributes.tags);
    show_field("resource policy", &attributes.policy);
    say("");
    show_shards(broker, &shards);
    if !consumers.is_empty() {
        let text = table!(consumers, |consumer| {
            "consumer" => consumer.name,
            "type" => consumer.kind,
            "lag" => consumer.lag,
            "behind" => consumer.behind_ms.map(|ms| span(ms / 1000)),
        });
        say(&format!("\n{}", text.trim_end()));
    }
    if !hot_keys.is_empty() {
        let text = table!(hot_keys, |hot| {
            "hot key" => hot.key,
            "shard" => hot.shard,
            "share" => percent(hot.share),
            "in/s" => rounded(hot.rate),
        });
        say(&format!("\n{}", text.trim_end()));
    }
    Ok(())
}
