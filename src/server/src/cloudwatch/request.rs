//! `PutMetricData` in AWS's query protocol, which every partition and emulator accepts.

use std::fmt::{Display, Write};

use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response};
use percent_encoding::{CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};

use super::queues::Metric;
use crate::config::CloudWatch;

/// The dimension with a queue's name, as in SQS.
pub(crate) const QUEUE_DIMENSION: &str = "QueueName";

/// The API's limit on the data points of a request.
const POINTS_MAX: usize = 1_000;

/// The API allows 1 MB. This leaves room for one more data point with the longest dimensions.
const FULL_BYTES: usize = 850_000;

/// The body of one request. It has no timestamps, so that a wrong clock cannot displace the data.
pub(super) struct Batch<'s> {
    settings: &'s CloudWatch,
    form: String,
    points: usize,
}

impl<'s> Batch<'s> {
    pub(super) fn new(settings: &'s CloudWatch) -> Batch<'s> {
        let namespace = utf8_percent_encode(&settings.namespace, NON_ALPHANUMERIC);
        let form = format!("Action=PutMetricData&Version=2010-08-01&Namespace={namespace}");
        Batch { settings, form, points: 0 }
    }

    pub(super) fn is_full(&self) -> bool {
        self.points >= POINTS_MAX || self.form.len() >= FULL_BYTES
    }

    pub(super) fn add(&mut self, queue: &str, metric: &Metric, value: f64) {
        self.points += 1;
        self.field("MetricName", metric.name);
        self.field("Unit", metric.unit);
        self.field("Value", &value.to_string());
        let (settings, queue) = (self.settings, dimension_value(queue));
        if settings.high_resolution {
            self.field("StorageResolution", "1");
        }
        let extra = settings.dimensions.0.iter().map(|(name, value)| (&**name, &**value));
        for (number, (name, value)) in
            (1..).zip([(QUEUE_DIMENSION, &*queue)].into_iter().chain(extra))
        {
            self.field(format_args!("Dimensions.member.{number}.Name"), name);
            self.field(format_args!("Dimensions.member.{number}.Value"), value);
        }
    }

    fn field(&mut self, name: impl Display, value: &str) {
        let value = utf8_percent_encode(value, NON_ALPHANUMERIC);
        // Writing to a string does not fail.
        write!(self.form, "&MetricData.member.{}.{name}={value}", self.points).ok();
    }

    pub(super) fn finish(self) -> Request<Bytes> {
        let mut request = Request::new(self.form.into());
        *request.method_mut() = Method::POST;
        let form = HeaderValue::from_static("application/x-www-form-urlencoded; charset=utf-8");
        request.headers_mut().insert(CONTENT_TYPE, form);
        request
    }
}

/// A queue's name as CloudWatch accepts it. One invalid name would fail the whole request.
fn dimension_value(queue: &str) -> String {
    let encoded = utf8_percent_encode(queue, CONTROLS).to_string();
    if encoded.trim().is_empty() { encoded.replace(' ', "%20") } else { encoded }
}

/// The status and AWS's error code. The message is left out: it may quote the session token.
pub(super) fn describe_refusal(response: &Response<Bytes>) -> String {
    let body = String::from_utf8_lossy(response.body());
    let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
    let is_plain = |code: &str| code.len() <= 64 && code.bytes().all(|b| b.is_ascii_alphanumeric());
    match code.filter(|(code, _)| is_plain(code)) {
        Some((code, _)) => format!("CloudWatch responded with {} ({code})", response.status()),
        None => format!("CloudWatch responded with {}", response.status()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cloudwatch::METRICS;

    #[test]
    fn the_longest_dimensions_stay_within_the_size_limit() {
        let mut settings = CloudWatch::default();
        let dimension = |n: u8| (format!("{n:/>255}"), "/".repeat(1024));
        settings.dimensions.0 = (0..29).map(dimension).collect();
        let mut batch = Batch::new(&settings);
        batch.add(&"é".repeat(127), &METRICS[0], f64::from(u32::MAX));
        assert!(FULL_BYTES + batch.form.len() < 1_000_000, "{}", batch.form.len());
    }
}
