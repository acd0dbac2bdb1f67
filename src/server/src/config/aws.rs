//! `[aws]`

pub(crate) mod cloudwatch;
pub(crate) mod firehose;
pub(super) mod mobile;
pub(super) mod sns;

use std::path::PathBuf;

use isthmus_aws::{KinesisOptions, VpcEndpoint, is_account};

use super::declare::settings;
use super::value::{Setting, Value};

settings! {
    /// Settings of all AWS services: see docs/reference/aws.md.
    struct Aws in "aws" {
        /// The public URL of the listener `aws` if it is behind a proxy, like
        /// "https://queues.example". It is used in queue URLs, and in the links that SNS sends. If
        /// it is empty, queue URLs have the address that each client uses, and links have the
        /// listener's.
        url: Url = "";
        /// The origins of web pages that may call the listeners `aws` and `awss` (CORS), like
        /// ["https://app.example.com"]. Pages of other origins are rejected.
        cors_origins: Origins = [];
        /// Account numbers of virtual hosts, like ["123456789012=things"]. The default virtual host
        /// is 000000000000, and every other one has a number derived from its name.
        accounts: Accounts = [];
        /// Requests without a signature are served only where the policy of a queue or topic allows
        /// them, and within the permissions of this user. If empty, they are served only where the
        /// key `test` works. In test mode, this user replaces the default user.
        anonymous_user: String = "";
        /// Serves SQS requests with an unknown key, the key `test` or no signature as
        /// anonymous_user, like ElasticMQ. Anyone who can reach the listeners `aws` and `awss` can
        /// then use that user's queues. The other services need a valid signature.
        sqs_accepts_any_key: bool = false;
        /// Require HTTPS and a signature for the messages of queues, topics and streams that
        /// request server-side encryption, such as with KmsMasterKeyId. A broker without a master
        /// key in [encryption] then also refuses such resources in imports and in test mode.
        require_encryption: bool = false;
        /// The AWS organization that IAM policies see for all accounts (aws:PrincipalOrgID and
        /// others): an ID like "o-a1b2c3d4e5", or a path like
        /// "o-a1b2c3d4e5/r-ab12/ou-ab12-11111111". Empty for none.
        organization: Organization = "";
        /// Client networks that IAM policies see as VPC endpoints (aws:SourceVpc, aws:SourceVpce),
        /// like ["10.0.0.0/8=vpc-111bbb22/vpce-1a2b3c4d"]. The first match applies. As at AWS,
        /// these clients have aws:VpcSourceIp instead of aws:SourceIp.
        vpc_endpoints: VpcEndpoints = [];
        /// Replaces moto, ElasticMQ or LocalStack in tests: accepts any access key, any clock and
        /// unsigned requests, allows local webhooks, and serves LocalStack's health routes. Anyone
        /// who can reach the listeners `aws` and `awss` acts as the default user. It needs a single
        /// node and its own data directory. See docs/guides/testing.md.
        test_mode: bool = false;
        /// In test mode, the region in ARNs, like "eu-west-1". Empty for the one that each client
        /// signs for.
        test_region: String = "", check(|region| super::test_mode::region(region));
        /// In test mode, a directory whose *.sh and *.py files run after each start, like
        /// LocalStack's ready.d. Empty for none, or for /etc/localstack/init/ready.d in the image.
        test_scripts: PathBuf = "";
        cloudwatch: cloudwatch::CloudWatch = section;
        kinesis: KinesisOptions = section;
        firehose: firehose::Firehose = section;
        sns: sns::Sns = section;
    }
}

settings! {
    /// Amazon Kinesis Data Streams: see docs/reference/kinesis.md.
    impl KinesisOptions in "aws.kinesis" {
        /// Whether each shard has AWS's throughput limits, so that applications can be tested
        /// against ProvisionedThroughputExceededException.
        rate_limits: bool = false;
    }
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

/// Origins as browsers send them: in lower case, and without a default port.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Origins(pub(crate) Vec<String>);

impl Setting for Origins {
    fn read(value: &Value) -> Result<Self, String> {
        let is_part = |part: &str| {
            !part.is_empty()
                && part.chars().all(|c| c.is_ascii_alphanumeric() || "-._:[]".contains(c))
        };
        let read = |text: &String| {
            let origin = text.to_ascii_lowercase();
            let parts = origin.split_once("://").filter(|(a, b)| is_part(a) && is_part(b));
            let default_port = match parts {
                Some(("http", _)) => ":80",
                Some(("https", _)) => ":443",
                Some(_) => "",
                None => {
                    return Err(format!(
                        "`{text}`: write a scheme and a host without a path or a wildcard, like \
                         \"https://app.example.com\""
                    ));
                }
            };
            Ok(origin.strip_suffix(default_port).unwrap_or(&origin).to_owned())
        };
        Vec::<String>::read(value)?.iter().map(read).collect::<Result<_, _>>().map(Self)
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
    fn origins_are_read_as_browsers_send_them() {
        let read = |text: &str| Origins::read(&Value::Given(text.to_owned()));
        let origins = read("https://App.example:443, http://[::1]:8080").expect("origins").0;
        assert_eq!(origins, ["https://app.example", "http://[::1]:8080"]);
        for bad in ["*", "null", "app.example", "https://*.example", "https://app.example/"] {
            assert!(read(bad).expect_err(bad).contains("scheme and a host"));
        }
    }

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
