//! An AWS account as the source of a plan.

use std::time::Duration;

use clap::Args;
use hyper::Request;
use isthmus_api::common::Object;
use isthmus_api::queues::{DeclareQueue, QueueDetails};
use isthmus_migrate::aws::{self, Client, Options};
use isthmus_migrate::{Error, Origin, Plan};
use isthmus_outbound::aws::{CredentialSource, Service, ServiceSettings};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use crate::Host;
use crate::api_client::segment;
use crate::table::printable;
use crate::{Broker, ManageError};

const TIMEOUT: Duration = Duration::from_secs(30);

const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// The pauses before a throttled or failed request is repeated.
const PAUSES_MS: [u64; 5] = [100, 300, 600, 1_500, 3_000];

/// Created for a moment in a virtual host without queues, because only a queue shows its account.
const PROBE_QUEUE: &str = "isthmus-migrate-account-check";

/// How to reach an AWS account.
#[derive(Debug, Args)]
pub(super) struct AwsLogin {
    /// For aws://: the endpoint of SQS and SNS, instead of the region's
    #[arg(long, value_name = "URL")]
    pub(super) endpoint_url: Option<String>,
    /// For aws://: a profile of the AWS CLI; by default, credentials are found as it finds them
    #[arg(long, value_name = "NAME")]
    pub(super) profile: Option<String>,
}

impl AwsLogin {
    pub(super) fn is_given(&self) -> bool {
        self.endpoint_url.is_some() || self.profile.is_some()
    }

    pub(super) fn plan(&self, options: &Options<'_>, host: &dyn Host) -> Result<Plan, Error> {
        aws::plan(&self.client(options.region, host)?, options)
    }

    fn client(&self, region: &str, host: &dyn Host) -> Result<AwsClient, Error> {
        let failed = |what: String| Error::new(Origin::whole(format!("aws://{region}")), what);
        let network = host.network();
        let network = network.map_err(|error| failed(error.to_string()))?;
        let source =
            self.profile.clone().map_or(CredentialSource::Default, CredentialSource::Profile);
        let service = |name| {
            let settings = ServiceSettings {
                name,
                region,
                endpoint: self.endpoint_url.as_deref(),
                credentials: Some(source.clone()),
                response_bytes_max: RESPONSE_BYTES_MAX,
            };
            Service::new(&network, settings).map_err(|error| failed(error.to_string()))
        };
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| failed(error.to_string()))?;
        Ok(AwsClient { sqs: service("sqs")?, sns: service("sns")?, runtime })
    }
}

struct AwsClient {
    sqs: Service,
    sns: Service,
    runtime: Runtime,
}

impl Client for AwsClient {
    fn post(&self, service: aws::Service, form: String) -> Result<(u16, String), String> {
        use isthmus_outbound::Error::Broken;
        let service = if service == aws::Service::Sqs { &self.sqs } else { &self.sns };
        let request =
            Request::post("/").header("content-type", "application/x-www-form-urlencoded");
        let request = request.body(form.into()).map_err(|error| error.to_string())?;
        let mut pauses = PAUSES_MS.into_iter();
        loop {
            let result = self.runtime.block_on(service.send(request.clone(), TIMEOUT));
            let result = result.map(|response| {
                (response.status().as_u16(), String::from_utf8_lossy(response.body()).into_owned())
            });
            let is_transient = match &result {
                Ok((429 | 500 | 502..=504, _)) | Err(Broken(_)) => true,
                Ok((400.., body)) => body.contains("Throttl"),
                _ => false,
            };
            let Some(pause) = pauses.next().filter(|_| is_transient) else {
                return result.map_err(|error| error.to_string());
            };
            std::thread::sleep(Duration::from_millis(pause + rand::random_range(0..pause)));
        }
    }
}

/// Refuses to import topics and policies into another account than the plan's. Their ARNs would not
/// match, so a `Deny` would have no effect. `exported` has the broker's definitions.
pub(super) fn check_accounts(
    broker: &Broker,
    plan: &Plan,
    exported: &Value,
) -> Result<(), ManageError> {
    let section = |name: &str| plan.definitions.get(name).and_then(Value::as_array);
    let has_policy = |queue: &Value| queue["attributes"]["Policy"].is_string();
    if section("topics").is_none() && !section("queues").into_iter().flatten().any(has_policy) {
        return Ok(());
    }
    let accounts = plan.settings.get("aws").and_then(|aws| aws.get("accounts")?.as_array());
    for entry in accounts.into_iter().flatten().filter_map(toml::Value::as_str) {
        let Some((wanted, vhost)) = entry.split_once('=') else { continue };
        if account(broker, vhost, exported)?.as_deref() != Some(wanted) {
            return Err(ManageError::Usage(printable(&format!(
                "the virtual host '{vhost}' is not the account {wanted}, so the plan's ARNs and \
                 policies would not match. Add \"{entry}\" to aws.accounts in the broker's \
                 configuration, restart it, and apply again. Nothing was imported"
            ))));
        }
    }
    Ok(())
}

fn account(broker: &Broker, vhost: &str, exported: &Value) -> Result<Option<String>, ManageError> {
    let mut queues = exported["queues"].as_array().into_iter().flatten();
    let existing = queues.find(|queue| queue["vhost"] == vhost && queue["durable"] == true);
    let name = existing.and_then(|queue| queue["name"].as_str()).unwrap_or(PROBE_QUEUE);
    let path = format!("/api/queues/{}/{}", segment(vhost), segment(name));
    if existing.is_none() {
        broker.put(&path, &DeclareQueue::durable(Object::new()))?;
    }
    let queue = broker.get::<QueueDetails>(&path);
    if existing.is_none() {
        broker.delete(&path)?;
    }
    Ok(queue?.body.sqs.and_then(|sqs| sqs.arn.split(':').nth(4).map(str::to_owned)))
}
