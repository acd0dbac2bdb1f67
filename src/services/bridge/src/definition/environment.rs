//! The endpoints that AWS's variables and profiles choose: `AWS_ENDPOINT_URL`, FIPS and dual-stack.

use isthmus_outbound::Network;
use isthmus_outbound::aws::{Environment, standard_endpoint};

use super::aws::endpoint_of;
use super::{Bucket, Credentials, Definition, Input, Output, Service};

impl Definition {
    /// Replaces AWS's standard endpoints. Those that the definition names stay.
    pub(crate) fn follow_environment(&mut self, network: &Network) -> Result<(), String> {
        if let Input::Sqs(service, _) | Input::Kinesis(service, _) = &mut self.input {
            service.follow_environment(network)?;
        }
        if let Output::Aws(service, _) | Output::Kinesis(service, _) | Output::Lambda(service, _) =
            &mut self.output
        {
            service.follow_environment(network)?;
        }
        Ok(())
    }
}

impl Service {
    fn follow_environment(&mut self, network: &Network) -> Result<(), String> {
        let source = match &self.credentials {
            Credentials::Machine(source) => Some(source),
            Credentials::Key { .. } => None,
        };
        let (environment, region) = (Environment::of(network, source), &self.region);
        let parse = |url: &str| {
            endpoint_of(url).map_err(|why| format!("AWS_ENDPOINT_URL or endpoint_url: {why}"))
        };
        let origin = self.endpoint.origin();
        let is_set = self.set_endpoints.iter().any(|uri| uri.origin() == origin);
        let mut names = ["sqs", "sns", "kinesis", "lambda"].into_iter();
        if let Some(name) = names.find(|name| !is_set && origin == standard_endpoint(name, region))
        {
            self.endpoint = parse(&environment.endpoint(name, region))?;
        }
        if let Some(bucket) = self.bucket.as_mut().filter(|bucket| bucket.is_standard) {
            *bucket = match environment.custom_endpoint("s3") {
                Some(url) => Bucket::under(&bucket.name, &parse(url)?)?,
                None => Bucket::at_aws(&bucket.name, &environment.endpoint("s3", region))?,
            };
        }
        Ok(())
    }
}
