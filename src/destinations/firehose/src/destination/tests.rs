use std::collections::BTreeMap;

use isthmus_notify::{Guard, parse_network};
use isthmus_outbound::Network;

use super::*;
use crate::{Options, S3Options, Sinks};

/// `base`, with the members of `more`.
fn with(mut base: Value, more: &Value) -> Value {
    base.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    base
}

fn bucket() -> Value {
    json!({"RoleARN": "arn:aws:iam::000000000000:role/r", "BucketARN": "arn:aws:s3:::events"})
}

/// A valid destination of type `name`, changed by `more`.
fn create(name: &str, more: &Value) -> Result<Destination, Invalid> {
    let own = match name {
        "Redshift" => json!({
            "RoleARN": "r", "Username": "u", "Password": "s3cret", "CopyCommand": {"DataTableName": "t"},
            "ClusterJDBCURL": "jdbc:postgresql://db.test/d",
        }),
        "Splunk" => {
            json!({"HECEndpoint": "https://a.test", "HECEndpointType": "Raw", "HECToken": "s3cret"})
        }
        "HttpEndpoint" => {
            json!({"EndpointConfiguration": {"Url": "https://a.test/x", "AccessKey": "s3cret"}})
        }
        "Elasticsearch" => {
            json!({"RoleARN": "r", "IndexName": "i", "ClusterEndpoint": "https://u:s3cret@a.test"})
        }
        _ => Value::Null,
    };
    let base =
        if own.is_null() { bucket() } else { with(own, &json!({"S3Configuration": bucket()})) };
    Destination::from_request(
        &json!({ format!("{name}DestinationConfiguration"): with(base, more) }),
    )
}

fn processor(name: &str, parameter: &str, value: &str) -> Value {
    let parameters = json!([{"ParameterName": parameter, "ParameterValue": value}]);
    json!({"ProcessingConfiguration": {"Enabled": true, "Processors": [{"Type": name, "Parameters": parameters}]}})
}

#[test]
fn the_description_has_the_defaults_in_both_forms() {
    let description = create("S3", &json!({})).expect("valid").description();
    let plain = with(
        bucket(),
        &json!({
            "BufferingHints": {"SizeInMBs": 5, "IntervalInSeconds": 300},
            "CompressionFormat": "UNCOMPRESSED",
            "EncryptionConfiguration": {"NoEncryptionConfig": "NoEncryption"},
            "CloudWatchLoggingOptions": {"Enabled": false},
        }),
    );
    assert_eq!(description["S3DestinationDescription"], plain);
    let more = json!({"S3BackupMode": "Disabled", "ProcessingConfiguration": {"Enabled": false, "Processors": []}});
    assert_eq!(description["ExtendedS3DestinationDescription"], with(plain, &more));
}

#[test]
fn secrets_are_stored_apart() {
    for name in ["Redshift", "Splunk", "HttpEndpoint", "Elasticsearch"] {
        let destination = create(name, &json!({})).expect(name);
        let Stored { settings, secrets } = destination.stored();
        assert!(!format!("{settings} {destination:?}").contains("s3cret"), "{name}");
        let described = Value::from(destination.description()).to_string();
        assert_eq!(described.contains("s3cret"), name == "Splunk", "{described}");
        let whole = Destination::from_stored(&settings, secrets.as_deref()).expect(name);
        assert!(whole.config == destination.config && whole.check_secret().is_ok(), "{name}");
        assert!(Destination::from_stored(&settings, None).expect(name).check_secret().is_err());
    }
}

#[test]
fn an_update_keeps_what_it_leaves_out_but_sends_no_secret_elsewhere() {
    let old = create("HttpEndpoint", &json!({})).expect("valid");
    let update = |update| old.updated(&json!({ "HttpEndpointDestinationUpdate": update }));
    let new = update(json!({"S3Update": {"Prefix": "p/"}, "BufferingHints": {"SizeInMBs": 2}}))
        .expect("valid");
    assert_eq!((new.buckets(), new.buffering().bytes), (vec!["events"], 2 << 20));
    assert_eq!(new.stored().secrets.as_deref(), Some("s3cret"));

    let echoed = update(json!({"EndpointConfiguration": {"AccessKey": MASK}}));
    assert_eq!(echoed.expect("valid").stored().secrets.as_deref(), Some("s3cret"));

    let moved = update(json!({"EndpointConfiguration": {"Url": "https://b.test"}}));
    assert!(moved.expect_err("no key").0.contains("give AccessKey again"));
    let moved =
        update(json!({"EndpointConfiguration": {"Url": "https://b.test", "AccessKey": ""}}));
    assert_eq!(moved.expect("valid").stored().secrets, None);
    assert_eq!(old.updated(&json!({"S3DestinationUpdate": bucket()})).expect("valid").kind(), "s3");
}

#[test]
fn what_is_not_honoured_is_refused_by_name() {
    let orc = json!({"OutputFormatConfiguration": {"Serializer": {"OrcSerDe": {}}}});
    let keyed = json!({"Prefix": "!{partitionKeyFromQuery:k}/", "ErrorOutputPrefix": "e/"});
    let partitioned = json!({"DynamicPartitioningConfiguration": {"Enabled": true}});
    for (name, more, expected) in [
        ("Snowflake", json!({}), "SnowflakeDestinationConfiguration is not supported"),
        ("ExtendedS3", json!({"Colour": 1}), "no setting Colour"),
        ("ExtendedS3", json!({"BufferingHints": {"SizeInMBs": 129}}), "SizeInMBs: expected"),
        ("ExtendedS3", json!({"BucketARN": "arn:aws:s3:::events/../other"}), "BucketARN"),
        ("ExtendedS3", json!({"FileExtension": "./../x"}), "FileExtension"),
        ("ExtendedS3", json!({"CustomTimeZone": "Mars/Olympus"}), "CustomTimeZone"),
        ("ExtendedS3", json!({"S3BackupMode": "Enabled"}), "S3BackupConfiguration"),
        ("ExtendedS3", json!({"DataFormatConversionConfiguration": orc}), "ORC"),
        ("ExtendedS3", keyed.clone(), "require dynamic partitioning"),
        ("ExtendedS3", partitioned.clone(), "needs a partition key"),
        ("ExtendedS3", with(keyed, &partitioned), "MetadataExtractionQuery"),
        ("ExtendedS3", processor("Decompression", "Delimiter", "x"), "Delimiter does not apply"),
        ("ExtendedS3", processor("Lambda", "LambdaArn", "f"), "LambdaArn"),
        ("Splunk", json!({"SecretsManagerConfiguration": {"Enabled": true}}), "Secrets Manager"),
        ("Splunk", json!({"HECToken": "a\r\nb: c"}), "HECToken"),
        ("Elasticsearch", json!({"VpcConfiguration": {}}), "VpcConfiguration"),
        ("Elasticsearch", json!({"IndexName": ".security"}), "IndexName"),
        (
            "Redshift",
            json!({"ClusterJDBCURL": "jdbc:postgresql://h/d?options=x"}),
            "ClusterJDBCURL",
        ),
    ] {
        let Invalid(why) = create(name, &more).expect_err(expected);
        assert!(why.contains(expected), "{why}");
    }
}

#[test]
fn only_what_the_operator_allows_passes() {
    let network = Network::default();
    let guard = Guard::new(Vec::new(), Vec::new());
    let targets = vec![parse_network("10.1.0.0/16").expect("valid")];
    let (endpoint, region) = ("http://127.0.0.1:1".into(), "eu-west-1".into());
    let sinks = Sinks::new(Options {
        connector: network.web_hook_connector(),
        guard: Arc::new(guard.sibling("aws.firehose", targets, vec![80, 443])),
        s3: Some(S3Options { endpoint, region, credentials: None, connector: network.connector() }),
        network,
        buckets: vec!["ev*".into()],
        lambda: None,
        functions: Vec::new(),
        domains: BTreeMap::new(),
    });
    let sinks = sinks.expect("valid");
    let url = |url: &str| json!({"EndpointConfiguration": {"Url": url}});
    let backup = json!({"S3BackupMode": "Enabled", "S3BackupConfiguration": {"RoleARN": "r", "BucketARN": "arn:aws:s3:::other"}});
    let domain = json!({"ClusterEndpoint": "", "DomainARN": "arn:aws:es:eu-west-1:1:domain/logs"});
    let function = processor("Lambda", "LambdaArn", "arn:aws:lambda:eu-west-1:1:function:f");
    // `check` opens no connection.
    for (name, more, expected) in [
        ("HttpEndpoint", url("http://10.1.0.1:8080/"), "allowed"),
        ("HttpEndpoint", url("https://172.32.0.1/"), "allowed"),
        ("HttpEndpoint", url("http://172.32.0.1/"), "TLS is required"),
        ("HttpEndpoint", url("https://172.32.0.1:25/"), "aws.firehose.ports"),
        ("HttpEndpoint", url("https://[::1]/"), "aws.firehose.targets"),
        (
            "Redshift",
            json!({"ClusterJDBCURL": "jdbc:postgresql://localhost/d"}),
            "aws.firehose.targets",
        ),
        ("ExtendedS3", backup, "aws.firehose.buckets"),
        ("ExtendedS3", function, "aws.firehose.lambda.endpoint"),
        ("Elasticsearch", domain, "aws.firehose.domains"),
    ] {
        let verdict = sinks
            .check(&create(name, &more).expect(expected))
            .map_or_else(|why| why.0, |()| "allowed".into());
        assert!(
            if expected == "allowed" { verdict == expected } else { verdict.contains(expected) },
            "{verdict}"
        );
    }
    assert!(Sinks::default().check(&create("S3", &json!({})).expect("valid")).is_err());
}

fn with_options(options: &str) -> Value {
    json!({"CopyCommand": {"DataTableName": "t", "CopyOptions": options}})
}

#[test]
fn the_only_mapping_is_the_standard_one() {
    let with = |options| create("Redshift", &with_options(options));
    let stored = with("MAPPING 'standard'").expect("valid").stored().settings;
    assert!(stored.contains(r#""PostgreSqlMapping":"standard""#), "{stored}");
    assert!(with("MAPPING 'legacy'").expect_err("removed").0.contains("TIMEZONE 'NAME'"));
    assert!(with("TIMEZONE 'Nowhere'").expect_err("unknown").0.contains("time zone database"));
}

#[test]
fn a_pause_lasts_until_the_operator_agrees() {
    let running = create("Redshift", &with_options("CSV")).expect("valid");
    let plain = running.stored().settings;
    let pausing = plain.replace(r#""PostgreSqlMapping":"standard""#, r#""Paused":"Why.""#);
    let import = |settings: &str, old| Destination::imported(settings, None, old).expect("valid");
    let paused = import(&pausing, None);
    let update = |options| {
        paused.updated(&json!({"RedshiftDestinationUpdate": with_options(options)})).expect("valid")
    };
    for (destination, reason) in [
        (import(&plain, Some(&paused)), Some("Why.")),
        (import(&pausing, Some(&running)), None),
        (import(&pausing.replace("CSV", "JSON 'auto'"), Some(&running)), Some("Why.")),
        (update("JSON 'auto'"), Some("Why.")),
        (update("CSV MAPPING 'standard'"), None),
    ] {
        assert_eq!(destination.pause_reason(), reason);
        assert_eq!(destination.stored().settings.contains(MAPPING), reason.is_none());
    }
    assert_eq!(paused.resumed().stored().settings, plain);
}
