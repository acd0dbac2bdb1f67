//! Definitions, and what the configuration allows them. Nothing here connects anywhere.

use serde_json::json;

use super::*;
use crate::Config;
use crate::remote::Trust;

const SQS: &str = "src-queue=q dest-protocol=sqs dest-uri=https://sqs.eu-west-1.amazonaws.com/1/";

const LAMBDA: &str =
    "src-queue=q dest-protocol=lambda dest-uri=arn:aws:lambda:eu-west-1:1:function:";

const KINESIS: &str =
    "src-queue=q dest-protocol=kinesis dest-uri=arn:aws:kinesis:eu-west-1:1:stream/";

/// Reads `key=value` pairs that are separated by spaces.
fn read(pairs: &str) -> Result<Definition, String> {
    crate::fuzzing::definition(&pairs.replace(' ', "\n"))
}

fn valid(pairs: &str) -> Definition {
    read(pairs).unwrap_or_else(|error| panic!("{pairs}: {error}"))
}

#[test]
fn errors_name_the_key_and_never_the_password() {
    for (pairs, expected) in [
        ("dest-queue=b", "set either src-queue or src-exchange"),
        ("src-queue=a dest-qeue=b", "dest-qeue: unknown key; did you mean dest-queue?"),
        ("src-queue=a dest-queue=a", "the same queue"),
        ("src-queue=a dest-uri=amqp://u:hush@h?hartbeat=1", "dest-uri: has the unknown option"),
        ("src-queue=a src-exchange-key=k", "src-exchange-key: has no effect"),
        ("src-queue=a dest-rate=0", "dest-rate: must be a number"),
        ("src-queue=a dest-burst=5", "dest-burst: needs dest-rate"),
        ("src-queue=a dest-rate=100 dest-burst=4", "dest-burst: must be a whole number"),
        ("src-queue=a dest-uri=amqp://u:hush/hush@h", "dest-uri: has no valid host"),
        ("src-queue=a dest-uri=amqp://u:1/hush@h", "dest-uri: has no valid host"),
        ("src-queue=a dest-uri=amqp://${secret.a}@h", "whole password"),
        ("src-queue=a dest-exchange-key=${secret.a}", "unknown variable"),
        ("src-queue=a ack-mode=no-ack delete-after=5", "src-delete-after: cannot be a number"),
        ("src-queue=a src-uri=amqp://h filter=a=1", "unselected: only a queue of this broker"),
        (&format!("{LAMBDA}../f"), "must be a function ARN"),
        (&format!("{LAMBDA}f aws-bucket=b"), "aws-bucket: a function"),
        (&format!("{LAMBDA}f dest-delay=5"), "dest-delay: unknown key"),
        (&format!("{LAMBDA}f src-prefetch-count=5"), "at least the batch size"),
        (&format!("{KINESIS}s/consumer/c"), "must be a stream ARN"),
        (&format!("{KINESIS}s aws-bucket=b"), "aws-bucket: Kinesis"),
        (&format!("{KINESIS}s hops=1"), "no headers or properties"),
        ("src-super-stream=s src-start=42 dest-queue=q", "src-start: must be first, next"),
        ("src-super-stream=s src-queue=a dest-queue=q", "src-queue: unknown key"),
        ("src-super-stream=s dest-super-stream=s", "the same queue"),
        (&format!("{SQS}q.fifo dest-delay=5"), "dest-delay"),
        (&format!("{SQS}q/../../2/other"), "must be a queue URL"),
        (&format!("{SQS}q aws-region=a.example/"), "aws-region"),
        (&format!("{SQS}q aws-bucket=a.example/"), "aws-bucket"),
        (&format!("{SQS}q aws-endpoint=https://a.example/../b"), "its path"),
        (&format!("{SQS}q aws-endpoint=http://a.example"), "not encrypted"),
    ] {
        let error = read(pairs).err().unwrap_or_default();
        assert!(error.contains(expected) && !error.contains("hush"), "{pairs}: {error}");
    }
}

#[test]
fn s3_shares_only_an_endpoint_that_can_serve_it() {
    const OWN: &str = "https://b.s3.eu-west-1.amazonaws.com";
    for (keys, expected) in [
        ("aws-endpoint=https://vpce-1.sqs.eu-west-1.vpce.amazonaws.com", OWN),
        ("aws-endpoint=https://sqs-fips.eu-west-1.api.aws", OWN),
        (
            "aws-endpoint=https://sqs.eu-west-1.emulator.example",
            "https://sqs.eu-west-1.emulator.example/b",
        ),
        ("aws-endpoint=https://a.example/aws/", "https://a.example/aws/b"),
        (
            "aws-endpoint=https://a.example aws-s3-endpoint=https://b.example/s3",
            "https://b.example/s3/b",
        ),
    ] {
        let Output::Aws(service, _) = valid(&format!("{SQS}q aws-bucket=b {keys}")).output else {
            panic!("{keys}");
        };
        assert_eq!(service.bucket.expect("a bucket").url.to_string(), expected);
    }
}

#[test]
fn variables_are_refused_where_they_would_be_literal() {
    for pairs in [
        "dest-queue=b src-queue=${group}",
        "src-exchange=x src-exchange-key=${group}",
        "src-queue=a dead-letter-queue=${group}",
        "src-queue=a dest-super-stream=${group}",
        "src-queue=a dest-uri=amqp://u:hush@h/${group}",
        "src-queue=a dest-protocol=amqp10 dest-uri=amqp://h dest-address=${reply_to}",
        &format!("{SQS}${{group}}"),
        &format!("{SQS}q aws-access-key-id=${{secret.id}}"),
    ] {
        let key = pairs.rsplit(' ').next().and_then(|pair| pair.split('=').next()).expect("a key");
        let error = read(pairs).err().unwrap_or_default();
        assert!(error.starts_with(&format!("{key}: cannot contain ${{…}}")), "{pairs}: {error}");
        assert!(!error.contains("hush"), "{error}");
    }
    valid("src-queue=a dest-uri=amqp://u:a${b}@h");
}

#[test]
fn a_move_keeps_names_that_look_like_templates() {
    let moved = valid("migration=m src-uri=amqp://h src-queue=${a.b} dest-queue=${a.b}");
    assert!(matches!(moved.output, Output::Local(_, Some(queue)) if queue.name == "${a.b}"));
}

#[test]
fn one_sqs_queue_has_the_replies_of_one_virtual_host() {
    let replies = |queue, vhost| {
        valid(&format!(
            "src-protocol=sqs src-uri=https://sqs.eu-west-1.amazonaws.com/1/{queue} \
             dest-uri=amqp:///{vhost} dest-queue=${{reply_to}}"
        ))
    };
    let others = [replies("r", "a")];
    assert!(replies("r", "b").check_beside(&others).is_err());
    assert!(replies("r", "a").check_beside(&others).is_ok());
    assert!(replies("s", "b").check_beside(&others).is_ok());
}

#[test]
fn circles_of_queues_are_refused() {
    let bridge = |from, to| valid(&format!("src-queue={from} dest-queue={to}"));
    let others = [bridge("b", "c"), bridge("c", "b"), bridge("c", "d")];
    assert!(bridge("a", "b").check_loop(&others).is_ok());
    assert!(bridge("d", "b").check_loop(&others).is_err());
}

#[test]
fn secrets_are_bound_to_servers_and_virtual_hosts() {
    let secrets = json!({ "s": { "value": "x", "hosts": ["amqps://a.example"], "vhosts": ["/"] } });
    let config =
        Config { secrets: serde_json::from_value(secrets).expect("valid"), ..Config::default() };
    let allows = |vhost, scheme, host| {
        let definition = valid(&format!("src-queue=q dest-uri={scheme}://u:${{secret.s}}@{host}"));
        config.allow(vhost, Trust::Administrator, &definition).is_ok()
    };
    assert!(allows("/", "amqps", "A.example:5671"));
    assert!(!allows("other", "amqps", "a.example"));
    assert!(!allows("/", "amqp", "a.example:5671"));
    assert!(!allows("/", "amqps", "a.example:1"));
    assert!(!allows("/", "amqps", "a.example.b.example"));
}

#[test]
fn the_machines_credentials_need_a_grant() {
    let grants = json!([{ "vhosts": ["/"], "resources": ["https://sqs.eu-west-1.amazonaws.com/1/shop-*"], "endpoints": ["https://b.example"] }]);
    let config =
        Config { grants: serde_json::from_value(grants).expect("valid"), ..Config::default() };
    let allows = |vhost, trust, rest: &str| {
        config.allow(vhost, trust, &valid(&format!("{SQS}{rest}"))).is_ok()
    };
    assert!(allows("/", Trust::Policymaker, "shop-1"));
    assert!(allows("/", Trust::Policymaker, "shop-1 aws-endpoint=https://b.example/"));
    assert!(!allows("other", Trust::Administrator, "shop-1"));
    assert!(!allows("/", Trust::Policymaker, "shop-1 aws-ca-file=ca.pem"));
    assert!(config.allow("/", Trust::Administrator, &valid(&format!("{LAMBDA}f"))).is_err());
    let receiver =
        valid("src-protocol=sqs src-uri=https://sqs.eu-west-1.amazonaws.com/1/shop-1 dest-queue=q");
    assert!(config.allow("/", Trust::Administrator, &receiver).is_err());
    for rest in [
        "payroll",
        "shop-1 aws-credentials=profile:root",
        "shop-1 aws-endpoint=https://a.example",
        "shop-1 aws-endpoint=https://b.example/other-bucket",
        "shop-1 dest-aws-bucket=backups",
    ] {
        assert!(
            !allows("/", Trust::Administrator, rest) && allows("/", Trust::File, rest),
            "{rest}"
        );
    }
}
