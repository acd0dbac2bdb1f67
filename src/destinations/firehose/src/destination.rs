//! A destination as AWS's API has it: its configuration, updates, description and stored form.

use std::fmt;
use std::sync::Arc;

use serde_json::{Map, Value, json};

use crate::Invalid;
use crate::settings::shapes::{self, Shape};
use crate::settings::{Buffering, Kind, Settings, Target, enabled, text};
use crate::targets::sql::options::LoadOptions;

/// Stands for a secret that is stored elsewhere.
const MASK: &str = "********";

/// Members of a stored destination. They are outside the configuration, because tools compare a
/// description with what they have sent.
const PAUSED: &str = "Paused";
/// Release 0.5 needs this one to load PostgreSQL as this release does.
const MAPPING: &str = "PostgreSqlMapping";

/// How the names of the API's members begin. `S3` is the older form of `ExtendedS3`.
const KINDS: [(&str, Kind); 7] = [
    ("ExtendedS3", Kind::S3),
    ("S3", Kind::S3),
    ("Redshift", Kind::Redshift),
    ("Elasticsearch", Kind::Elasticsearch),
    ("Amazonopensearchservice", Kind::OpenSearch),
    ("Splunk", Kind::Splunk),
    ("HttpEndpoint", Kind::HttpEndpoint),
];

/// The names of nested S3 settings in a configuration, an update and a description.
const NESTED: [[&str; 3]; 2] = [
    ["S3Configuration", "S3Update", "S3DestinationDescription"],
    ["S3BackupConfiguration", "S3BackupUpdate", "S3BackupDescription"],
];

impl Kind {
    fn name(self) -> &'static str {
        KINDS.iter().find(|(_, kind)| *kind == self).map_or("", |(name, _)| name)
    }

    fn shape(self) -> Shape {
        match self {
            Kind::S3 => shapes::EXTENDED_S3,
            Kind::Redshift => shapes::REDSHIFT,
            Kind::Elasticsearch | Kind::OpenSearch => shapes::SEARCH,
            Kind::Splunk => shapes::SPLUNK,
            Kind::HttpEndpoint => shapes::HTTP_ENDPOINT,
        }
    }

    /// JSON pointers to the secret, and to the address that it is sent to.
    fn secret(self) -> Option<(&'static str, &'static str)> {
        Some(match self {
            Kind::S3 => return None,
            Kind::Redshift => ("/Password", "/ClusterJDBCURL"),
            Kind::Elasticsearch | Kind::OpenSearch => ("/ClusterEndpoint", "/ClusterEndpoint"),
            Kind::Splunk => ("/HECToken", "/HECEndpoint"),
            Kind::HttpEndpoint => {
                ("/EndpointConfiguration/AccessKey", "/EndpointConfiguration/Url")
            }
        })
    }
}

/// Where and how a delivery stream delivers.
#[derive(Clone)]
pub struct Destination {
    kind: Kind,
    /// The `…DestinationConfiguration`, with defaults and the secret.
    config: Arc<Value>,
    pub(crate) settings: Arc<Settings>,
    pause_reason: Option<Arc<str>>,
}

/// The configuration has a secret.
impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.target())
    }
}

/// A destination for storing.
#[derive(Clone, PartialEq, Eq)]
pub struct Stored {
    /// JSON as for [`Destination::from_request`], with asterisks instead of the secret.
    pub settings: String,
    /// The password, token or access key, which the caller encrypts.
    pub secrets: Option<String>,
}

impl Destination {
    /// Reads the destination in the input of `CreateDeliveryStream`.
    ///
    /// # Errors
    /// Unless there is exactly one, and all of its settings are valid and supported.
    pub fn from_request(request: &Value) -> Result<Destination, Invalid> {
        let (kind, path, config) = only_destination(request, "DestinationConfiguration")?;
        let mut config = config.clone();
        let wants_large_objects = ["DataFormatConversion", "DynamicPartitioning"]
            .iter()
            .any(|name| config.get(&format!("{name}Configuration")).and_then(enabled).is_some());
        if wants_large_objects {
            config.entry("BufferingHints").or_insert(json!({ "SizeInMBs": 128 }));
        }
        Destination::new(kind, path, &config.into())
    }

    fn new(kind: Kind, path: &str, config: &Value) -> Result<Destination, Invalid> {
        let config = kind.shape().complete(config, path)?;
        let settings = Settings::read(kind, &config).map_err(|why| Invalid::of(path, why))?;
        Ok(Destination {
            kind,
            config: Arc::new(config),
            settings: Arc::new(settings),
            pause_reason: None,
        })
    }

    /// A pause waits for consent to PostgreSQL's mapping, which the option `MAPPING` also gives.
    fn paused(self, reason: Option<&str>) -> Destination {
        let lacks_consent = self.load_options().is_some_and(|options| !options.names_mapping);
        Destination { pause_reason: reason.filter(|_| lacks_consent).map(Arc::from), ..self }
    }

    /// The same without a pause.
    #[must_use]
    pub fn resumed(self) -> Destination {
        self.paused(None)
    }

    /// Why nothing may be delivered to it until an operator resumes it.
    pub fn pause_reason(&self) -> Option<&str> {
        self.pause_reason.as_deref()
    }

    /// Applies the input of `UpdateDestination`. What it leaves out is kept, unless it changes the
    /// type of the destination.
    ///
    /// # Errors
    /// As [`Destination::from_request`].
    pub fn updated(&self, request: &Value) -> Result<Destination, Invalid> {
        let (kind, path, update) = only_destination(request, "DestinationUpdate")?;
        let mut config = if kind == self.kind { Value::clone(&self.config) } else { json!({}) };
        merge(&mut config, update);
        if let (Some((secret, address)), (masked, Some(old))) = (kind.secret(), self.masked())
            && kind == self.kind
        {
            // Tools send back the asterisks that a description has shown them.
            let update = Value::from(update.clone());
            let given = update.pointer(secret).filter(|given| given.is_string());
            let is_kept = given.is_none() || given == masked.pointer(secret);
            if let Some(place) = config.pointer_mut(secret).filter(|_| is_kept) {
                *place = old.into();
            }
            // Otherwise whoever may update a destination could have its secret sent to them.
            if is_kept && config.pointer(address) != self.config.pointer(address) {
                let name = secret.rsplit('/').next().unwrap_or_default();
                let fix = format!("give {name} again when the address changes");
                return Err(Invalid::of(path, fix));
            }
        }
        Ok(Destination::new(kind, path, &config)?.paused(self.pause_reason()))
    }

    fn load_options(&self) -> Option<&LoadOptions> {
        match &self.settings.target {
            Target::Database(database) => database.options(),
            _ => None,
        }
    }

    /// Whether it updates PostgreSQL's rows, so that the order of records matters.
    pub fn upserts(&self) -> bool {
        self.load_options().is_some_and(LoadOptions::upserts)
    }

    /// Whether it has PostgreSQL's option `TIMEZONE`.
    pub fn names_time_zone(&self) -> bool {
        self.load_options().is_some_and(|options| options.time_zone.is_some())
    }

    /// The members of a `DestinationDescription`, except its id. As at AWS, it has Splunk's token.
    pub fn description(&self) -> Map<String, Value> {
        let mut config = match self.kind {
            Kind::Splunk => Value::clone(&self.config),
            _ => self.masked().0,
        };
        if let Some(Value::Object(endpoint)) = config.get_mut("EndpointConfiguration") {
            endpoint.remove("AccessKey");
        }
        let Value::Object(mut members) = config else { return Map::new() };
        members.remove("Password");
        for [configuration, _, description] in NESTED {
            if let Some(nested) = members.remove(configuration) {
                members.insert(description.to_owned(), nested);
            }
        }
        let mut description = Map::new();
        if self.kind == Kind::S3 {
            let mut plain = members.clone();
            let members = || shapes::BUCKET_NAME.iter().chain(shapes::BUCKET);
            plain.retain(|name, _| members().any(|(known, ..)| known == name));
            description.insert("S3DestinationDescription".to_owned(), plain.into());
        }
        description.insert(format!("{}DestinationDescription", self.kind.name()), members.into());
        description
    }

    /// Its settings and its secret, apart.
    pub fn stored(&self) -> Stored {
        let (config, secrets) = self.masked();
        let name = format!("{}DestinationConfiguration", self.kind.name());
        let mut settings = json!({ name: config });
        if let Some(reason) = self.pause_reason() {
            settings[PAUSED] = reason.into();
        } else if self.load_options().is_some() {
            settings[MAPPING] = "standard".into();
        }
        Stored { settings: settings.to_string(), secrets }
    }

    /// Reads a [`Stored`]. Without its secret it can be described, but cannot deliver.
    ///
    /// # Errors
    /// If `settings` are not valid.
    pub fn from_stored(settings: &str, secrets: Option<&str>) -> Result<Destination, Invalid> {
        Destination::imported(settings, secrets, None)
    }

    /// As [`Destination::from_stored`], but it replaces `old`. Definitions can be imported at every
    /// start, so an import never ends a pause, and begins one only if it changes the destination.
    ///
    /// # Errors
    /// If `settings` are not valid.
    pub fn imported(
        settings: &str,
        secrets: Option<&str>,
        old: Option<&Destination>,
    ) -> Result<Destination, Invalid> {
        let request = serde_json::from_str(settings).map_err(|why| Invalid::of("settings", why))?;
        let (kind, path, config) = only_destination(&request, "DestinationConfiguration")?;
        let mut config = Value::from(config.clone());
        if let (Some((place, address)), Some(secret)) = (kind.secret(), secrets) {
            // A secret stays with the address that it was given for.
            let is_same = |old: &Destination| {
                old.kind == kind && old.masked().0.pointer(address) == config.pointer(address)
            };
            let given = config.pointer(place).filter(|given| !given.is_null());
            let is_kept = given.is_none_or(|given| text(given).contains(MASK));
            let (parent, name) = place.rsplit_once('/').unwrap_or_default();
            if is_kept
                && old.is_none_or(is_same)
                && let Some(Value::Object(parent)) = config.pointer_mut(parent)
            {
                parent.insert(name.to_owned(), secret.into());
            }
        }
        if !request[MAPPING].is_null() && request[MAPPING] != "standard" {
            return Err(Invalid::of(MAPPING, "expected standard"));
        }
        let given = match &request[PAUSED] {
            Value::Null => None,
            Value::String(reason) => Some(reason.as_str()),
            _ => return Err(Invalid::of(PAUSED, "expected a text with the reason")),
        };
        let new = Destination::new(kind, path, &config)?;
        let is_changed = old.is_none_or(|old| old.masked().0 != new.masked().0);
        Ok(new.paused(old.and_then(Destination::pause_reason).or(given.filter(|_| is_changed))))
    }

    /// The configuration without the secret, and the secret.
    fn masked(&self) -> (Value, Option<String>) {
        let mut config = Value::clone(&self.config);
        let place = self.kind.secret().and_then(|(secret, _)| config.pointer_mut(secret));
        let secret = place.filter(|place| !text(place).is_empty()).and_then(|place| {
            let mask = match &self.settings.target {
                Target::Search(search) => search.endpoint()?.with_masked_login(MASK)?,
                _ => MASK.to_owned(),
            };
            Some(text(&std::mem::replace(place, mask.into())).to_owned())
        });
        (config, secret)
    }

    /// Fails if asterisks stand for the secret.
    pub(crate) fn check_secret(&self) -> Result<(), Invalid> {
        let Some((secret, _)) = self.kind.secret() else { return Ok(()) };
        match self.config.pointer(secret).is_some_and(|value| text(value).contains(MASK)) {
            true => Err(Invalid::of(
                secret.rsplit('/').next().unwrap_or_default(),
                "the secret is missing; update the destination with it",
            )),
            false => Ok(()),
        }
    }

    /// Its buffering hints.
    pub fn buffering(&self) -> Buffering {
        self.settings.buffering
    }

    /// `s3`, `http`, `opensearch`, `elasticsearch`, `splunk`, `redshift` or `postgresql`.
    pub fn kind(&self) -> &'static str {
        match (&self.settings.target, self.kind) {
            (Target::Database(database), _) if !database.is_redshift() => "postgresql",
            (_, Kind::S3) => "s3",
            (_, Kind::Redshift) => "redshift",
            (_, Kind::Elasticsearch) => "elasticsearch",
            (_, Kind::OpenSearch) => "opensearch",
            (_, Kind::Splunk) => "splunk",
            (_, Kind::HttpEndpoint) => "http",
        }
    }

    /// Where the records go, for operators. It leaves out a URL's path, which may hold a key.
    pub fn target(&self) -> String {
        match &self.settings.target {
            Target::S3(_) => {
                format!("s3://{}/{}", self.settings.bucket.name, text(&self.config["Prefix"]))
            }
            Target::HttpEndpoint(endpoint) => endpoint.url.origin(),
            Target::Splunk(splunk) => splunk.url.origin(),
            Target::Search(search) => search.to_string(),
            Target::Database(database) => database.to_string(),
        }
    }

    /// The buckets that it writes to.
    pub fn buckets(&self) -> Vec<&str> {
        let all = self.settings.buckets();
        let mut names = Vec::from_iter(all.map(|bucket| bucket.name.as_str()));
        names.dedup();
        names
    }

    /// Whether its error records stay in the error queue, rather than go to an error prefix.
    pub fn queues_errors(&self) -> bool {
        self.settings.bucket.queues_errors
    }

    /// The ARN of the function that transforms its records.
    pub fn function(&self) -> Option<&str> {
        self.settings.processors.lambda.as_ref().map(|lambda| lambda.arn.as_str())
    }

    /// The name of the [`TableSchema`](crate::TableSchema) that its format conversion needs.
    pub fn table(&self) -> Option<&str> {
        match &self.settings.target {
            Target::S3(Some(conversion)) => Some(&conversion.table),
            _ => None,
        }
    }
}

/// The one member of `request` whose name ends in `suffix`.
fn only_destination<'r>(
    request: &'r Value,
    suffix: &str,
) -> Result<(Kind, &'r str, &'r Map<String, Value>), Invalid> {
    let members = request.as_object().into_iter().flatten();
    let mut given = members.filter(|(name, value)| name.ends_with(suffix) && !value.is_null());
    let (Some((name, value)), None) = (given.next(), given.next()) else {
        return Err(Invalid(format!(
            "Exactly one destination is required, such as ExtendedS3{suffix}"
        )));
    };
    let Some((_, kind)) = KINDS.iter().find(|(known, _)| name.strip_suffix(suffix) == Some(known))
    else {
        return Err(Invalid(format!(
            "{name} is not supported; the destinations are S3, HTTP endpoints, OpenSearch, \
             Elasticsearch, Splunk, Redshift and PostgreSQL"
        )));
    };
    Ok((*kind, name, value.as_object().ok_or_else(|| Invalid::of(name, "expected an object"))?))
}

/// Members are replaced as a whole, except those that an update may give in part.
fn merge(config: &mut Value, update: &Map<String, Value>) {
    for (name, value) in update.iter().filter(|(_, value)| !value.is_null()) {
        let nested = NESTED.iter().find(|[_, update, _]| update == name).map(|[name, ..]| *name);
        let is_partial =
            nested.is_some() || matches!(name.as_str(), "BufferingHints" | "EndpointConfiguration");
        let place = &mut config[nested.unwrap_or(name)];
        match value {
            Value::Object(part) if is_partial && (place.is_object() || place.is_null()) => {
                merge(place, part);
            }
            _ => *place = value.clone(),
        }
    }
}

#[cfg(test)]
mod tests;
