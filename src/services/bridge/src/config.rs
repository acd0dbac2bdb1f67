//! What the configuration says about bridges.

use std::fmt;

use isthmus_broker::secrets::MASK;
use isthmus_model::{Table, Value};
use isthmus_outbound::aws::CredentialSource;
use serde::Deserialize;

use crate::definition::{
    Credentials, Definition, EndKinds, Output, Password, Service, Spelling, Uri,
};
use crate::message::matches_any;
use crate::remote::Trust;
use crate::secrets::{Secret, Secrets};

const UNREADABLE: &str = "the stored password or key cannot be decrypted; give this node the key \
                          ring's secret in auth.secret_file, or enter the password or key again";

/// The bridge settings of the configuration file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Config {
    /// `[[bridges]]`
    pub bridges: Vec<Configured>,
    /// `[secrets.NAME]`
    pub secrets: Secrets,
    /// `[[bridge_grants]]`
    pub grants: Vec<AwsGrant>,
    /// The kinds of ends that definitions may name.
    pub kinds: EndKinds,
}

/// Lets bridges that are defined through the API use the machine's AWS credentials.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwsGrant {
    vhosts: Vec<String>,
    /// Which credentials; `default` if not set.
    credentials: Option<String>,
    /// Queue URLs, ARNs of topics, streams and functions, and `s3://BUCKET`. Each may end in `*`.
    resources: Vec<String>,
    /// Whether bridges may also read these streams, and receive from these queues and so empty them.
    #[serde(default)]
    receive: bool,
    /// Endpoints that such a bridge may set.
    #[serde(default)]
    endpoints: Vec<String>,
}

impl AwsGrant {
    fn source(&self) -> Result<CredentialSource, String> {
        self.credentials.as_deref().unwrap_or("default").parse()
    }

    fn allows(&self, vhost: &str, source: &CredentialSource, service: &Service) -> bool {
        let bucket = service.bucket.as_ref().map(|bucket| format!("s3://{}", bucket.name));
        // A path could name another bucket, so the grant must have it too.
        let is_granted = |uri: &Uri| {
            self.endpoints.iter().any(|at| match uri.path.as_str() {
                "" => uri.is_at(at),
                _ => at.trim_end_matches('/') == uri.to_string().trim_end_matches('/'),
            })
        };
        matches_any(&self.vhosts, vhost)
            && (self.receive || !service.is_source)
            && self.source().as_ref() == Ok(source)
            && bucket
                .iter()
                .chain([&service.resource])
                .all(|name| matches_any(&self.resources, name))
            && service.set_endpoints.iter().all(is_granted)
    }
}

/// A bridge of the configuration file.
#[derive(Clone, PartialEq)]
pub struct Configured {
    pub(crate) vhost: String,
    pub(crate) name: String,
    /// As a `shovel` parameter has it.
    pub(crate) value: Value,
}

impl fmt::Debug for Configured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Configured").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Configured {
    /// Takes a table of `[[bridges]]`. [`Config::check`] checks its keys.
    ///
    /// # Errors
    /// If it has no name.
    pub fn new(table: &Table) -> Result<Configured, String> {
        let name = table.get("name").and_then(Value::as_str).ok_or("each bridge needs a name")?;
        let vhost =
            table.get("vhost").map_or(Some("/"), Value::as_str).ok_or("vhost must be a string")?;
        let mut keys = Table::default();
        flatten(table, "", &mut keys);
        Ok(Configured { vhost: vhost.to_owned(), name: name.to_owned(), value: Value::Map(keys) })
    }

    /// Its virtual host, its name, and its keys as a `shovel` parameter has them.
    pub fn parts(&self) -> (&str, &str, &Value) {
        (&self.vhost, &self.name, &self.value)
    }
}

/// Spells the keys of the file as those of the parameter. It goes two tables deep at most.
fn flatten(table: &Table, prefix: &str, out: &mut Table) {
    for (key, value) in &table.0 {
        let mut add = |key: &str, value: Value| out.0.push((format!("{prefix}{key}"), value));
        match (prefix, key.as_str(), value) {
            ("", "name" | "vhost", _) => {}
            ("", "from", Value::Map(end)) => flatten(end, "src-", out),
            ("", "to", Value::Map(end)) => flatten(end, "dest-", out),
            ("" | "src-" | "dest-", "aws", Value::Map(aws)) => {
                flatten(aws, &format!("{prefix}aws-"), out)
            }
            ("dest-", "oauth", Value::Map(oauth)) => flatten(oauth, "dest-oauth-", out),
            (
                "src-" | "dest-",
                "amqp" | "amqp10" | "mqtt" | "openwire" | "sqs" | "sns" | "kinesis" | "lambda"
                | "http",
                _,
            ) => {
                add(
                    "protocol",
                    Value::String(if key == "amqp" { "amqp091" } else { key }.to_owned()),
                );
                add("uri", value.clone());
            }
            ("src-" | "dest-", "key", _) => add("exchange-key", value.clone()),
            _ => add(&key.replace('_', "-"), value.clone()),
        }
    }
}

fn allow_files(trust: Trust, names_files: bool) -> Result<(), String> {
    if names_files && trust == Trust::Policymaker {
        return Err(
            "only administrators may name certificate files of the broker's machine".to_owned()
        );
    }
    Ok(())
}

impl Config {
    /// Every problem, with the key of the configuration that has it.
    pub fn check(&self) -> Vec<(&'static str, String)> {
        let mut problems = Vec::new();
        problems.extend(self.secrets.problems().into_iter().map(|problem| ("secrets", problem)));
        for problem in self.grants.iter().filter_map(|grant| grant.source().err()) {
            problems.push(("bridge_grants", format!("credentials: {problem}")));
        }
        let mut earlier = Vec::new();
        for (at, Configured { vhost, name, value }) in self.bridges.iter().enumerate() {
            let checked = Definition::read(vhost, name, value, Spelling::File, &self.kinds)
                .and_then(|definition| {
                    if self.bridges[..at]
                        .iter()
                        .any(|other| other.name == *name && other.vhost == *vhost)
                    {
                        return Err("is defined twice".to_owned());
                    }
                    self.allow(vhost, Trust::File, &definition)?;
                    definition.check_beside(&earlier)?;
                    earlier.push(definition);
                    Ok(())
                });
            problems.extend(checked.err().map(|problem| ("bridges", format!("{name}: {problem}"))));
        }
        problems
    }

    /// Reads the `shovel` parameter of the bridge `name`.
    pub(crate) fn read(
        &self,
        vhost: &str,
        name: &str,
        value: &Value,
    ) -> Result<Definition, String> {
        Definition::read(vhost, name, value, Spelling::Parameter, &self.kinds)
    }

    /// Checks that a bridge of `vhost` may use the secrets, credentials and files that it names.
    pub(crate) fn allow(
        &self,
        vhost: &str,
        trust: Trust,
        definition: &Definition,
    ) -> Result<(), String> {
        // A move takes the old broker's word for the user who sent a message.
        if definition.migration.is_some() && trust == Trust::Policymaker {
            return Err("only administrators may define the bridges of a migration".to_owned());
        }
        definition.uris().try_for_each(|uri| self.allow_uri(vhost, trust, uri))?;
        for service in definition.input.service().into_iter().chain(definition.output.service()) {
            self.allow_service(vhost, trust, service)?;
            allow_files(trust, service.ca_file.is_some())?;
        }
        if let Output::Http(api) = &definition.output {
            allow_files(trust, api.names_files())?;
            for (password, server) in api.passwords() {
                self.allow_password(vhost, Some(&password), server)?;
            }
        }
        Ok(())
    }

    pub(crate) fn allow_uri(&self, vhost: &str, trust: Trust, uri: &Uri) -> Result<(), String> {
        self.allow_password(vhost, uri.password.as_ref(), uri)?;
        // Behind a shared load balancer, the TLS name decides who gets the secret.
        let server_name = uri.option("server_name_indication");
        if trust == Trust::Policymaker
            && matches!(uri.password, Some(Password::Secret(_)))
            && server_name.is_some_and(|name| !name.eq_ignore_ascii_case(&uri.host))
        {
            return Err("only administrators may use a secret with server_name_indication".into());
        }
        let files = ["cacertfile", "certfile", "keyfile"];
        allow_files(trust, files.iter().any(|name| uri.option(name).is_some()))
    }

    fn allow_service(&self, vhost: &str, trust: Trust, service: &Service) -> Result<(), String> {
        match &service.credentials {
            Credentials::Key { secret, token, .. } => service.servers().try_for_each(|server| {
                self.allow_password(vhost, Some(secret), server)?;
                self.allow_password(vhost, token.as_ref(), server)
            }),
            Credentials::Machine(source) => {
                if trust == Trust::File
                    || self.grants.iter().any(|grant| grant.allows(vhost, source, service))
                {
                    return Ok(());
                }
                Err(format!(
                    "bridges of vhost '{vhost}' may not use the machine's AWS credentials \
                     '{source:?}' for {}; give the bridge an access key, or see resources, \
                     receive and endpoints in [[bridge_grants]]",
                    service.resource
                ))
            }
        }
    }

    fn allow_password(
        &self,
        vhost: &str,
        password: Option<&Password>,
        server: &Uri,
    ) -> Result<(), String> {
        match password {
            Some(Password::Secret(name)) => self.secret(vhost, name, server).map(drop),
            _ => Ok(()),
        }
    }

    /// The error is the same whether the secret is missing or bound elsewhere.
    fn secret(&self, vhost: &str, name: &str, server: &Uri) -> Result<Secret, String> {
        self.secrets.find(vhost, name, server).ok_or_else(|| {
            format!(
                "there is no secret '{name}' for vhost '{vhost}' and {}; see hosts and vhosts of \
                 [secrets.{name}] in the configuration, which SIGHUP reloads",
                server.origin()
            )
        })
    }

    /// The text of a password that a bridge of `vhost` uses with `server`.
    pub(crate) fn reveal(
        &self,
        vhost: &str,
        password: &Password,
        server: &Uri,
    ) -> Result<String, String> {
        match password {
            Password::Written(text) if text == MASK => Err(UNREADABLE.to_owned()),
            Password::Written(text) => Ok(text.clone()),
            Password::Secret(name) => self
                .secret(vhost, name, server)?
                .read()
                .map_err(|problem| format!("secret '{name}': {problem}")),
        }
    }
}
