//! Where AWS's services are: partitions, FIPS and dual-stack endpoints, and the variables and profile
//! keys that AWS's tools use to choose among them.

use std::path::Path;

use super::CredentialSource;
use super::files::{Files, Section, expand_home, selected_profile};
use crate::{Connector, Error, Network, Tls};

/// How regions of a partition begin, its domain, and its dual-stack domain.
const PARTITIONS: [(&str, &str, &str); 7] = [
    ("cn-", "amazonaws.com.cn", "api.amazonwebservices.com.cn"),
    ("eusc-", "amazonaws.eu", "api.amazonwebservices.eu"),
    ("us-iso-", "c2s.ic.gov", "api.aws.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov", "api.aws.scloud"),
    ("eu-isoe-", "cloud.adc-e.uk", "api.cloud-aws.adc-e.uk"),
    ("us-isof-", "csp.hci.ic.gov", "api.aws.hci.ic.gov"),
    // The commercial partition and GovCloud.
    ("", "amazonaws.com", "api.aws"),
];

/// Whether `text` can be a region. It becomes part of host names, so it must be one label.
pub fn is_region(text: &str) -> bool {
    !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// The standard endpoint of `service` (`sqs`, `sns`, `s3`, `lambda`, `monitoring`), without a slash.
pub fn standard_endpoint(service: &str, region: &str) -> String {
    endpoint(service, region, false, false)
}

fn endpoint(service: &str, region: &str, is_fips: bool, is_dual_stack: bool) -> String {
    let partition = PARTITIONS.iter().find(|(prefix, ..)| region.starts_with(prefix));
    let (_, domain, dual_stack_domain) = partition.expect("the last prefix is empty");
    // Most standard endpoints of GovCloud are its FIPS endpoints.
    let is_fips_already = region.starts_with("us-gov-")
        && match service {
            "s3" | "lambda" | "kms" => false,
            "monitoring" => true,
            _ => !is_dual_stack,
        };
    let fips = if is_fips && !is_fips_already { "-fips" } else { "" };
    let prefix = match service {
        "sso" => "portal.sso",
        "sso-oidc" => "oidc",
        other => other,
    };
    match (service, is_dual_stack) {
        ("s3", true) => format!("https://s3{fips}.dualstack.{region}.{domain}"),
        (_, true) => format!("https://{prefix}{fips}.{region}.{dual_stack_domain}"),
        (_, false) => format!("https://{prefix}{fips}.{region}.{domain}"),
    }
}

/// The labels of an AWS host name before its region, from the last to the first.
fn service_labels(host: &str) -> impl Iterator<Item = &str> {
    let mut domains = PARTITIONS.iter().flat_map(|(_, domain, dual_stack)| [domain, dual_stack]);
    let rest = domains.find_map(|domain| host.strip_suffix(domain)?.strip_suffix('.'));
    rest.unwrap_or_default().rsplit('.').skip(1).filter(|label| *label != "dualstack")
}

/// Whether `host`, in lower case, is an endpoint of AWS IoT Core.
pub fn is_iot_host(host: &str) -> bool {
    matches!(service_labels(host).next(), Some("iot" | "iot-fips"))
}

/// Whether `host` is a service's endpoint or an S3 bucket. Only AWS decides what these resolve to.
fn is_service_host(host: &str) -> bool {
    let mut labels = service_labels(host);
    match labels.next().map(|label| label.trim_end_matches("-fips")) {
        Some("s3") => true,
        Some("sqs" | "sns" | "lambda" | "kinesis") => labels.next().is_none(),
        _ => false,
    }
}

/// What the environment and one profile say about reaching AWS. A variable wins over the profile.
pub struct Environment {
    pub(super) network: Network,
    profile: Section,
    /// The `[services NAME]` section that the profile names.
    services: Section,
}

impl Environment {
    /// Uses the profile that `source` names, or else the one that the environment selects.
    pub fn of(network: &Network, source: Option<&CredentialSource>) -> Environment {
        let name = match source {
            Some(CredentialSource::Profile(name)) => name,
            _ => selected_profile(network).unwrap_or("default"),
        };
        // A damaged file is reported by the credentials that need it, and does not stop others.
        let files = Files::read(network).unwrap_or_default();
        let profile = files.profile(name).unwrap_or_default();
        let services = profile.get("services").and_then(|name| files.section("services", name));
        let services = services.cloned().unwrap_or_default();
        Environment { network: network.clone(), profile, services }
    }

    /// The variable `AWS_KEY`, or the profile's `key`.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        let variable = self.network.variable(&format!("AWS_{}", key.to_ascii_uppercase()));
        variable.or_else(|| self.profile.get(key).map(String::as_str).filter(|v| !v.is_empty()))
    }

    pub(super) fn is_true(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// `AWS_ENDPOINT_URL_SERVICE`, `AWS_ENDPOINT_URL`, or the same in the profile.
    pub fn custom_endpoint(&self, service: &str) -> Option<&str> {
        let id = if service == "monitoring" { "cloudwatch" } else { service }.replace('-', "_");
        let own = format!("AWS_ENDPOINT_URL_{}", id.to_ascii_uppercase());
        let found = (self.network.variable(&own))
            .or_else(|| self.network.variable("AWS_ENDPOINT_URL"))
            .or_else(|| self.services.get(&format!("{id}.endpoint_url")).map(String::as_str))
            .or_else(|| self.get("endpoint_url"));
        let found = found.filter(|_| !self.is_true("ignore_configured_endpoint_urls"));
        found.map(|url| url.trim_end_matches('/'))
    }

    /// The endpoint that AWS's tools would use, without a slash at its end.
    pub fn endpoint(&self, service: &str, region: &str) -> String {
        let [fips, dual] = ["use_fips_endpoint", "use_dualstack_endpoint"].map(|k| self.is_true(k));
        let custom = self.custom_endpoint(service);
        custom.map_or_else(|| endpoint(service, region, fips, dual), str::to_owned)
    }

    /// A connector for requests to AWS, with the proxy. It trusts only `ca_file` if there is one;
    /// otherwise the system's CAs, the configured ones and `AWS_CA_BUNDLE`.
    ///
    /// # Errors
    /// If a CA file cannot be used.
    pub fn connector(&self, ca_file: Option<&Path>) -> Result<Connector, Error> {
        let tls = match (ca_file, self.get("ca_bundle")) {
            (Some(_), _) => Tls::new(ca_file, None)?,
            (None, Some(bundle)) => {
                let tls = self.network.tls_and(&expand_home(&self.network, bundle));
                tls.map_err(|why| Error::Invalid(format!("AWS_CA_BUNDLE or ca_bundle: {why}")))?
            }
            (None, None) => self.network.tls(),
        };
        // Behind a proxy, public names often cannot be resolved for a check.
        Ok(self.network.connector().with_tls(tls).with_well_known(is_service_host))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `suite_outgoing.py` compares the table with botocore's rules.
    #[test]
    fn endpoints_are_those_of_botocore() {
        for line in include_str!("endpoints.txt").lines() {
            let words: Vec<_> = line.split(' ').collect();
            let variants = [(false, false), (true, false), (false, true), (true, true)];
            for (host, (fips, dual)) in words[2..].iter().zip(variants).filter(|(h, _)| **h != "-")
            {
                let profile = [("use_fips_endpoint", fips), ("use_dualstack_endpoint", dual)];
                let profile =
                    profile.map(|(key, is_on)| (key.to_owned(), is_on.to_string())).into();
                let network = Network::default();
                let environment = Environment { network, profile, services: Section::new() };
                assert_eq!(environment.endpoint(words[0], words[1]), format!("https://{host}"));
            }
        }
    }

    #[test]
    fn only_service_hosts_are_well_known() {
        let known = "sqs.eu-west-1.amazonaws.com sns-fips.us-east-1.api.aws \
                     b.s3.dualstack.cn-north-1.amazonaws.com.cn";
        assert!(known.split(' ').all(is_service_host));
        let others = "sqs.eu-west-1.notamazonaws.com x.eu-west-1.elb.amazonaws.com amazonaws.com \
                      vpce-1.sqs.eu-west-1.vpce.amazonaws.com sqs.eu-west-1.amazonaws.com.example";
        assert!(!others.split(' ').any(is_service_host));
    }
}
