//! The members of each `…DestinationConfiguration`, with AWS's limits and defaults.

use serde_json::{Map, Value};

use self::Need::{Default, Optional, Required};
use self::Shape::{Flag, List, Number, Object, OneOf, Refused, Text, Texts};
use crate::Invalid;

#[derive(Clone, Copy)]
pub(crate) enum Shape {
    /// With its maximum length.
    Text(usize),
    Number(u64, u64),
    Flag,
    OneOf(&'static [&'static str]),
    /// Groups of members.
    Object(&'static [&'static [Member]]),
    /// With its maximum length.
    List(&'static Shape, usize),
    /// A map of strings.
    Texts,
    /// With the reason.
    Refused(&'static str),
}

#[derive(Clone, Copy)]
pub(crate) enum Need {
    Required,
    Optional,
    /// As JSON.
    Default(&'static str),
}

type Member = (&'static str, Shape, Need);

/// `BufferingHints`, with the maximum size, and the maximum and default interval.
macro_rules! buffering {
    ($size_max:literal, $interval_max:literal, $interval:literal) => {
        (
            "BufferingHints",
            Object(&[&[
                ("SizeInMBs", Number(1, $size_max), Default("5")),
                ("IntervalInSeconds", Number(0, $interval_max), Default($interval)),
            ]]),
            Default("{}"),
        )
    };
}

/// `RetryOptions`, with the default duration.
macro_rules! retry_options {
    ($default:literal) => {
        (
            "RetryOptions",
            Object(&[&[("DurationInSeconds", Number(0, 7_200), Default($default))]]),
            Default("{}"),
        )
    };
}

const ROLE: Member = ("RoleARN", Text(512), Required);

const LOGGING: Member = (
    "CloudWatchLoggingOptions",
    Object(&[&[
        ("Enabled", Flag, Default("false")),
        ("LogGroupName", Text(512), Optional),
        ("LogStreamName", Text(512), Optional),
    ]]),
    Default("{}"),
);

const PARAMETER: Shape =
    Object(&[&[("ParameterName", Text(64), Required), ("ParameterValue", Text(5_120), Required)]]);

const PROCESSOR: Shape =
    Object(&[&[("Type", Text(64), Required), ("Parameters", List(&PARAMETER, 16), Default("[]"))]]);

const PROCESSING: Member = (
    "ProcessingConfiguration",
    Object(&[&[
        ("Enabled", Flag, Default("false")),
        ("Processors", List(&PROCESSOR, 6), Default("[]")),
    ]]),
    Default("{}"),
);

const SECRETS_MANAGER: Member = (
    "SecretsManagerConfiguration",
    Object(&[&[
        ("Enabled", Flag, Required),
        ("SecretARN", Text(2_048), Optional),
        ("RoleARN", Text(512), Optional),
    ]]),
    Optional,
);

const ENCRYPTION: Shape = Object(&[&[
    ("NoEncryptionConfig", OneOf(&["NoEncryption"]), Optional),
    ("KMSEncryptionConfig", Object(&[&[("AWSKMSKeyARN", Text(512), Required)]]), Optional),
]]);

pub(crate) const BUCKET_NAME: &[Member] = &[ROLE, ("BucketARN", Text(2_048), Required)];

/// Without a bucket, error records go to the error queue.
const OPTIONAL_BUCKET: Shape =
    Object(&[&[("RoleARN", Text(512), Optional), ("BucketARN", Text(2_048), Optional)], BUCKET]);

pub(crate) const BUCKET: &[Member] = &[
    LOGGING,
    buffering!(128, 900, "300"),
    ("Prefix", Text(1_024), Optional),
    ("ErrorOutputPrefix", Text(1_024), Optional),
    (
        "CompressionFormat",
        OneOf(&["UNCOMPRESSED", "GZIP", "ZIP", "Snappy", "HADOOP_SNAPPY"]),
        Default(r#""UNCOMPRESSED""#),
    ),
    ("EncryptionConfiguration", ENCRYPTION, Default(r#"{"NoEncryptionConfig":"NoEncryption"}"#)),
];

const BACKUP: &[Member] = &[
    ("S3BackupMode", OneOf(&["Disabled", "Enabled"]), Default(r#""Disabled""#)),
    ("S3BackupConfiguration", Object(&[BUCKET_NAME, BUCKET]), Optional),
];

/// What all destinations but S3 have.
const COMMON: &[Member] =
    &[LOGGING, PROCESSING, ("S3Configuration", OPTIONAL_BUCKET, Default("{}"))];

const TABLE: Shape = Object(&[&[
    ("DatabaseName", Text(255), Required),
    ("TableName", Text(255), Required),
    ("RoleARN", Text(1_024), Optional),
    ("CatalogId", Text(1_024), Optional),
    ("Region", Text(1_024), Optional),
    ("VersionId", OneOf(&["LATEST"]), Default(r#""LATEST""#)),
]]);

const OPENX: Shape = Object(&[&[
    ("ConvertDotsInJsonKeysToUnderscores", Flag, Optional),
    ("CaseInsensitive", Flag, Optional),
    ("ColumnToJsonKeyMappings", Texts, Optional),
]]);

const DESERIALIZER: Shape = Object(&[&[
    ("OpenXJsonSerDe", OPENX, Optional),
    (
        "HiveJsonSerDe",
        Object(&[&[("TimestampFormats", List(&Text(1_024), 32), Optional)]]),
        Optional,
    ),
]]);

const PARQUET: Shape = Object(&[&[
    ("BlockSizeBytes", Number(64 << 20, i32::MAX as u64), Optional),
    ("PageSizeBytes", Number(64 << 10, i32::MAX as u64), Optional),
    ("Compression", OneOf(&["UNCOMPRESSED", "GZIP", "SNAPPY"]), Optional),
    ("EnableDictionaryCompression", Flag, Optional),
    ("MaxPaddingBytes", Number(0, i32::MAX as u64), Optional),
    ("WriterVersion", OneOf(&["V1", "V2"]), Optional),
]]);

const SERIALIZER: Shape = Object(&[&[
    ("OrcSerDe", Refused("ORC is not supported; use ParquetSerDe"), Optional),
    ("ParquetSerDe", PARQUET, Required),
]]);

const CONVERSION: Shape = Object(&[&[
    ("Enabled", Flag, Default("true")),
    ("SchemaConfiguration", TABLE, Optional),
    ("InputFormatConfiguration", Object(&[&[("Deserializer", DESERIALIZER, Required)]]), Optional),
    ("OutputFormatConfiguration", Object(&[&[("Serializer", SERIALIZER, Required)]]), Optional),
]]);

pub(crate) const EXTENDED_S3: Shape = Object(&[
    BUCKET_NAME,
    BUCKET,
    BACKUP,
    &[
        PROCESSING,
        ("DataFormatConversionConfiguration", CONVERSION, Optional),
        (
            "DynamicPartitioningConfiguration",
            Object(&[&[("Enabled", Flag, Default("false")), retry_options!("300")]]),
            Optional,
        ),
        ("FileExtension", Text(128), Optional),
        ("CustomTimeZone", Text(50), Optional),
    ],
]);

const COPY_COMMAND: Shape = Object(&[&[
    ("DataTableName", Text(512), Required),
    ("DataTableColumns", Text(10_240), Optional),
    ("CopyOptions", Text(10_240), Optional),
]]);

pub(crate) const REDSHIFT: Shape = Object(&[
    COMMON,
    BACKUP,
    &[
        ROLE,
        SECRETS_MANAGER,
        retry_options!("3600"),
        ("ClusterJDBCURL", Text(512), Required),
        ("CopyCommand", COPY_COMMAND, Required),
        ("Username", Text(512), Optional),
        ("Password", Text(512), Optional),
    ],
]);

const DOCUMENT_IDS: Shape = Object(&[&[(
    "DefaultDocumentIdFormat",
    OneOf(&["FIREHOSE_DEFAULT", "NO_DOCUMENT_ID"]),
    Required,
)]]);

pub(crate) const SEARCH: Shape = Object(&[
    COMMON,
    &[
        ROLE,
        buffering!(100, 900, "300"),
        retry_options!("300"),
        ("DomainARN", Text(512), Optional),
        ("ClusterEndpoint", Text(512), Optional),
        ("IndexName", Text(80), Required),
        ("TypeName", Text(100), Optional),
        (
            "IndexRotationPeriod",
            OneOf(&["NoRotation", "OneHour", "OneDay", "OneWeek", "OneMonth"]),
            Default(r#""OneDay""#),
        ),
        (
            "S3BackupMode",
            OneOf(&["FailedDocumentsOnly", "AllDocuments"]),
            Default(r#""FailedDocumentsOnly""#),
        ),
        ("DocumentIdOptions", DOCUMENT_IDS, Optional),
        (
            "VpcConfiguration",
            Refused("it is not supported; the broker connects from its own network"),
            Optional,
        ),
    ],
]);

pub(crate) const SPLUNK: Shape = Object(&[
    COMMON,
    &[
        SECRETS_MANAGER,
        buffering!(5, 60, "60"),
        retry_options!("300"),
        ("HECEndpoint", Text(2_048), Required),
        ("HECEndpointType", OneOf(&["Raw", "Event"]), Required),
        ("HECToken", Text(2_048), Optional),
        ("HECAcknowledgmentTimeoutInSeconds", Number(180, 600), Default("180")),
        (
            "S3BackupMode",
            OneOf(&["FailedEventsOnly", "AllEvents"]),
            Default(r#""FailedEventsOnly""#),
        ),
    ],
]);

const ENDPOINT: Shape = Object(&[&[
    ("Url", Text(1_000), Required),
    ("Name", Text(256), Optional),
    ("AccessKey", Text(4_096), Optional),
]]);

const ATTRIBUTE: Shape = Object(&[&[
    ("AttributeName", Text(256), Required),
    ("AttributeValue", Text(1_024), Default(r#""""#)),
]]);

const REQUEST: Shape = Object(&[&[
    ("ContentEncoding", OneOf(&["NONE", "GZIP"]), Default(r#""NONE""#)),
    ("CommonAttributes", List(&ATTRIBUTE, 50), Default("[]")),
]]);

pub(crate) const HTTP_ENDPOINT: Shape = Object(&[
    COMMON,
    &[
        SECRETS_MANAGER,
        buffering!(64, 900, "300"),
        retry_options!("300"),
        ("RoleARN", Text(512), Optional),
        ("EndpointConfiguration", ENDPOINT, Required),
        ("RequestConfiguration", REQUEST, Default("{}")),
        ("S3BackupMode", OneOf(&["FailedDataOnly", "AllData"]), Default(r#""FailedDataOnly""#)),
    ],
]);

impl Shape {
    /// Checks `value`, which is at `path`, and adds the defaults. Errors never quote a value.
    pub(crate) fn complete(self, value: &Value, path: &str) -> Result<Value, Invalid> {
        let expected = match (self, value) {
            (Refused(why), _) => return Err(Invalid::of(path, why)),
            (Object(groups), Value::Object(given)) => return object(groups, given, path),
            (List(item, max), Value::Array(items)) if items.len() <= max => {
                return items.iter().map(|each| item.complete(each, path)).collect();
            }
            (Text(max), Value::String(text)) if text.chars().count() <= max => None,
            (Number(min, max), _) if value.as_u64().is_some_and(|n| (min..=max).contains(&n)) => {
                None
            }
            (Flag, Value::Bool(_)) => None,
            (OneOf(names), Value::String(name)) if names.contains(&name.as_str()) => None,
            (Texts, Value::Object(map)) if map.values().all(Value::is_string) => None,
            (Object(_), _) => Some("an object".to_owned()),
            (List(_, max), _) => Some(format!("a list of at most {max} items")),
            (Text(max), _) => Some(format!("a string of at most {max} characters")),
            (Number(min, max), _) => Some(format!("a whole number from {min} to {max}")),
            (Flag, _) => Some("true or false".to_owned()),
            (OneOf(names), _) => Some(names.join(" or ")),
            (Texts, _) => Some("a map of strings".to_owned()),
        };
        expected.map_or_else(
            || Ok(value.clone()),
            |it| Err(Invalid::of(path, format!("expected {it}"))),
        )
    }
}

fn object(groups: &[&[Member]], given: &Map<String, Value>, path: &str) -> Result<Value, Invalid> {
    let members = || groups.iter().copied().flatten();
    if let Some(name) = given.keys().find(|name| members().all(|(known, ..)| known != name)) {
        return Err(Invalid(format!("{path} has no setting {name}")));
    }
    let mut complete = Map::new();
    for (name, shape, need) in members() {
        let path = format!("{path}.{name}");
        let value = match (given.get(*name).filter(|value| !value.is_null()), need) {
            (None, Optional) => continue,
            (Some(value), Required) if value == "" => {
                return Err(Invalid(format!("{path} is empty")));
            }
            (None, Required) => return Err(Invalid(format!("{path} is required"))),
            (Some(value), _) => shape.complete(value, &path)?,
            (None, Default(json)) => {
                shape.complete(&serde_json::from_str(json).expect("defaults are JSON"), &path)?
            }
        };
        complete.insert((*name).to_owned(), value);
    }
    Ok(complete.into())
}
