//! The ARNs of streams and consumers. Their region is ignored, as with SQS and SNS.

use crate::common::address::is_account;

/// The ARN of a stream.
pub(crate) fn stream_arn(region: &str, account: &str, name: &str) -> String {
    format!("arn:aws:kinesis:{region}:{account}:stream/{name}")
}

/// A stream, or one of its consumers, as a request names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Address<'a> {
    /// `None` for the caller's own.
    pub(crate) account: Option<&'a str>,
    pub(crate) stream: &'a str,
    /// The consumer's name and, in an ARN, when it was registered, in Unix seconds.
    pub(crate) consumer: Option<(&'a str, Option<u64>)>,
}

impl<'a> Address<'a> {
    /// A stream of the caller's own account.
    pub(crate) fn of_name(stream: &'a str) -> Address<'a> {
        Address { account: None, stream, consumer: None }
    }

    /// Reads `arn:aws:kinesis:REGION:ACCOUNT:stream/NAME[/consumer/NAME:SECONDS]`.
    pub(crate) fn of_arn(arn: &'a str) -> Option<Address<'a>> {
        let mut parts = arn.strip_prefix("arn:aws")?.splitn(5, ':');
        let (service, account) = (parts.nth(1)?, parts.nth(1)?);
        let resource = parts.next()?.strip_prefix("stream/")?;
        let (stream, consumer) = match resource.split_once("/consumer/") {
            None => (resource, None),
            Some((stream, consumer)) => {
                let (name, since) = consumer.split_once(':').filter(|(name, _)| is_name(name))?;
                (stream, Some((name, Some(since.parse().ok()?))))
            }
        };
        let is_valid = service == "kinesis" && is_account(account) && is_name(stream);
        is_valid.then_some(Address { account: Some(account), stream, consumer })
    }
}

/// Whether a stream or a consumer can have this name.
pub(crate) fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    (1..=128).contains(&name.len()) && name.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arns_of_streams_and_consumers_are_read() {
        let arn = stream_arn("eu-west-1", "123456789012", "a.b");
        let stream = Address { account: Some("123456789012"), ..Address::of_name("a.b") };
        assert_eq!(Address::of_arn(&arn), Some(stream));
        let consumer = Address { consumer: Some(("c", Some(17))), ..stream };
        assert_eq!(Address::of_arn(&format!("{arn}/consumer/c:17")), Some(consumer));
        for rest in ["/consumer/c", "/consumer/:1", "/consumer/c:x", "/x", " "] {
            assert_eq!(Address::of_arn(&format!("{arn}{rest}")), None, "{rest}");
        }
        for (from, to) in [("kinesis", "sqs"), ("123", ""), ("stream/", "queue/")] {
            assert_eq!(Address::of_arn(&arn.replace(from, to)), None, "{from}");
        }
    }
}
