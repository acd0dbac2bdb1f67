//! The source of a plan: files, a running broker or an AWS account.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use isthmus_migrate::aws::Options;
use isthmus_migrate::{Files, Kind, LocalDisk, Plan, plan_path};

use super::aws::AwsLogin;
use super::running::SourceLogin;
use crate::Host;
use crate::ManageError;
use crate::address::ApiUrl;
use crate::table::printable;

#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// A configuration file or folder, http(s)://USER@HOST:PORT of a running RabbitMQ or ActiveMQ,
    /// or aws://REGION
    source: PathBuf,
    /// The kind of the files, if it is not detected: activemq, artemis, rabbitmq, mosquitto or
    /// elasticmq
    #[arg(long)]
    kind: Option<Kind>,
    /// The value of a placeholder in the files; the environment is not used
    #[arg(long = "var", value_name = "NAME=VALUE")]
    variables: Vec<String>,
    #[command(flatten)]
    login: SourceLogin,
    #[command(flatten)]
    aws: AwsLogin,
    /// For aws://: also import subscriptions of webhooks, email, SMS, push, Lambda and Firehose,
    /// which the broker then calls
    #[arg(long)]
    external_subscriptions: bool,
    /// Also grant what the report lists under WIDER ACCESS, which allows more than the source does
    #[arg(long)]
    pub(super) accept_wider_access: bool,
}

impl SourceArgs {
    /// The file or folder, unless the source is a URL.
    pub(super) fn path(&self) -> Option<&Path> {
        self.url().is_none().then_some(&self.source)
    }

    fn url(&self) -> Option<ApiUrl> {
        let text = self.source.to_str()?;
        // An address without its scheme gets advice, and its password is not printed.
        let has_port = text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        (text.contains("://") || has_port && !self.source.exists()).then(|| text.parse().ok())?
    }

    /// The source without credentials.
    pub(super) fn name(&self) -> String {
        self.url().map_or_else(|| self.source.display().to_string(), |url| url.base)
    }

    /// Reads the source, and checks the result as a broker would.
    pub(super) fn plan(&self, host: &dyn Host) -> Result<Plan, ManageError> {
        if (self.aws.is_given() || self.external_subscriptions)
            && !self.name().starts_with("aws://")
        {
            let what = "--endpoint-url, --profile and --external-subscriptions need aws://REGION";
            return Err(ManageError::Usage(what.to_owned()));
        }
        let mut plan = match self.url() {
            None => {
                let files = Files { disk: &LocalDisk, variables: self.variables()? };
                plan_path(&self.source, self.kind, &files)?
            }
            Some(_) if self.kind.is_some() || !self.variables.is_empty() => {
                return Err(ManageError::Usage("--kind and --var apply only to files".to_owned()));
            }
            Some(url) => match url.base.split_once("://") {
                Some(("http" | "https", _)) => self.login.plan(&url)?,
                Some(("aws", region)) => {
                    let options = Options {
                        region: region.trim_end_matches('/'),
                        external_subscriptions: self.external_subscriptions,
                    };
                    self.aws.plan(&options, host)?
                }
                _ => {
                    return Err(ManageError::Usage(format!(
                        "{}: use the management API, such as http://USER@HOST:15672 for RabbitMQ or \
                         http://USER@HOST:8161 for ActiveMQ, or aws://REGION",
                        printable(&url.base)
                    )));
                }
            },
        };
        if !self.accept_wider_access {
            plan.withhold_wider_access();
        }
        host.check_plan(&mut plan, &self.name())?;
        Ok(plan)
    }

    /// Clap does not parse them, because its errors would print a secret value.
    fn variables(&self) -> Result<BTreeMap<String, String>, ManageError> {
        let pair = |text: &String| match text.split_once('=') {
            Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
            _ => Err(ManageError::Usage("--var needs NAME=VALUE".to_owned())),
        };
        self.variables.iter().map(pair).collect()
    }
}
