//! The format that introduced each fact. The dispatcher proposes none that the log cannot hold yet.

use isthmus_model::{Behaviour, ExchangeKind, SettingKey, SettingKind};

use crate::stream::StreamChange;
use crate::{FORMAT_3, FORMAT_4, FORMAT_5, FORMAT_6, FORMAT_FIRST, Fact};

impl Fact {
    /// The oldest format whose releases can apply it. The contents of messages and settings are
    /// checked where clients can still be refused.
    pub fn format(&self) -> u32 {
        match self {
            // These negotiate the format, so they are encoded for all releases.
            Fact::Reads { .. } | Fact::Format { .. } => FORMAT_FIRST,
            Fact::Term(_)
            | Fact::DeclareVhost(_)
            | Fact::DeleteExchange { .. }
            | Fact::DeclareQueue { .. }
            | Fact::DeleteQueue { .. }
            | Fact::Bind { .. }
            | Fact::Unbind { .. }
            | Fact::Enqueue { .. }
            | Fact::Settle { .. }
            | Fact::Count { .. }
            | Fact::Move { .. }
            | Fact::QueueState { .. }
            | Fact::Restore { .. }
            | Fact::DeleteVhost(_)
            | Fact::Remember { .. }
            | Fact::Forget { .. }
            | Fact::NextQueue(_)
            | Fact::Logged { .. }
            | Fact::Page(_)
            | Fact::Paged { .. }
            | Fact::Members(_)
            | Fact::EntryNumber(_)
            | Fact::Client { .. }
            | Fact::Retain { publisher: None, .. }
            | Fact::RemoveRetained { .. } => FORMAT_FIRST,
            Fact::Lease { .. }
            | Fact::EndLease { .. }
            | Fact::FirstTaken { .. }
            | Fact::MoveOn { .. }
            | Fact::QueueAttributes { .. }
            | Fact::RememberAnswers { .. }
            | Fact::ForgetAnswers { .. }
            | Fact::Annotate { .. }
            | Fact::Branch { .. } => FORMAT_3,
            Fact::Salt(_)
            | Fact::EarlierSalt { .. }
            | Fact::Deleting { .. }
            | Fact::PageIndex(_) => FORMAT_4,
            Fact::Calendar(_) | Fact::FanOut(_) | Fact::Place { .. } | Fact::Copy(_) => FORMAT_5,
            Fact::Promote { .. }
            | Fact::Watermark { .. }
            | Fact::Retain { .. }
            | Fact::Recall(_)
            | Fact::Trash { .. } => FORMAT_6,
            Fact::DeclareExchange { def, .. } if !def.durable => FORMAT_5,
            Fact::DeclareExchange { def, .. } => exchange_format(def.kind),
            // Removing an unknown flag changes nothing.
            Fact::Setting { key, value: None } if key.kind == SettingKind::Behaviour => FORMAT_4,
            Fact::Setting { key, .. } => setting_format(key),
            Fact::Stream { change, .. } => match **change {
                StreamChange::Trim { .. }
                | StreamChange::Offset { .. }
                | StreamChange::Publisher { .. }
                | StreamChange::Layout { .. }
                | StreamChange::Control { .. }
                | StreamChange::End { .. }
                | StreamChange::Segment { .. } => FORMAT_4,
                StreamChange::Timelines { .. } | StreamChange::Times { .. } => FORMAT_5,
            },
        }
    }
}

pub(crate) fn exchange_format(kind: ExchangeKind) -> u32 {
    use ExchangeKind::{
        ConsistentHash, Deduplication, Direct, Fanout, Headers, JmsTopic, LocalRandom, ModulusHash,
        Random, Topic,
    };
    match kind {
        Direct | Fanout | Topic | Headers | ConsistentHash | Deduplication => FORMAT_FIRST,
        JmsTopic | ModulusHash | Random | LocalRandom => FORMAT_4,
    }
}

fn setting_format(key: &SettingKey) -> u32 {
    match key.kind {
        SettingKind::User
        | SettingKind::Permission
        | SettingKind::TopicPermission
        | SettingKind::UserLimit
        | SettingKind::VhostLimit
        | SettingKind::Policy
        | SettingKind::OperatorPolicy
        | SettingKind::Parameter => FORMAT_FIRST,
        SettingKind::VhostProperties
        | SettingKind::GlobalParameter
        | SettingKind::ComponentParameter
        | SettingKind::KeyRing
        | SettingKind::AccessKey
        | SettingKind::Topic
        | SettingKind::Subscription
        | SettingKind::IdentityPolicy
        | SettingKind::Role => FORMAT_3,
        SettingKind::PlatformApplication
        | SettingKind::PlatformEndpoint
        | SettingKind::Sms
        | SettingKind::ShardMap
        | SettingKind::DataStream
        | SettingKind::KinesisAccount
        | SettingKind::DeliveryStream
        | SettingKind::TableSchema
        | SettingKind::Progress => FORMAT_4,
        SettingKind::Behaviour => Behaviour::named(&key.name).map_or(FORMAT_4, Behaviour::format),
    }
}
