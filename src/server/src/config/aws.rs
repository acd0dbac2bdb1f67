//! `[aws]`

pub(crate) mod cloudwatch;
pub(crate) mod firehose;
pub(super) mod mobile;
pub(super) mod sns;

use isthmus_aws::{KinesisOptions, VpcEndpoint, is_account};

use super::value::{Setting, Value};

/// `[aws]`
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Aws {
    /// Where clients reach the listener, if that is not the address that they send.
    pub(crate) url: Url,
    /// Virtual hosts by the numbers of their accounts.
    pub(crate) accounts: Accounts,
    /// The organization that IAM policies see.
    pub(crate) organization: Organization,
    /// The VPC endpoints that IAM policies see.
    pub(crate) vpc_endpoints: VpcEndpoints,
    /// `[aws.cloudwatch]`
    pub(crate) cloudwatch: cloudwatch::CloudWatch,
    /// `[aws.kinesis]`
    pub(crate) kinesis: KinesisOptions,
    /// `[aws.firehose]`
    pub(crate) firehose: firehose::Firehose,
    /// `[aws.sns]`
    pub(crate) sns: sns::Sns,
    /// The user whose permissions bound unsigned requests; empty for that of the key `test`.
    pub(crate) anonymous_user: String,
    /// Whether a plain broker refuses requests for encryption, and encrypted resources need HTTPS.
    pub(crate) require_encryption: bool,
}

/// The beginning of queue URLs, like `https://queues.example`; empty for none.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Url(pub(crate) String);

impl Setting for Url {
    fn read(value: &Value) -> Result<Self, String> {
        let text = String::read(value)?;
        let host = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
        let is_host = |host: &str| {
            !host.is_empty() && !host.contains(|c: char| c == '/' || c == '?' || c.is_whitespace())
        };
        if text.is_empty() || host.is_some_and(is_host) {
            return Ok(Self(text));
        }
        Err(format!("`{text}`: write a scheme and a host, like \"https://host.example\""))
    }
}

/// Accounts, with their virtual hosts.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Accounts(pub(crate) Vec<(String, String)>);

impl Setting for Accounts {
    fn read(value: &Value) -> Result<Self, String> {
        let mut accounts: Vec<(String, String)> = Vec::new();
        for text in Vec::<String>::read(value)? {
            let (id, vhost) = text
                .split_once('=')
                .filter(|(id, vhost)| is_account(id) && !vhost.is_empty())
                .ok_or_else(|| {
                    format!(
                        "`{text}`: write 12 digits and a virtual host, like \"123456789012=things\""
                    )
                })?;
            if accounts.iter().any(|(known, name)| known == id || name == vhost) {
                return Err(format!("has {id} or {vhost} twice"));
            }
            accounts.push((id.to_owned(), vhost.to_owned()));
        }
        Ok(Self(accounts))
    }
}

/// The id or path of an organization, if one is set.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Organization(pub(crate) Option<isthmus_aws::Organization>);

impl Setting for Organization {
    fn read(value: &Value) -> Result<Self, String> {
        let text = String::read(value)?;
        (!text.is_empty()).then(|| text.parse()).transpose().map(Self)
    }
}

/// Client networks, each with its VPC and endpoint.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct VpcEndpoints(pub(crate) Vec<VpcEndpoint>);

impl Setting for VpcEndpoints {
    fn read(value: &Value) -> Result<Self, String> {
        let texts = Vec::<String>::read(value)?;
        texts.iter().map(|text| text.parse()).collect::<Result<_, _>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_accounts_are_read() {
        let url = |text: &str| Url::read(&Value::Given(text.to_owned())).map(|url| url.0);
        for good in ["", "http://h:4566", "https://queues.example"] {
            assert_eq!(url(good), Ok(good.to_owned()));
        }
        for bad in ["queues.example", "https://", "https://h/path", "ftp://h"] {
            assert!(url(bad).expect_err(bad).contains("scheme and a host"));
        }
        let accounts = |text: &str| Accounts::read(&Value::Given(text.to_owned()));
        let read = accounts("123456789012=things, 111111111111=/").expect("accounts").0;
        assert_eq!(read[1], ("111111111111".to_owned(), "/".to_owned()));
        assert!(accounts("1=things").expect_err("short").contains("12 digits"));
        assert!(accounts("123456789012=a,123456789012=b").expect_err("twice").contains("twice"));
    }
}
