//! `RedshiftDestinationConfiguration`. Redshift loads from S3; PostgreSQL gets the rows directly.

pub(crate) mod batch;
mod blame;
mod budget;
pub(crate) mod column;
pub(crate) mod command;
mod connection;
mod offsets;
pub(crate) mod options;
mod postgresql;
mod redshift;
mod rows;
mod table;
pub(crate) mod time;
pub(crate) mod triggers;

use std::fmt;
use std::sync::Arc;

use serde_json::Value;

use self::command::CopyCommand;
use self::options::LoadOptions;
use self::redshift::Staging;
use super::bucket::Bucket;
use super::url::Url;
use crate::Invalid;
use crate::delivery::Delivery;
use crate::error_records::ErrorRecord;
use crate::processors::Item;
use crate::settings::text;

enum Engine {
    Redshift(Staging),
    PostgreSql(LoadOptions),
}

pub(crate) struct Database {
    pub(crate) url: Url,
    name: String,
    user: String,
    password: String,
    command: CopyCommand,
    engine: Engine,
}

impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} {}", self.url.origin(), self.name, self.command.table.join("."))
    }
}

impl Database {
    pub(crate) fn upserts(&self) -> bool {
        matches!(&self.engine, Engine::PostgreSql(options) if options.upserts())
    }

    pub(crate) fn read(config: &Value, bucket: &Bucket) -> Result<Database, Invalid> {
        let (url, name, is_redshift) =
            jdbc_url(text(&config["ClusterJDBCURL"])).ok_or_else(|| {
                let expected = "expected jdbc:redshift://HOST:PORT/DATABASE or \
                jdbc:postgresql://HOST:PORT/DATABASE, optionally with ?sslmode=disable";
                Invalid::of("ClusterJDBCURL", expected)
            })?;
        let [user, password] = ["Username", "Password"].map(|name| text(&config[name]).to_owned());
        if user.is_empty() || password.is_empty() {
            return Err(Invalid("Username and Password are required".into()));
        }
        let command = CopyCommand::read(&config["CopyCommand"])?;
        let engine = match is_redshift {
            true => Engine::Redshift(Staging::read(config, bucket)?),
            false => Engine::PostgreSql(
                LoadOptions::of(&command.options).map_err(|why| Invalid::of("CopyOptions", why))?,
            ),
        };
        Ok(Database { url, name, user, password, command, engine })
    }

    pub(crate) fn is_redshift(&self) -> bool {
        matches!(self.engine, Engine::Redshift(_))
    }

    /// `None` for Redshift.
    pub(crate) fn options(&self) -> Option<&LoadOptions> {
        match &self.engine {
            Engine::PostgreSql(options) => Some(options),
            Engine::Redshift(_) => None,
        }
    }
}

/// The server, the database, and whether it is Redshift. That also accepts PostgreSQL's scheme.
fn jdbc_url(text: &str) -> Option<(Url, String, bool)> {
    let text = text.strip_prefix("jdbc:")?;
    let (address, has_tls) = match text.split_once('?') {
        None => (text, true),
        Some((address, "sslmode=disable" | "ssl=false")) => (address, false),
        Some((address, "sslmode=verify-full" | "sslmode=require" | "ssl=true")) => (address, true),
        Some(_) => return None,
    };
    let (default_port, is_redshift) = match address.split_once("://")?.0 {
        "redshift" => (5439, true),
        "postgresql" => (5432, false),
        _ => return None,
    };
    let url =
        Url::parse(address, default_port, has_tls).filter(|url| url.authorization().is_none())?;
    let name = url.uri.path().strip_prefix('/').filter(|name| !name.is_empty())?.to_owned();
    let is_at_aws = [".redshift.amazonaws.", ".redshift-serverless.amazonaws."];
    let is_redshift = is_redshift || is_at_aws.iter().any(|part| url.host.contains(part));
    let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_$-".contains(&byte));
    is_name.then_some((url, name, is_redshift))
}

pub(crate) async fn deliver(
    delivery: &mut Delivery<'_>,
    database: &Arc<Database>,
    items: Vec<Item>,
) -> Vec<ErrorRecord> {
    match &database.engine {
        Engine::Redshift(staging) => redshift::deliver(delivery, database, staging, items).await,
        Engine::PostgreSql(options) => {
            postgresql::deliver(delivery, database, options, items).await
        }
    }
}
