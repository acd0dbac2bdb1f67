//! `ProcessingConfiguration`. Processors run in a fixed order, whatever their order in the settings:
//! KPL deaggregation, Decompression, CloudWatchLogProcessing, RecordDeAggregation, Lambda,
//! MetadataExtraction, AppendDelimiterToRecord.

pub(crate) mod lambda;
mod split;

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(crate) use self::split::Splitter;
use crate::Invalid;
use crate::error_records::ErrorRecord;
use crate::jq::Query;
use crate::plan::{Id, Origin};
use crate::settings::{Kind, enabled, list, text};

/// What a record takes in memory beside its data.
pub(crate) const ITEM_OVERHEAD_BYTES: usize = size_of::<Item>();

/// The last processor that has changed a record. A redrive applies only the later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stage {
    Raw,
    Decompressed,
    Extracted,
    Deaggregated,
    Transformed,
}

/// A record on its way through the processors.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) origin: Origin,
    /// Kinesis's partition key, until a function has transformed the record.
    pub(crate) partition_key: Bytes,
    pub(crate) data: Bytes,
    /// The keys for dynamic partitioning that a function has returned.
    pub(crate) keys: Vec<(String, String)>,
}

/// Records, and what became of their neighbours.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) items: Vec<Item>,
    pub(crate) errors: Vec<ErrorRecord>,
    pub(crate) dropped: u64,
    /// Invocations of the function after whose failure records were given up.
    pub(crate) final_failures: u64,
    /// The memory that it takes.
    pub(crate) weight: usize,
}

impl Batch {
    fn push(&mut self, item: Item) {
        let keys = item.keys.iter().map(|(name, value)| name.len() + value.len() + 64);
        self.weight += item.data.len() + ITEM_OVERHEAD_BYTES + keys.sum::<usize>();
        self.items.push(item);
    }

    fn push_error(&mut self, error: ErrorRecord) {
        self.weight += error.weight();
        self.errors.push(error);
    }

    pub(crate) fn append(&mut self, other: Batch) {
        self.items.extend(other.items);
        self.errors.extend(other.errors);
        self.dropped += other.dropped;
        self.final_failures += other.final_failures;
        self.weight += other.weight;
    }
}

/// How `RecordDeAggregation` finds the records within a record.
#[derive(Clone, Debug)]
enum SubRecords {
    Json,
    Delimited(Vec<u8>),
}

#[derive(Debug, Default)]
pub(crate) struct Processors {
    decompresses: bool,
    extracts_log_messages: bool,
    sub_records: Option<SubRecords>,
    pub(crate) lambda: Option<lambda::Function>,
    pub(crate) query: Option<Query>,
    /// What follows each record.
    pub(crate) delimiter: Bytes,
}

/// A processor's parameters. Each is removed when it is read, so that unknown ones remain.
struct Parameters<'p>(BTreeMap<&'p str, &'p str>);

impl<'p> Parameters<'p> {
    fn optional(&mut self, name: &str) -> Option<&'p str> {
        self.0.remove(name)
    }

    fn required(&mut self, name: &str) -> Result<&'p str, String> {
        self.optional(name).ok_or_else(|| format!("the parameter {name} is required"))
    }

    /// A parameter that can have only one value.
    fn fixed(&mut self, name: &str, value: &str) -> Result<(), String> {
        match self.optional(name).is_none_or(|given| given == value) {
            true => Ok(()),
            false => Err(format!("{name} must be {value}")),
        }
    }

    fn number(&mut self, name: &str, min: f64, max: f64) -> Result<Option<f64>, String> {
        let parsed = |given: &str| given.parse().ok().filter(|it| (min..=max).contains(it));
        let invalid = || format!("{name} must be a number from {min} to {max}");
        self.optional(name).map(|given| parsed(given).ok_or_else(invalid)).transpose()
    }
}

impl Processors {
    pub(crate) fn read(kind: Kind, config: &Value) -> Result<Processors, Invalid> {
        let (mut processors, mut seen) = (Processors::default(), Vec::new());
        for processor in enabled(config).map_or(&[][..], |config| list(&config["Processors"])) {
            let name = text(&processor["Type"]);
            let invalid = |why: String| Invalid::of(&format!("the processor {name}"), why);
            let given = list(&processor["Parameters"]).iter();
            let pairs = given.map(|it| (text(&it["ParameterName"]), text(&it["ParameterValue"])));
            let mut parameters = Parameters(pairs.collect());
            if seen.contains(&name) {
                return Err(invalid("it is given twice".into()));
            }
            seen.push(name);
            processors.add(kind, name, &mut parameters).map_err(invalid)?;
            if let Some(unknown) = parameters.0.keys().next() {
                return Err(invalid(format!("the parameter {unknown} does not apply to it")));
            }
        }
        if processors.extracts_log_messages && !processors.decompresses {
            return Err(Invalid::of("CloudWatchLogProcessing", "it requires Decompression"));
        }
        Ok(processors)
    }

    /// The stage of the records that a function gets.
    fn unpacked_stage(&self) -> Stage {
        match self {
            Processors { sub_records: Some(_), .. } => Stage::Deaggregated,
            Processors { extracts_log_messages: true, .. } => Stage::Extracted,
            Processors { decompresses: true, .. } => Stage::Decompressed,
            _ => Stage::Raw,
        }
    }

    pub(crate) fn last_stage(&self) -> Stage {
        if self.lambda.is_some() { Stage::Transformed } else { self.unpacked_stage() }
    }

    /// Identifies the settings that determine which sub-record an [`Origin`] refers to.
    pub(crate) fn numbering(&self) -> Id {
        let Processors { decompresses, extracts_log_messages, sub_records, .. } = self;
        Id::default().derive(&format!("{decompresses} {extracts_log_messages} {sub_records:?}"), [])
    }

    fn add(&mut self, kind: Kind, name: &str, given: &mut Parameters<'_>) -> Result<(), String> {
        match name {
            "Decompression" => {
                given.fixed("CompressionFormat", "GZIP")?;
                self.decompresses = true;
            }
            "CloudWatchLogProcessing" => {
                let value = given.required("DataMessageExtraction")?.to_ascii_lowercase().parse();
                self.extracts_log_messages =
                    value.map_err(|_| "DataMessageExtraction must be true or false")?;
            }
            "RecordDeAggregation" => {
                self.sub_records = Some(match given.required("SubRecordType")? {
                    "JSON" => SubRecords::Json,
                    "DELIMITED" => {
                        let delimiter = BASE64_STANDARD.decode(given.required("Delimiter")?).ok();
                        let delimiter = delimiter.filter(|it| (1..=32).contains(&it.len()));
                        SubRecords::Delimited(
                            delimiter.ok_or("Delimiter must be 1 to 32 bytes in base64")?,
                        )
                    }
                    _ => return Err("SubRecordType must be JSON or DELIMITED".into()),
                });
            }
            "Lambda" => self.lambda = Some(lambda::Function::read(kind, given)?),
            "MetadataExtraction" => {
                given.fixed("JsonParsingEngine", "JQ-1.6")?;
                self.query = Some(Query::parse(given.required("MetadataExtractionQuery")?)?);
            }
            "AppendDelimiterToRecord" if matches!(kind, Kind::OpenSearch | Kind::Elasticsearch) => {
                return Err("it does not apply to documents".into());
            }
            "AppendDelimiterToRecord" => {
                // AWS's console writes a line feed as an escape, and some templates in base64.
                let delimiter = given.optional("Delimiter").filter(|it| *it != "Cg==");
                let delimiter = delimiter.unwrap_or("\n").replace("\\n", "\n");
                self.delimiter = delimiter.replace("\\r", "\r").replace("\\t", "\t").into();
                if self.delimiter.len() > 32 {
                    return Err("Delimiter must be at most 32 bytes".into());
                }
            }
            _ => return Err("there is no such type of processor".into()),
        }
        Ok(())
    }
}

/// The data of `items`, each followed by `delimiter`.
pub(crate) fn delimited<'i>(
    items: &'i [Item],
    delimiter: &'i [u8],
) -> impl Iterator<Item = &'i [u8]> + Clone {
    items.iter().flat_map(move |item| [&item.data[..], delimiter])
}
