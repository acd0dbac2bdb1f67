//! Firehose's place in the server: what its deliveries may reach, and with which credentials.

use std::fmt::Display;
use std::sync::Arc;

use isthmus_aws::notify::outbound::aws::Environment as Aws;
use isthmus_aws::notify::{Guard, Lambda, LambdaSettings, parse_network};
use isthmus_aws::{FirehoseOptions, sinks};

use crate::config::{Config, OutgoingError, firehose};

/// A setting of Firehose that cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FirehoseError {
    #[error("aws.firehose.{0}: {1}")]
    Key(&'static str, String),
    #[error(transparent)]
    Sinks(#[from] sinks::Invalid),
    #[error(transparent)]
    Outgoing(#[from] OutgoingError),
}

fn of_key<E: Display>(key: &'static str) -> impl Fn(E) -> FirehoseError {
    move |error| FirehoseError::Key(key, error.to_string())
}

/// The destinations as configured. `web_hooks` is SNS's guard, which knows the broker's own addresses.
/// Nothing is connected yet.
///
/// # Errors
/// [`FirehoseError`]
pub(crate) fn options(
    config: &Config,
    web_hooks: &Guard,
) -> Result<FirehoseOptions, FirehoseError> {
    let (own, network) = (&config.aws.firehose, config.outgoing.network()?);
    let credentials = firehose::credentials(&own.credentials).map_err(of_key("credentials"))?;
    let networks = own.targets.iter().map(|text| parse_network(text)).collect::<Result<_, _>>();
    let networks = networks.map_err(of_key("targets"))?;
    let connector =
        |key| Aws::of(&network, credentials.as_ref()).connector(None).map_err(of_key(key));
    let (mut s3, mut lambda) = (None, None);
    if !own.s3_endpoint.0.is_empty() {
        s3 = Some(sinks::S3Options {
            endpoint: own.s3_endpoint.0.clone(),
            region: own.region.clone(),
            credentials: credentials.clone(),
            connector: connector("s3_endpoint")?,
        });
    }
    let functions = LambdaSettings {
        endpoint: &own.lambda_endpoint.0,
        region: &own.region,
        credentials: credentials.clone(),
        emulators: &own.lambda_emulators.0,
    };
    if functions.is_enabled() {
        let client = Lambda::new(network.clone(), connector("lambda.endpoint")?, functions);
        lambda = Some(client.map_err(of_key("lambda.endpoint"))?);
    }
    let sinks = sinks::Sinks::new(sinks::Options {
        connector: network.web_hook_connector(),
        network,
        guard: Arc::new(web_hooks.sibling("aws.firehose", networks, own.ports.0.clone())),
        s3,
        buckets: own.buckets.clone(),
        lambda,
        functions: own.functions.clone(),
        domains: own.domains.0.clone(),
    })?;
    Ok(FirehoseOptions {
        sinks,
        memory_bytes: own.memory_bytes.0,
        error_queue_bytes: own.error_queue_bytes.0,
        backlog_bytes: own.backlog_limit(),
    })
}

/// The same for checks, which connect to nothing.
///
/// # Errors
/// [`FirehoseError`]
pub(crate) fn unconnected(config: &Config) -> Result<FirehoseOptions, FirehoseError> {
    options(config, &Guard::new(Vec::new(), Vec::new()))
}
