//! The object of the broker that an entry of a document stands for.

use std::sync::Arc;

use isthmus_api::common::Object;
use isthmus_api::exchanges::CreateBinding;
use isthmus_model::{SettingKey, SettingKind, TopologyObject};
use serde_json::Value;

use crate::objects::binding;

/// Something that can be pruned.
#[derive(Clone, Debug, PartialEq)]
pub enum Target {
    /// A virtual host.
    Vhost(Arc<str>),
    /// An exchange, a queue or a binding in this virtual host.
    Topology(Arc<str>, TopologyObject),
    /// A user, a permission, a policy, a parameter or the like.
    Setting(SettingKey),
    /// The entry for this exchange among a user's topic permissions.
    TopicPermission(SettingKey, String),
    /// An object that an AWS service stores under this key.
    Aws(SettingKey),
}

impl Target {
    /// `None` for an unknown section or kind of destination.
    pub(crate) fn of(section: &str, entry: &Object) -> Option<Target> {
        use SettingKind as Kind;
        let text = |field| entry.get(field).and_then(Value::as_str).unwrap_or_default();
        let (vhost, name) = (text("vhost"), text("name"));
        let key = |kind, name: &str| SettingKey::of_vhost(kind, vhost, name);
        let global = |kind| Target::Setting(SettingKey::global(kind, name));
        let aws = |kind, parts: &[&str], between| Target::Aws(key(kind, &parts.join(between)));
        Some(match section {
            "vhosts" => Target::Vhost(name.into()),
            "exchanges" => Target::Topology(vhost.into(), TopologyObject::Exchange(name.into())),
            "queues" => Target::Topology(vhost.into(), TopologyObject::Queue(name.into())),
            "bindings" => {
                let arguments = entry.get("arguments").and_then(Value::as_object);
                let body = CreateBinding {
                    routing_key: text("routing_key").to_owned(),
                    arguments: arguments.cloned().unwrap_or_default(),
                };
                let (kind, destination) = (text("destination_type"), text("destination"));
                let def = binding::definition(text("source"), kind, destination, body)?;
                Target::Topology(vhost.into(), TopologyObject::Binding(def))
            }
            "users" => global(Kind::User),
            "iam_users" => global(Kind::IdentityPolicy),
            "global_parameters" => global(Kind::GlobalParameter),
            "iam_roles" => Target::Setting(key(Kind::Role, name)),
            "permissions" => Target::Setting(key(Kind::Permission, text("user"))),
            "topic_permissions" => {
                let key = key(Kind::TopicPermission, text("user"));
                Target::TopicPermission(key, text("exchange").to_owned())
            }
            "policies" => Target::Setting(key(Kind::Policy, name)),
            "parameters" => Target::Setting(match text("component") {
                "operator_policy" => key(Kind::OperatorPolicy, name),
                "vhost-limits" => key(Kind::VhostLimit, ""),
                component => SettingKey::parameter(vhost, component, name),
            }),
            "topics" => aws(Kind::Topic, &[name], ""),
            "subscriptions" => aws(Kind::Subscription, &[text("topic"), text("id")], ":"),
            "platform_applications" => {
                aws(Kind::PlatformApplication, &[text("platform"), name], "/")
            }
            "platform_endpoints" => {
                let parts = [text("platform"), text("application"), text("id")];
                aws(Kind::PlatformEndpoint, &parts, "/")
            }
            "sms" => aws(Kind::Sms, &[], ""),
            "kinesis_settings" => aws(Kind::KinesisAccount, &[], ""),
            "data_streams" => aws(Kind::DataStream, &[name], ""),
            "table_schemas" => aws(Kind::TableSchema, &[text("database"), text("table")], "."),
            "delivery_streams" => aws(Kind::DeliveryStream, &[name], ""),
            _ => return None,
        })
    }

    /// The key of the setting that has it.
    pub(crate) fn key(&self) -> Option<&SettingKey> {
        match self {
            Target::Setting(key) | Target::TopicPermission(key, _) | Target::Aws(key) => Some(key),
            Target::Vhost(_) | Target::Topology(..) => None,
        }
    }

    /// The virtual host that it is in.
    pub(super) fn vhost(&self) -> Option<&Arc<str>> {
        match self {
            Target::Topology(vhost, _) => Some(vhost),
            _ => self.key().filter(|key| key.kind.is_of_vhost()).map(|key| &key.vhost),
        }
    }
}

/// The key of the setting that an entry of `section` defines.
pub(crate) fn key_of(section: &str, entry: &Value) -> Option<SettingKey> {
    Target::of(section, entry.as_object()?)?.key().cloned()
}
