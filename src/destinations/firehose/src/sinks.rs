//! What the operator provides and allows.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_notify::{Guard, Lambda};
use isthmus_outbound::aws::{CredentialSource, FunctionArn, s3};
use isthmus_outbound::{Connector, HttpClient, Network};

use crate::delivery::Delivery;
use crate::settings::Target;
use crate::targets::search::Cluster;
use crate::targets::url::Url;
use crate::{Destination, Invalid, Outcome, Plan, error_output};

/// Enough for a bulk response in which every document failed.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// On a slow link, a handshake waits behind other uploads.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// How long an upload to S3 may make no progress.
const S3_TIMEOUT: Duration = Duration::from_secs(30);

/// `[aws.firehose]` of the configuration.
pub struct Options {
    /// For finding credentials.
    pub network: Network,
    /// For the addresses that users give.
    pub connector: Connector,
    /// Decides on those addresses.
    pub guard: Arc<Guard>,
    /// Without it, destinations cannot use buckets.
    pub s3: Option<S3Options>,
    /// The buckets that users may name. A trailing `*` matches any rest.
    pub buckets: Vec<String>,
    /// Invokes the functions that transform records.
    pub lambda: Option<Lambda>,
    /// The functions that users may name, by name or unqualified ARN, as in `buckets`.
    pub functions: Vec<String>,
    /// The URL of each OpenSearch or Elasticsearch domain that a `DomainARN` may name.
    pub domains: BTreeMap<String, String>,
}

/// S3-compatible storage.
pub struct S3Options {
    /// Its URL.
    pub endpoint: String,
    /// The region in signatures.
    pub region: String,
    /// `None` for unsigned requests.
    pub credentials: Option<CredentialSource>,
    /// For the endpoint.
    pub connector: Connector,
}

/// Connections that the guard decides on.
struct Guarded {
    connector: Connector,
    http: HttpClient,
}

/// Delivers to destinations.
pub struct Sinks {
    guard: Arc<Guard>,
    with_tls: Guarded,
    without_tls: Guarded,
    /// For the addresses in `domains`, which are the operator's.
    unguarded: HttpClient,
    s3: Option<s3::Client>,
    buckets: Vec<String>,
    lambda: Option<Lambda>,
    functions: Vec<String>,
    domains: BTreeMap<String, Url>,
}

/// Allows no bucket, function or address.
impl Default for Sinks {
    fn default() -> Sinks {
        let network = Network::default();
        let options = Options {
            connector: network.web_hook_connector(),
            network,
            guard: Arc::new(Guard::new(Vec::new(), Vec::new())),
            s3: None,
            buckets: Vec::new(),
            lambda: None,
            functions: Vec::new(),
            domains: BTreeMap::new(),
        };
        Sinks::new(options).expect("there is nothing to be invalid")
    }
}

impl Sinks {
    /// Nothing is connected yet.
    ///
    /// # Errors
    /// If a URL or the region cannot be used.
    pub fn new(options: Options) -> Result<Sinks, Invalid> {
        let Options { network, connector, guard, s3, buckets, lambda, functions, domains } =
            options;
        let s3 = s3.map(|S3Options { endpoint, region, credentials, connector }| {
            let settings = s3::Settings {
                region: &region,
                endpoint: Some(&endpoint),
                credentials,
                timeout: S3_TIMEOUT,
            };
            s3::Client::new(&network, settings, connector.with_timeout(CONNECT_TIMEOUT))
        });
        let s3 = s3.transpose().map_err(|why| Invalid::of("aws.firehose.s3_endpoint", why))?;
        let domains = domains.into_iter().map(|(name, url)| {
            Url::with_login(&format!("aws.firehose.domains.{name}"), &url).map(|url| (name, url))
        });
        let connector = connector.with_timeout(CONNECT_TIMEOUT);
        let [with_tls, without_tls] = [true, false].map(|has_tls| {
            let guard = Arc::clone(&guard);
            let connector = connector.clone().with_check(move |_, to| check(&guard, to, has_tls));
            Guarded { http: HttpClient::new(connector.clone(), RESPONSE_BYTES_MAX), connector }
        });
        Ok(Sinks {
            domains: domains.collect::<Result<_, _>>()?,
            unguarded: HttpClient::new(connector, RESPONSE_BYTES_MAX),
            guard,
            with_tls,
            without_tls,
            s3,
            buckets,
            lambda,
            functions,
        })
    }

    /// Checks that the operator allows everything that `destination` uses. A host's name is resolved,
    /// and its addresses are checked, only when a connection is made.
    ///
    /// # Errors
    /// What is not allowed, and which key of the configuration would allow it.
    pub fn check(&self, destination: &Destination) -> Result<(), Invalid> {
        let not_allowed = |what: &str, name: &str| {
            Invalid(format!(
                "The {what} {name} is not allowed; the operator can add it to aws.firehose.{what}s"
            ))
        };
        if !destination.buckets().is_empty() {
            self.s3()?;
        }
        destination.check_secret()?;
        let mut buckets = destination.buckets().into_iter();
        if let Some(name) = buckets.find(|name| !is_listed(&self.buckets, name)) {
            return Err(not_allowed("bucket", name));
        }
        if let Some(function) = destination.function().and_then(FunctionArn::parse) {
            if !self.lambda()?.reaches(function) {
                let name = function.name;
                return Err(Invalid(format!(
                    "the function '{name}' has no endpoint; the operator can add it to \
                     aws.firehose.lambda.emulators, or set aws.firehose.lambda.endpoint"
                )));
            }
            let names = [function.name, function.unqualified];
            if !names.iter().any(|name| is_listed(&self.functions, name)) {
                return Err(not_allowed("function", function.name));
            }
        }
        let url = match &destination.settings.target {
            Target::S3(_) => return Ok(()),
            Target::HttpEndpoint(endpoint) => &endpoint.url,
            Target::Splunk(splunk) => &splunk.url,
            Target::Database(database) => &database.url,
            Target::Search(search) => match &search.cluster {
                Cluster::Endpoint(url) => url,
                domain @ Cluster::Domain(_) => return self.cluster(domain).map(drop),
            },
        };
        let address = match url.host.as_str() {
            "localhost" => Some(IpAddr::from([127, 0, 0, 1])),
            host => host.parse().ok(),
        };
        let checked = address.map(|ip| check(&self.guard, (ip, url.port).into(), url.has_tls));
        checked.unwrap_or(Ok(())).map_err(|why| Invalid::of(&url.origin(), why))
    }

    /// Processes and delivers the records of `plan`. It retries for as long as the destination's
    /// settings say, and S3 and upserts without a limit; `on_failure` is told before each retry.
    /// The future can be dropped at any time, and the plan be repeated.
    ///
    /// # Errors
    /// If nothing can be sent: [`Sinks::check`] fails, or the plan lacks the schema.
    #[inline(never)]
    pub fn deliver<'a>(
        &'a self,
        destination: &'a Destination,
        plan: Plan,
        on_failure: &'a (dyn Fn(&str) + Sync),
    ) -> BoxFuture<'a, Result<Outcome, Invalid>> {
        Box::pin(async move {
            self.check(destination)?;
            if let Some(table) = destination.table().filter(|_| plan.schema.is_none()) {
                return Err(Invalid(format!("There is no table schema {table}; create it")));
            }
            Delivery::new(self, &destination.settings, plan, on_failure).run().await
        })
    }

    /// Makes one attempt to write the [queued records](Plan::decode_queued) of `plan` under the error
    /// prefix.
    ///
    /// # Errors
    /// If [`Sinks::check`] or an upload fails.
    #[inline(never)]
    pub fn export_errors<'a>(
        &'a self,
        destination: &'a Destination,
        plan: Plan,
    ) -> BoxFuture<'a, Result<(), Invalid>> {
        Box::pin(async move {
            self.check(destination)?;
            let delivery = Delivery::new(self, &destination.settings, plan, &|_| ());
            error_output::export(&delivery).await
        })
    }

    pub(crate) fn s3(&self) -> Result<&s3::Client, Invalid> {
        let fix = "No S3 storage is configured; the operator can set aws.firehose.s3_endpoint. \
                   Error records need none if ErrorOutputPrefix is !{isthmus:error-queue}";
        self.s3.as_ref().ok_or_else(|| Invalid(fix.into()))
    }

    pub(crate) fn lambda(&self) -> Result<&Lambda, Invalid> {
        let fix = "Lambda is not configured; the operator can set aws.firehose.lambda.endpoint";
        self.lambda.as_ref().ok_or_else(|| Invalid(fix.into()))
    }

    fn guarded(&self, url: &Url) -> &Guarded {
        if url.has_tls { &self.with_tls } else { &self.without_tls }
    }

    /// The connector for an address that a user has given.
    pub(crate) fn connector(&self, url: &Url) -> &Connector {
        &self.guarded(url).connector
    }

    /// The client for an address that a user has given.
    pub(crate) fn http(&self, url: &Url) -> &HttpClient {
        &self.guarded(url).http
    }

    pub(crate) fn cluster<'a>(
        &'a self,
        cluster: &'a Cluster,
    ) -> Result<(&'a Url, &'a HttpClient), Invalid> {
        match cluster {
            Cluster::Endpoint(url) => Ok((url, self.http(url))),
            Cluster::Domain(name) => {
                self.domains.get(name).map(|url| (url, &self.unguarded)).ok_or_else(|| {
                    Invalid(format!(
                        "The domain {name} has no address; give ClusterEndpoint instead of \
                         DomainARN, or ask the operator to add it to aws.firehose.domains"
                    ))
                })
            }
        }
    }
}

fn check(guard: &Guard, target: SocketAddr, has_tls: bool) -> Result<(), String> {
    guard.check(target)?;
    match has_tls || guard.is_listed(target.ip()) {
        true => Ok(()),
        false => Err("TLS is required, except for addresses in aws.firehose.targets".into()),
    }
}

fn is_listed(patterns: &[String], name: &str) -> bool {
    patterns.iter().any(|pattern| match pattern.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => pattern == name,
    })
}
