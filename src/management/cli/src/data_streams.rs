//! `isthmus data-streams`: the data streams of Kinesis.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use isthmus_model::stream::parse_age;
use serde_json::{Map, Value, json};

use super::objects::{list_path, texts};
use super::table::cell;
use super::{Broker, ManageError, Target, json_file, say};
use crate::api_client::segment;
use isthmus_api::units::{ByteSize, TimeSpan};

const BASE: &str = "/api/data-streams";

const HOUR_MS: u64 = 3_600_000;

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
    /// Change the retention, capacity mode, record size, tags or resource policy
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
    },
    /// Delete a data stream with its shards, records and registered consumers
    Delete {
        /// The data stream name
        name: String,
    },
    /// Split a shard in two
    Split {
        /// The data stream name
        name: String,
        /// The shard's id or number
        shard: String,
        /// The first hash key of the second child; by default the middle
        #[arg(long, value_name = "HASH_KEY")]
        at: Option<String>,
    },
    /// Merge two adjacent shards
    Merge {
        /// The data stream name
        name: String,
        /// One shard's id or number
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
    /// Put a record
    Put {
        /// The data stream name
        name: String,
        /// The record
        data: String,
        /// Decides the shard
        #[arg(long, short = 'k', value_name = "KEY")]
        partition_key: String,
    },
    /// Deregister an enhanced fan-out consumer
    Deregister {
        /// The data stream name
        name: String,
        /// The consumer name
        consumer: String,
    },
}

#[derive(Debug, Args)]
struct Settings {
    /// How long records are kept: 24h to 365d
    #[arg(long, value_name = "AGE", value_parser = hours)]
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

fn hours(text: &str) -> Result<u64, String> {
    let ms = parse_age(&text.replace('d', "D")).filter(|ms| ms.is_multiple_of(HOUR_MS));
    ms.map(|ms| ms / HOUR_MS).ok_or_else(|| "use whole hours or days, such as 48h or 7d".to_owned())
}

/// Tags to set as `KEY=VALUE`, and keys to remove, in the form of the API.
pub(super) fn tag_changes(
    set: &[String],
    removed: &[String],
) -> Result<Map<String, Value>, ManageError> {
    Ok(removed.iter().map(|key| (key.clone(), Value::Null)).chain(texts(set)?).collect())
}

impl Settings {
    fn body(&self, untag: &[String]) -> Result<Value, ManageError> {
        Ok(json!({
            "retention_hours": self.retention,
            "mode": self.mode.as_ref().map(|mode| mode.to_uppercase().replace('-', "_")),
            "max_record_kib": self.max_record_size.map(|size| size.0.div_ceil(1024)),
            "tags": tag_changes(&self.tag, untag)?,
        }))
    }
}

pub(super) fn run(broker: &Broker, args: &DataStreamsArgs) -> Result<(), ManageError> {
    use DataStreamsCommand as Command;
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let path = |name: &str, part: &str| format!("{BASE}/{vhost}/{}{part}", segment(name));
    let reshard = |name: &str, how: &str, body: Value| {
        broker.old_post(&path(name, how), &body)?;
        show_shards(broker, &broker.old_get(&path(name, "/shards"))?);
        Ok(())
    };
    let done = match args.command.as_ref().unwrap_or(&Command::List) {
        Command::List => return list(broker, args.vhost.as_deref()),
        Command::Show { name } => return show(broker, &path(name, "")),
        Command::Create { name, shards, settings } => {
            let mut body = settings.body(&[])?;
            body["shards"] = (*shards).into();
            broker.old_put(&path(name, ""), &body)?;
            format!("data stream {name} created")
        }
        Command::Update { name, settings, untag, policy, no_policy } => {
            let mut body = settings.body(untag)?;
            let policy = policy.as_deref().map(json_file::read).transpose()?;
            body["policy"] = policy.or_else(|| no_policy.then(|| "".into())).into();
            broker.old_put(&path(name, "/settings"), &body)?;
            format!("data stream {name} updated")
        }
        Command::Delete { name } => {
            broker.delete(&path(name, ""))?;
            format!("data stream {name} deleted")
        }
        Command::Split { name, shard, at } => {
            return reshard(name, "/split", json!({ "shard": shard, "hash_key": at }));
        }
        Command::Merge { name, shard, adjacent_shard: other } => {
            return reshard(name, "/merge", json!({ "shard": shard, "adjacent_shard": other }));
        }
        Command::Scale { name, shards } => {
            return reshard(name, "/scale", json!({ "shards": shards }));
        }
        Command::Put { name, data, partition_key } => {
            let record = json!({ "partition_key": partition_key, "data": data });
            let put = broker.old_post(&path(name, "/records"), &record)?;
            let (shard, number) = (cell(&put["shard"]), cell(&put["sequence_number"]));
            match broker.json {
                true => format!("{put:#}"),
                false => format!("put into {shard} with the sequence number {number}"),
            }
        }
        Command::Deregister { name, consumer } => {
            broker.delete(&path(name, &format!("/consumers/{}", segment(consumer))))?;
            format!("consumer {consumer} deregistered")
        }
    };
    say(&done);
    Ok(())
}

/// A number of seconds in human units.
pub(super) fn span(seconds: &Value) -> Value {
    seconds.as_u64().map(|seconds| TimeSpan::secs(seconds).to_string()).into()
}

/// Adds the fields of a stream, shard, consumer or hot key in human units.
fn with_texts(row: &Value) -> Value {
    let mut texts = row.clone();
    texts["size"] = row["bytes"].as_u64().map(ByteSize::rounded).into();
    texts["retention"] = span(&row["retention_seconds"]);
    texts["behind"] = span(&row["behind_ms"].as_u64().map(|ms| ms / 1000).into());
    texts["share"] = row["share"].as_f64().map(|share| format!("{:.1}%", share * 100.0)).into();
    texts["state"] = if row["open"] == true { "open" } else { "closed" }.into();
    for rate in ["publish_rate", "deliver_rate", "rate"] {
        texts[rate] = row[rate].as_f64().map(|rate| (rate * 10.0).round() / 10.0).into();
    }
    texts
}

fn show_rows(broker: &Broker, rows: &Value, columns: &[(&str, &str)]) {
    match rows.as_array().filter(|_| !broker.json) {
        Some(rows) => broker.old_show(&rows.iter().map(with_texts).collect(), columns),
        None => broker.old_show(rows, columns),
    }
}

fn list(broker: &Broker, vhost: Option<&str>) -> Result<(), ManageError> {
    let columns = [
        ("vhost", "vhost"),
        ("name", "name"),
        ("shards", "open_shards"),
        ("records", "messages"),
        ("size", "size"),
        ("retention", "retention"),
        ("in/s", "publish_rate"),
        ("out/s", "deliver_rate"),
        ("consumers", "consumers"),
        ("max lag", "max_lag"),
    ];
    show_rows(broker, &broker.old_get(&list_path(BASE, vhost))?, &columns);
    Ok(())
}

fn show_shards(broker: &Broker, shards: &Value) {
    let columns = [
        ("shard", "name"),
        ("state", "state"),
        ("hash keys", "share"),
        ("records", "messages"),
        ("size", "size"),
        ("in/s", "publish_rate"),
        ("out/s", "deliver_rate"),
        ("parents", "parents"),
    ];
    show_rows(broker, shards, &columns);
}

/// Prints the fields that have a value, each with its label.
pub(super) fn show_fields(object: &Value, fields: &[(&str, &str)]) {
    for (label, field) in fields {
        let value = field.split('.').fold(object, |value, name| &value[name]);
        if !value.is_null() && !cell(value).is_empty() {
            say(&format!("{label:<18} {}", cell(value)));
        }
    }
}

fn show(broker: &Broker, path: &str) -> Result<(), ManageError> {
    let mut stream = broker.old_get(path)?;
    stream["shards"] = broker.old_get(&format!("{path}/shards"))?;
    stream["consumer_details"] = broker.old_get(&format!("{path}/consumers"))?;
    if broker.json {
        say(&format!("{stream:#}"));
        return Ok(());
    }
    let fields = [
        ("name", "name"),
        ("virtual host", "vhost"),
        ("ARN", "arn"),
        ("capacity mode", "mode"),
        ("retention", "retention"),
        ("records", "messages"),
        ("size", "size"),
        ("throttled records", "throttled_records"),
        ("tags", "tags"),
        ("resource policy", "policy"),
    ];
    show_fields(&with_texts(&stream), &fields);
    say("");
    show_shards(broker, &stream["shards"]);
    let of_consumers =
        [("consumer", "name"), ("type", "type"), ("lag", "lag"), ("behind", "behind")];
    let of_keys = [("hot key", "key"), ("shard", "shard"), ("share", "share"), ("in/s", "rate")];
    for (list, columns) in [("consumer_details", of_consumers), ("hot_keys", of_keys)] {
        if !stream[list][0].is_null() {
            say("");
            show_rows(broker, &stream[list], &columns);
        }
    }
    Ok(())
}
