//! The providers of SMS and mobile push, as configured.

use isthmus_auth::{GUEST, LOCAL_ADMIN};
use isthmus_aws::MobileOptions;
use isthmus_aws::notify::outbound::{Connector, Network};
use isthmus_aws::notify::push::PushProviders;
use isthmus_aws::notify::sms::{Gateway, SmsProvider};

use crate::config::{BodyFormat, Mobile};

/// Nothing is connected yet.
///
/// # Errors
/// What is wrong with `[aws.sns.sms]`.
pub(crate) fn options(
    config: &Mobile,
    network: &Network,
    connector: Connector,
) -> Result<MobileOptions, String> {
    let sms = sms_provider(config, network, connector.clone())?;
    let (enabled, urls) = (config.push_providers.0.clone(), config.push_urls.clone());
    Ok(MobileOptions {
        capture: config.capture,
        sms,
        sms_per_minute: config.sms_per_minute as usize,
        push: Some(PushProviders { enabled, urls, connector }),
        // Commands without a login have guest's grants.
        grants: config
            .grants
            .0
            .iter()
            .map(|it| it.clone().with_alias(GUEST, LOCAL_ADMIN))
            .collect(),
    })
}

fn sms_provider(
    config: &Mobile,
    network: &Network,
    connector: Connector,
) -> Result<Option<SmsProvider>, String> {
    let (url, region) = (config.sms_gateway.0.reveal(), &*config.sms_region);
    let endpoint = Some(&*config.sms_endpoint.0).filter(|url| !url.is_empty());
    let (body, headers) = (&config.sms_body.0, &config.sms_headers.0);
    let is_form = config.sms_format == BodyFormat::Form;
    if url.is_empty() && (is_form || !body.is_empty() || !headers.is_empty()) {
        return Err("format, body and headers need a gateway".to_owned());
    }
    match (url, region) {
        (_, "") if endpoint.is_some() => Err("endpoint needs a region".to_owned()),
        ("", "") => Ok(None),
        (_, "") => {
            SmsProvider::gateway(connector, &Gateway { url, is_form, body, headers }).map(Some)
        }
        ("", _) => {
            let source =
                config.sms_credentials.parse().map_err(|why| format!("credentials: {why}"))?;
            let provider = SmsProvider::sns(network, region, endpoint, source);
            provider.map(Some).map_err(|error| error.to_string())
        }
        _ => Err("set either gateway or region, not both".to_owned()),
    }
}
