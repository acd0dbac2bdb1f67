//! The keys of ends at SQS, SNS, Kinesis and Lambda.

use std::net::IpAddr;
use std::time::Duration;

use isthmus_api::frameworks::FRAMEWORKS_KEY;
use isthmus_outbound::aws::{CredentialSource, FunctionArn, is_region, s3, standard_endpoint};

use super::keys::Keys;
use super::uri::{HTTP, is_plain};
use super::{Input, Password, Template, Uri};

/// A queue, a topic, a stream or a function, and how it is reached.
#[derive(Clone)]
pub(crate) struct Service {
    pub(crate) is_sns: bool,
    pub(crate) is_source: bool,
    /// The queue's URL, or the ARN of the others.
    pub(crate) resource: String,
    pub(crate) region: String,
    /// Where requests go.
    pub(crate) endpoint: Uri,
    /// The endpoints that the definition sets, instead of those that follow from the resource.
    pub(crate) set_endpoints: Vec<Uri>,
    pub(crate) credentials: Credentials,
    pub(crate) bucket: Option<Bucket>,
    pub(crate) ca_file: Option<String>,
    /// The time allowed for a request, beside its long poll.
    pub(crate) timeout: Duration,
}

/// What requests are signed with.
#[derive(Clone)]
pub(crate) enum Credentials {
    /// A key that the definition brings.
    Key { id: String, secret: Password, token: Option<Password> },
    /// The machine's own.
    Machine(CredentialSource),
}

/// The S3 bucket for bodies that are too large.
#[derive(Clone)]
pub(crate) struct Bucket {
    pub(crate) name: String,
    /// What the URLs of its objects begin with.
    pub(crate) url: Uri,
    /// Whether that is AWS's, and not an endpoint that the definition sets.
    pub(super) is_standard: bool,
}

/// How messages are received from SQS.
#[derive(Clone, Copy)]
pub(crate) struct Receiving {
    pub(crate) visibility_s: u64,
    /// Whether the definition sets it. Otherwise a Lambda consumer uses the queue's.
    pub(crate) is_visibility_set: bool,
    pub(crate) wait_s: u64,
    pub(crate) unwraps_sns: bool,
}

/// What happens to headers and properties that get no attribute of their own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overflow {
    Pack,
    Drop,
    Refuse,
}

/// How messages are sent to SQS or SNS.
#[derive(Clone)]
pub(crate) struct Sending {
    /// The headers that get attributes first; with [`Overflow::Drop`], the only ones.
    pub(crate) attributes: Option<Vec<String>>,
    pub(crate) overflow: Overflow,
    /// Whether the definition names that policy. Otherwise SNS gets all attributes of an SNS client.
    pub(crate) is_overflow_set: bool,
    /// Whether the bridge adds its own attributes where they fit.
    pub(crate) adds_marks: bool,
    /// Whether receivers use the SQS JMS library.
    pub(crate) is_jms: bool,
    /// Whether it dead-letters what a framework's workers at AWS could not read.
    pub(crate) refuses_frameworks: bool,
    pub(crate) deduplication_id: Option<Template>,
    pub(crate) delay_s: Option<u64>,
    pub(crate) message_bytes_max: Option<u64>,
}

impl Service {
    pub(crate) fn is_fifo(&self) -> bool {
        self.resource.ends_with(".fifo")
    }

    pub(super) fn read(keys: &Keys<'_>, end: &str, name: &str) -> Result<Service, String> {
        let is_sns = name == "sns";
        // `dest-aws-region` is for one end, `aws-region` for both.
        let key = |name: &str| {
            let (own, shared) = (format!("{end}-aws-{name}"), format!("aws-{name}"));
            keys.get(&shared);
            if keys.get(&own).is_some() { own } else { shared }
        };
        let uri_key = format!("{end}-uri");
        let given = keys.texts(&uri_key)?.pop().unwrap_or_default();
        let parsed = match name {
            "sns" => topic(&given),
            "kinesis" => stream(&given),
            "lambda" => function(&given),
            _ => queue(&given),
        };
        let (mut url, own_region) = parsed.map_err(|problem| keys.error(&uri_key, problem))?;
        let region = keys.text(&key("region"))?.map(str::to_owned).or(own_region);
        let region = region.filter(|region| is_region(region));
        let region = region
            .ok_or_else(|| keys.error(&key("region"), "needs a region, such as eu-central-1"))?;
        let endpoint = keys.parsed(&key("endpoint"), endpoint_of)?;
        let s3 = keys.parsed(&key("s3-endpoint"), endpoint_of)?;
        let store = s3.as_ref().or(endpoint.as_ref().filter(|uri| may_serve_s3(&uri.host)));
        let resource = if name == "sqs" { url.to_string() } else { given };
        url.path.clear();
        let service = Service {
            is_sns,
            is_source: end == "src",
            resource,
            bucket: keys.parsed(&key("bucket"), |name| Bucket::new(name, &region, store))?,
            set_endpoints: endpoint.iter().chain(&s3).cloned().collect(),
            endpoint: endpoint.unwrap_or(url),
            region,
            credentials: Credentials::read(keys, &key)?,
            ca_file: keys.text(&key("ca-file"))?.map(str::to_owned),
            timeout: Duration::from_secs(keys.number(&key("timeout"), 1..=600)?.unwrap_or(10)),
        };
        if !keys.flag(&key("allow-http"))?
            && let Some(plain) = service.servers().find(|uri| !uri.tls && !is_loopback(&uri.host))
        {
            let (origin, allow) = (plain.origin(), keys.spelt(&key("allow-http")));
            return Err(format!("{origin} is not encrypted; use https, or set {allow} to true"));
        }
        Ok(service)
    }

    /// For a destination that cannot use a bucket. `aws-bucket` may be meant for the `input`.
    pub(super) fn refuse_bucket(
        &mut self,
        keys: &Keys<'_>,
        input: &Input,
        why: &str,
    ) -> Result<(), String> {
        let is_for_source =
            matches!(input, Input::Sqs(..)) && keys.get("dest-aws-bucket").is_none();
        match self.bucket.take() {
            Some(_) if !is_for_source => Err(keys.error("aws-bucket", why)),
            _ => Ok(()),
        }
    }

    /// The servers that get signed requests.
    pub(crate) fn servers(&self) -> impl Iterator<Item = &Uri> {
        std::iter::once(&self.endpoint).chain(self.bucket.as_ref().map(|bucket| &bucket.url))
    }
}

pub(super) fn is_loopback(host: &str) -> bool {
    host == "localhost"
        || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// An endpoint may have a path, as behind a gateway.
pub(super) fn endpoint_of(text: &str) -> Result<Uri, String> {
    let uri = Uri::parse_remote(text, HTTP)?;
    match uri.path.split_terminator('/').all(is_segment) {
        true => Ok(uri),
        false => Err("its path may have only letters, digits, '-', '_' and '.'".to_owned()),
    }
}

fn is_segment(part: &str) -> bool {
    is_plain(part) && !part.trim_matches('.').is_empty()
}

/// False for AWS's own endpoints of SQS and SNS, such as those in a VPC. Emulators serve all at one.
fn may_serve_s3(host: &str) -> bool {
    let has = |labels: &[&str]| host.split('.').any(|label| labels.contains(&label));
    let is_of_aws = has(&["amazonaws", "amazonwebservices", "vpce"]) || host.ends_with(".api.aws");
    !(is_of_aws && has(&["sqs", "sqs-fips", "sns", "sns-fips", "kinesis", "kinesis-fips"]))
}

/// A queue's URL, and the region in it.
fn queue(url: &str) -> Result<(Uri, Option<String>), String> {
    let uri = Uri::parse_remote(url, HTTP)
        .ok()
        .filter(|uri| uri.user.is_none() && uri.path.split('/').all(is_segment));
    let uri =
        uri.ok_or("must be a queue URL, such as https://sqs.REGION.amazonaws.com/ACCOUNT/NAME")?;
    let mut labels = uri.host.split('.').skip_while(|label| !matches!(*label, "sqs" | "sqs-fips"));
    let region = labels.nth(1).filter(|label| label.contains('-')).map(str::to_owned);
    Ok((uri, region))
}

/// The endpoint and the region of a topic's ARN.
fn topic(arn: &str) -> Result<(Uri, Option<String>), String> {
    match arn.split(':').collect::<Vec<_>>()[..] {
        ["arn", _, "sns", region, _, name] if is_region(region) && is_plain(name) => {
            let url = standard_endpoint("sns", region);
            Ok((Uri::parse(&url, HTTP)?, Some(region.to_owned())))
        }
        _ => Err("must be a topic ARN, such as arn:aws:sns:REGION:ACCOUNT:NAME".to_owned()),
    }
}

/// The endpoint and the region of a stream's ARN.
fn stream(arn: &str) -> Result<(Uri, Option<String>), String> {
    match arn.split(':').collect::<Vec<_>>()[..] {
        ["arn", _, "kinesis", region, _, name]
            if is_region(region) && name.strip_prefix("stream/").is_some_and(is_plain) =>
        {
            Ok((Uri::parse(&standard_endpoint("kinesis", region), HTTP)?, Some(region.to_owned())))
        }
        _ => {
            Err("must be a stream ARN, such as arn:aws:kinesis:REGION:ACCOUNT:stream/NAME"
                .to_owned())
        }
    }
}

/// The endpoint and the region of a function's ARN.
fn function(arn: &str) -> Result<(Uri, Option<String>), String> {
    let expected = "must be a function ARN, such as arn:aws:lambda:REGION:ACCOUNT:function:NAME";
    let region = FunctionArn::parse(arn).ok_or(expected)?.region;
    Ok((Uri::parse(&standard_endpoint("lambda", region), HTTP)?, Some(region.to_owned())))
}

impl Bucket {
    fn new(name: &str, region: &str, endpoint: Option<&Uri>) -> Result<Bucket, String> {
        if !is_plain(name) || name.starts_with('.') {
            return Err("must be the name of an S3 bucket".to_owned());
        }
        match endpoint {
            Some(endpoint) => Bucket::under(name, endpoint),
            None => Bucket::at_aws(name, &standard_endpoint("s3", region)),
        }
    }

    pub(super) fn under(name: &str, endpoint: &Uri) -> Result<Bucket, String> {
        let url = s3::Endpoint::Custom(endpoint.to_string()).bucket_url(name);
        Ok(Bucket { name: name.to_owned(), url: Uri::parse(&url, HTTP)?, is_standard: false })
    }

    pub(super) fn at_aws(name: &str, endpoint: &str) -> Result<Bucket, String> {
        let url = s3::Endpoint::Regional(endpoint.to_owned()).bucket_url(name);
        Ok(Bucket { name: name.to_owned(), url: Uri::parse(&url, HTTP)?, is_standard: true })
    }
}

impl Credentials {
    fn read(keys: &Keys<'_>, key: &dyn Fn(&str) -> String) -> Result<Credentials, String> {
        let [source, id, secret] = ["credentials", "access-key-id", "secret-access-key"].map(key);
        match (keys.text(&source)?, keys.text(&id)?, keys.parsed(&secret, Password::parse)?) {
            (None | Some("static"), Some(id), Some(secret)) => {
                let token = keys.parsed(&key("session-token"), Password::parse)?;
                Ok(Credentials::Key { id: id.to_owned(), secret, token })
            }
            (name, None, None) if name != Some("static") => {
                let source = keys.parsed(&source, str::parse)?;
                Ok(Credentials::Machine(source.unwrap_or(CredentialSource::Default)))
            }
            _ => {
                let [source, id, secret] = [source, id, secret].map(|key| keys.spelt(&key));
                Err(format!(
                    "set both {id} and {secret}, or name the machine's credentials in {source}"
                ))
            }
        }
    }
}

/// Visibility timeouts are extended once per second.
const VISIBILITY_MIN_S: u64 = 2;

impl Receiving {
    /// Uses the queue's visibility timeout, unless the definition sets one.
    pub(crate) fn follow_queue(&mut self, visibility: Option<Duration>) {
        if let Some(visibility) = visibility.filter(|_| !self.is_visibility_set) {
            self.visibility_s = visibility.as_secs().max(VISIBILITY_MIN_S);
        }
    }

    pub(super) fn read(keys: &Keys<'_>) -> Result<Receiving, String> {
        let visibility_s = keys.number("src-visibility-timeout", VISIBILITY_MIN_S..=3_600)?;
        Ok(Receiving {
            visibility_s: visibility_s.unwrap_or(30),
            is_visibility_set: visibility_s.is_some(),
            wait_s: keys.number("src-wait-time", 1..=20)?.unwrap_or(20),
            unwraps_sns: keys.flag("src-unwrap-sns")?,
        })
    }
}

impl Sending {
    pub(super) fn read(keys: &Keys<'_>, service: &Service) -> Result<Sending, String> {
        let policies =
            [("pack", Overflow::Pack), ("drop", Overflow::Drop), ("refuse", Overflow::Refuse)];
        let sending = Sending {
            attributes: keys
                .get("dest-attributes")
                .map(|_| keys.texts("dest-attributes"))
                .transpose()?,
            overflow: keys.word("dest-overflow", &policies)?.unwrap_or(Overflow::Pack),
            is_overflow_set: keys.get("dest-overflow").is_some(),
            adds_marks: keys.get("dest-marks").is_none() || keys.flag("dest-marks")?,
            is_jms: keys.flag("dest-jms")?,
            refuses_frameworks: keys
                .word(FRAMEWORKS_KEY, &[("forward", false), ("refuse", true)])?
                .unwrap_or(false),
            deduplication_id: keys.parsed("dest-deduplication-id", Template::parse)?,
            delay_s: keys.number("dest-delay", 0..=900)?,
            message_bytes_max: keys.number("dest-message-bytes-max", 1024..=1 << 20)?,
        };
        if sending.delay_s.is_some() && (service.is_sns || service.is_fifo()) {
            return Err(keys.error("dest-delay", "only standard queues can delay single messages"));
        }
        if sending.deduplication_id.is_some() && !service.is_fifo() {
            return Err(
                keys.error("dest-deduplication-id", "only FIFO queues and topics deduplicate")
            );
        }
        Ok(sending)
    }
}
