//! What definitions need of the services beside exports and imports: previews, pruning, the permissions
//! of a team, and the attributes of queues.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_api::common::Object;
use isthmus_broker::{Author, User};
use isthmus_model::{CommandError, Creator, SettingKey, SettingKind, Table};
use serde_json::Value;

use crate::common::error::Previews;
use crate::sns::{Changed, Sns, mobile, pruning};
use crate::{Endpoint, FirehoseSections, MobileSections, firehose, kinesis, sns, sqs};

/// An object of an AWS section.
enum Target<'o> {
    /// A topic, a subscription, or a platform application or endpoint.
    Sns(SettingKey),
    DataStream(&'o str),
    DeliveryStream(&'o str),
    /// By database and table.
    TableSchema(&'o str, &'o str),
    /// The settings of SMS or Kinesis, which have no creator.
    Account,
}

/// The virtual host of an identity, and what it names there.
fn target<'o>(section: &str, object: &'o Object) -> (&'o str, Target<'o>) {
    let text = |field: &str| object.get(field).and_then(Value::as_str).unwrap_or_default();
    let sns = |kind, fields: &[&str], separator: &str| {
        let name = Vec::from_iter(fields.iter().map(|field| text(field))).join(separator);
        Target::Sns(SettingKey::of_vhost(kind, text("vhost"), &name))
    };
    let target = match section {
        "topics" => sns(SettingKind::Topic, &["name"], ""),
        "subscriptions" => sns(SettingKind::Subscription, &["topic", "id"], ":"),
        "platform_applications" => {
            sns(SettingKind::PlatformApplication, &["platform", "name"], "/")
        }
        "platform_endpoints" => {
            sns(SettingKind::PlatformEndpoint, &["platform", "application", "id"], "/")
        }
        "data_streams" => Target::DataStream(text("name")),
        "delivery_streams" => Target::DeliveryStream(text("name")),
        "table_schemas" => Target::TableSchema(text("database"), text("table")),
        _ => Target::Account,
    };
    (text("vhost"), target)
}

impl Endpoint {
    /// What [`Endpoint::import_topics`] would make of each entry. It blocks, as the next three do.
    pub fn preview_topics(&self, sections: &[Vec<Value>; 2]) -> [Previews; 2] {
        sns::preview(&self.0, sections)
    }

    /// The same for [`Endpoint::import_mobile`].
    pub fn preview_mobile(&self, sections: &MobileSections) -> [Previews; 3] {
        mobile::preview(&self.0, sections)
    }

    /// The same for [`Endpoint::import_kinesis`].
    pub fn preview_kinesis(&self, sections: &[Vec<Value>; 2]) -> [Previews; 2] {
        kinesis::definitions::preview(&self.0, sections)
    }

    /// The same for [`Endpoint::import_firehose`].
    pub fn preview_firehose(&self, sections: &FirehoseSections) -> [Previews; 2] {
        firehose::definitions::preview(&self.0, sections)
    }

    /// Who has created the object of `section` with this identity. The creator of a data stream is
    /// that of its exchange.
    pub fn creator(&self, section: &str, object: &Object) -> Creator {
        match target(section, object) {
            (_, Target::Sns(key)) => pruning::creator_of(&self.0, &key),
            (vhost, Target::DeliveryStream(name)) => {
                firehose::definitions::creator_of(&self.0, vhost, name)
            }
            // No SDK creates one.
            (_, Target::TableSchema(..)) => Creator::Operator,
            (_, Target::DataStream(_)) => Creator::Unknown,
            (_, Target::Account) => Creator::Client,
        }
    }

    /// Deletes that object for an administrator, unless others still belong to it.
    #[inline(never)]
    pub fn delete_definition<'a>(
        &'a self,
        author: Option<Author>,
        section: &'a str,
        object: &'a Object,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        Box::pin(async move {
            let (shared, (vhost, target)) = (&self.0, target(section, object));
            let deleted = match target {
                Target::Sns(key) => pruning::delete(shared, author, key).await,
                Target::DataStream(name) => {
                    if let Some(reader) = firehose::definitions::reader_of(shared, vhost, name) {
                        let why = format!("the delivery stream '{reader}' reads it");
                        return Err(CommandError::Precondition(why));
                    }
                    kinesis::definitions::delete(shared, author, vhost, name).await
                }
                Target::DeliveryStream(name) => {
                    firehose::definitions::delete(shared, author, vhost, name).await
                }
                Target::TableSchema(database, table) => {
                    firehose::schemas::set(shared, author, (vhost, database, table), None).await
                }
                Target::Account => {
                    Err(CommandError::Invalid(format!("{section} cannot be deleted")))
                }
            };
            match deleted {
                Err(CommandError::NotFound(_)) => Ok(()),
                other => other,
            }
        })
    }

    /// Checks that `user`, who is no administrator, may create, change and delete an entry.
    #[inline(never)]
    pub fn check_definition<'a>(
        &'a self,
        user: &'a Arc<dyn User>,
        section: &'a str,
        entry: &'a Value,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        Box::pin(async move {
            match section {
                "topics" => pruning::check_topic(&self.0, user, entry).await,
                "subscriptions" => pruning::check_subscription(&self.0, user, entry).await,
                "data_streams" => kinesis::definitions::check_user(&**user, entry).await,
                _ => Err(CommandError::Refused(format!(
                    "only an administrator can import {section}"
                ))),
            }
        })
    }

    /// The fields `attributes` and `tags` of a queue with the `stored` attributes.
    pub fn export_queue(&self, vhost: &str, name: &str, stored: &Table) -> Object {
        sqs::definitions::export(&self.0.accounts.of(vhost), name, stored)
    }

    /// The attributes that are stored for the queue of `entry`, which has `old` if it exists.
    ///
    /// # Errors
    /// If one is unknown or invalid, or cannot be changed.
    pub fn import_queue(&self, entry: &Value, old: Option<&Table>) -> Result<Table, CommandError> {
        let account = self.0.accounts.of(entry["vhost"].as_str().unwrap_or_default());
        sqs::definitions::import(&account, entry, old, self.0.env.now_s().unsigned_abs())
    }

    /// Lets SQS and SNS follow attributes that an import has changed.
    #[inline(never)]
    pub fn refresh_queues(
        &self,
        queues: Vec<(Arc<str>, Arc<str>)>,
    ) -> BoxFuture<'_, Result<(), CommandError>> {
        Box::pin(async move {
            queues.iter().for_each(|(vhost, name)| self.forget_queue(vhost, name));
            self.0.queues.policy_changes.send_replace(());
            self.0.queues.tag_changes.send_replace(());
            let followed = self.0.state::<Sns>().catch_up(Changed::Queues).await;
            followed.map_err(|_| CommandError::NotLeader)
        })
    }
}
