//! The keys of `[aws]`.

use super::{Key, checked, empty_or, plain, ranged, vhost_name};
use crate::config::aws::{cloudwatch, firehose, mobile, sns};
use crate::config::{ByteSize, Config, TimeSpan};

pub(super) fn aws_keys() -> Vec<Key> {
    vec![
        plain("aws.url", |c| &mut c.aws.url),
        plain("aws.accounts", |c| &mut c.aws.accounts),
        plain("aws.organization", |c| &mut c.aws.organization),
        plain("aws.vpc_endpoints", |c| &mut c.aws.vpc_endpoints),
        plain("aws.kinesis.rate_limits", |c| &mut c.aws.kinesis.rate_limits),
        plain("aws.sns.require_queue_policy", |c| &mut c.aws.sns.require_queue_policy),
        checked("aws.sns.targets", |c| &mut c.aws.sns.targets, |all| sns::networks(all)),
        plain("aws.sns.ports", |c| &mut c.aws.sns.ports),
        plain("aws.sns.ca_file", |c| &mut c.aws.sns.ca_file),
        plain("aws.sns.sign_for_queues", |c| &mut c.aws.sns.sign_for_queues),
        plain("aws.sns.certificate_url", |c| &mut c.aws.sns.certificate_url),
        ranged("aws.sns.topics_max", |c| &mut c.aws.sns.topics_max, 1..=1_000_000),
        ranged("aws.sns.subscriptions_max", |c| &mut c.aws.sns.subscriptions_max, 1..=12_500_000),
        plain("aws.sns.mail.relay", |c| &mut c.aws.sns.mail_relay),
        plain("aws.sns.mail.from", |c| &mut c.aws.sns.mail_from),
        plain("aws.sns.mail.hello_name", |c| &mut c.aws.sns.mail_hello_name),
        plain("aws.sns.mail.user", |c| &mut c.aws.sns.mail_user),
        plain("aws.sns.mail.password", |c| &mut c.aws.sns.mail_password),
        plain("aws.sns.lambda.endpoint", |c| &mut c.aws.sns.lambda_endpoint),
        plain("aws.sns.lambda.region", |c| &mut c.aws.sns.lambda_region),
        plain("aws.sns.lambda.credentials", |c| &mut c.aws.sns.lambda_credentials),
        plain("aws.anonymous_user", |c| &mut c.aws.anonymous_user),
        plain("aws.require_encryption", |c| &mut c.aws.require_encryption),
    ]
}

pub(super) fn firehose_keys() -> Vec<Key> {
    let path = |key: &str| format!("aws.firehose.{key}");
    let memory = ByteSize::mib(16)..=ByteSize::gib(64);
    vec![
        plain(&path("s3_endpoint"), |c| &mut c.aws.firehose.s3_endpoint),
        plain(&path("region"), |c| &mut c.aws.firehose.region),
        checked(
            &path("credentials"),
            |c| &mut c.aws.firehose.credentials,
            |source| firehose::credentials(source).map(drop),
        ),
        checked(&path("buckets"), |c| &mut c.aws.firehose.buckets, |all| firehose::names(all)),
        checked(&path("functions"), |c| &mut c.aws.firehose.functions, |all| firehose::names(all)),
        checked(&path("targets"), |c| &mut c.aws.firehose.targets, |all| sns::networks(all)),
        plain(&path("ports"), |c| &mut c.aws.firehose.ports),
        plain(&path("domains"), |c| &mut c.aws.firehose.domains),
        ranged(&path("memory_bytes"), |c| &mut c.aws.firehose.memory_bytes, memory),
        plain(&path("lambda.endpoint"), |c| &mut c.aws.firehose.lambda_endpoint),
    ]
}

pub(super) fn cloudwatch_keys() -> Vec<Key> {
    let path = |key: &str| format!("aws.cloudwatch.{key}");
    let intervals = TimeSpan::secs(1)..=TimeSpan::secs(3_600);
    vec![
        checked(
            &path("queues"),
            |c| &mut c.aws.cloudwatch.queues,
            |all| cloudwatch::patterns(all).map(drop),
        ),
        checked(&path("vhost"), |c| &mut c.aws.cloudwatch.vhost, |name| empty_or(name, vhost_name)),
        ranged(&path("queues_max"), |c| &mut c.aws.cloudwatch.queues_max, 1..=10_000),
        checked(
            &path("metrics"),
            |c| &mut c.aws.cloudwatch.metrics,
            |all| cloudwatch::metrics(all),
        ),
        checked(
            &path("namespace"),
            |c| &mut c.aws.cloudwatch.namespace,
            |name| cloudwatch::namespace(name),
        ),
        checked(
            &path("dimensions"),
            |c| &mut c.aws.cloudwatch.dimensions,
            |all| cloudwatch::dimensions(&all.0),
        ),
        ranged(&path("interval"), |c| &mut c.aws.cloudwatch.interval, intervals),
        plain(&path("high_resolution"), |c| &mut c.aws.cloudwatch.high_resolution),
        plain(&path("region"), |c| &mut c.aws.cloudwatch.region),
        plain(&path("endpoint"), |c| &mut c.aws.cloudwatch.endpoint),
        checked(
            &path("credentials"),
            |c| &mut c.aws.cloudwatch.credentials,
            |source| cloudwatch::credentials(source),
        ),
    ]
}

pub(super) fn mobile_keys() -> Vec<Key> {
    let url = |name: &str, field: fn(&mut Config) -> &mut String| {
        checked(&format!("aws.sns.push.{name}"), field, |url| mobile::provider_url(url))
    };
    vec![
        plain("aws.sns.capture", |c| &mut c.aws.sns.mobile.capture),
        checked("aws.sns.grants", |c| &mut c.aws.sns.mobile.grants, mobile::grants),
        ranged(
            "aws.sns.sms.messages_per_minute",
            |c| &mut c.aws.sns.mobile.sms_per_minute,
            1..=1_000_000,
        ),
        checked("aws.sns.sms.gateway", |c| &mut c.aws.sns.mobile.sms_gateway, mobile::gateway),
        plain("aws.sns.sms.format", |c| &mut c.aws.sns.mobile.sms_format),
        plain("aws.sns.sms.body", |c| &mut c.aws.sns.mobile.sms_body),
        plain("aws.sns.sms.headers", |c| &mut c.aws.sns.mobile.sms_headers),
        plain("aws.sns.sms.region", |c| &mut c.aws.sns.mobile.sms_region),
        plain("aws.sns.sms.endpoint", |c| &mut c.aws.sns.mobile.sms_endpoint),
        plain("aws.sns.sms.credentials", |c| &mut c.aws.sns.mobile.sms_credentials),
        plain("aws.sns.push.providers", |c| &mut c.aws.sns.mobile.push_providers),
        url("fcm_url", |c| &mut c.aws.sns.mobile.push_urls.fcm),
        url("fcm_token_url", |c| &mut c.aws.sns.mobile.push_urls.fcm_token),
        url("apns_url", |c| &mut c.aws.sns.mobile.push_urls.apns),
        url("apns_sandbox_url", |c| &mut c.aws.sns.mobile.push_urls.apns_sandbox),
        url("adm_url", |c| &mut c.aws.sns.mobile.push_urls.adm),
        url("adm_token_url", |c| &mut c.aws.sns.mobile.push_urls.adm_token),
    ]
}
