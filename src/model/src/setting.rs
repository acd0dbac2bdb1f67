//! What operators define beside queues and exchanges, replicated like them.

use std::fmt;
use std::sync::Arc;

/// Kinds of settings. Their numbers are in the log: never renumbered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum SettingKind {
    /// A user: password hash and tags.
    User = 1,
    /// What a user may do in a virtual host; named by the user.
    Permission = 2,
    /// Which routing keys a user may use with which exchanges of a virtual host; named by the
    /// user.
    TopicPermission = 3,
    /// How many connections and channels a user may have, and how much he may publish.
    UserLimit = 4,
    /// How many connections and queues a virtual host may have, and how much may be published
    /// there; its name is empty.
    VhostLimit = 5,
    /// Options of the queues and exchanges whose names match.
    Policy = 6,
    /// As a policy, set by who runs the broker: it tightens, and cannot be overridden.
    OperatorPolicy = 7,
    /// What the broker remembers for itself.
    Parameter = 8,
    /// What operators say of a virtual host, as [`VHOST_PROTECTED`] and [`VHOST_QUEUE_TYPE`]; its name
    /// is empty.
    VhostProperties = 9,
    /// A parameter that belongs to no virtual host, kept for tools under `value`.
    GlobalParameter = 10,
    /// A parameter of a component in a virtual host ([`SettingKey::parameter`]), kept under `value`.
    ComponentParameter = 11,
    /// The keys that all nodes share, encrypted; its name is empty.
    KeyRing = 12,
    /// An access key of a user, for signed requests; its name is the key's id.
    AccessKey = 13,
    /// The attributes of an SNS topic.
    Topic = 14,
    /// A subscription to an SNS topic.
    Subscription = 15,
    /// An IAM policy of a user or a role.
    IdentityPolicy = 16,
    /// An IAM role.
    Role = 17,
    /// An enabled behaviour flag of releases 0.3 to 0.5. Only upgrades read and write it.
    Behaviour = 18,
    /// A platform application of SNS: the credentials for one push service.
    PlatformApplication = 19,
    /// A device that is registered with a platform application.
    PlatformEndpoint = 20,
    /// The SMS attributes of a virtual host, or a phone number that has opted out there.
    Sms = 21,
    /// The [shards](crate::shards::ShardMap) of a super stream. Only stream commands set it, and it
    /// is deleted with the exchange.
    ShardMap = 22,
    /// The Kinesis attributes of a super stream. It is deleted with the exchange.
    DataStream = 23,
    /// The Kinesis settings of a virtual host; its name is empty.
    KinesisAccount = 24,
    /// A delivery stream of Firehose.
    DeliveryStream = 25,
    /// The columns of a table, for the Parquet files of Firehose.
    TableSchema = 26,
    /// How far a leader service has got. It is state, and not part of the definitions.
    Progress = 27,
}

/// The field of [`SettingKind::VhostLimit`] with the storage quota.
pub const MAX_BYTES: &str = "max-bytes";

/// The field of [`SettingKind::VhostProperties`] that is true if the virtual host must not be deleted.
pub const VHOST_PROTECTED: &str = "protected_from_deletion";

/// The field of [`SettingKind::VhostProperties`] with the type of queues that are declared without one.
pub const VHOST_QUEUE_TYPE: &str = "default_queue_type";

/// Stands between component and name in the key of a parameter. Components have no control characters.
const COMPONENT_END: char = '\n';

impl SettingKind {
    /// Every kind, in the order of their numbers.
    pub const ALL: [SettingKind; 27] = [
        SettingKind::User,
        SettingKind::Permission,
        SettingKind::TopicPermission,
        SettingKind::UserLimit,
        SettingKind::VhostLimit,
        SettingKind::Policy,
        SettingKind::OperatorPolicy,
        SettingKind::Parameter,
        SettingKind::VhostProperties,
        SettingKind::GlobalParameter,
        SettingKind::ComponentParameter,
        SettingKind::KeyRing,
        SettingKind::AccessKey,
        SettingKind::Topic,
        SettingKind::Subscription,
        SettingKind::IdentityPolicy,
        SettingKind::Role,
        SettingKind::Behaviour,
        SettingKind::PlatformApplication,
        SettingKind::PlatformEndpoint,
        SettingKind::Sms,
        SettingKind::ShardMap,
        SettingKind::DataStream,
        SettingKind::KinesisAccount,
        SettingKind::DeliveryStream,
        SettingKind::TableSchema,
        SettingKind::Progress,
    ];

    /// The kind of a stored number.
    pub fn from_number(number: u8) -> Option<SettingKind> {
        SettingKind::ALL.into_iter().find(|kind| *kind as u8 == number)
    }

    /// Whether settings of this kind belong to a virtual host, and go with it.
    pub fn is_of_vhost(self) -> bool {
        !matches!(
            self,
            SettingKind::User
                | SettingKind::UserLimit
                | SettingKind::Parameter
                | SettingKind::GlobalParameter
                | SettingKind::KeyRing
                | SettingKind::AccessKey
                | SettingKind::IdentityPolicy
                | SettingKind::Behaviour
        )
    }
}

/// Names a setting.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SettingKey {
    /// Which kind.
    pub kind: SettingKind,
    /// Its virtual host; empty if the kind belongs to none.
    pub vhost: Arc<str>,
    /// Its name, unique in its kind and virtual host.
    pub name: Arc<str>,
}

impl SettingKey {
    /// The setting `name` of a kind that belongs to no virtual host.
    pub fn global(kind: SettingKind, name: &str) -> SettingKey {
        SettingKey { kind, vhost: "".into(), name: name.into() }
    }

    /// The setting `name` of virtual host `vhost`.
    pub fn of_vhost(kind: SettingKind, vhost: &str, name: &str) -> SettingKey {
        SettingKey { kind, vhost: vhost.into(), name: name.into() }
    }

    /// The parameter `name` of `component` in virtual host `vhost`.
    pub fn parameter(vhost: &str, component: &str, name: &str) -> SettingKey {
        let name = format!("{component}{COMPONENT_END}{name}");
        SettingKey::of_vhost(SettingKind::ComponentParameter, vhost, &name)
    }

    /// The component of a parameter, and its name there.
    pub fn component_and_name(&self) -> Option<(&str, &str)> {
        let is_parameter = self.kind == SettingKind::ComponentParameter;
        self.name.split_once(COMPONENT_END).filter(|_| is_parameter)
    }
}

impl fmt::Display for SettingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} '{}'", self.kind, self.name)?;
        if self.kind.is_of_vhost() {
            write!(f, " of vhost '{}'", self.vhost)?;
        }
        Ok(())
    }
}
