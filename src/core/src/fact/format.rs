//! The format that each fact needs. The dispatcher proposes none that the log cannot hold yet.

use isthmus_model::{ExchangeKind, Lifetime, SettingKind};

use crate::clients::ClientChange;
use crate::stream::StreamChange;
use crate::{FORMAT_6, FORMAT_NEWEST, Fact};

impl Fact {
    /// The oldest format, from 6 on, whose releases can apply it. The contents of messages and
    /// settings are checked where clients can still be refused.
    ///
    /// Nothing here is a wildcard, so that each new variant must be given its format.
    pub fn format(&self) -> u32 {
        match self {
            Fact::Client { change: ClientChange::Opened { will: Some(will), .. }, .. }
                if will.keep_alive_s > 0 =>
            {
                crate::FORMAT_NEWEST
            }
            Fact::Reads { .. }
            | Fact::Format { .. }
            | Fact::Term(_)
            | Fact::DeclareVhost(_)
            | Fact::DeleteExchange { .. }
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
            | Fact::Retain { .. }
            | Fact::RemoveRetained { .. }
            | Fact::Lease { .. }
            | Fact::EndLease { .. }
            | Fact::FirstTaken { .. }
            | Fact::MoveOn { .. }
            | Fact::QueueAttributes { .. }
            | Fact::RememberAnswers { .. }
            | Fact::ForgetAnswers { .. }
            | Fact::Annotate { .. }
            | Fact::Branch { .. }
            | Fact::Salt(_)
            | Fact::EarlierSalt { .. }
            | Fact::Deleting { .. }
            | Fact::PageIndex(_)
            | Fact::Calendar(_)
            | Fact::FanOut(_)
            | Fact::Place { .. }
            | Fact::Copy(_)
            | Fact::Promote { .. }
            | Fact::Watermark { .. }
            | Fact::Recall(_)
            | Fact::Trash { .. } => FORMAT_6,
            Fact::CopyStream { .. } | Fact::Creator { .. } => FORMAT_NEWEST,
            Fact::DeclareQueue { def, .. } => match def.lifetime {
                Lifetime::Durable => FORMAT_6,
                Lifetime::Volatile | Lifetime::Exclusive(_) => FORMAT_NEWEST,
            },
            Fact::DeclareExchange { def, .. } => exchange_format(def.kind),
            Fact::Setting { key, .. } => setting_format(key.kind),
            Fact::Stream { change, .. } => match **change {
                StreamChange::Trim { .. }
                | StreamChange::Offset { .. }
                | StreamChange::Publisher { .. }
                | StreamChange::Layout { .. }
                | StreamChange::Control { .. }
                | StreamChange::End { .. }
                | StreamChange::Segment { .. }
                | StreamChange::Timelines { .. }
                | StreamChange::Times { .. } => FORMAT_6,
            },
        }
    }
}

fn exchange_format(kind: ExchangeKind) -> u32 {
    use ExchangeKind::{
        ConsistentHash, Deduplication, Direct, Fanout, Headers, JmsTopic, LocalRandom, ModulusHash,
        Random, Topic,
    };
    match kind {
        Direct | Fanout | Topic | Headers | ConsistentHash | Deduplication | JmsTopic
        | ModulusHash | Random | LocalRandom => FORMAT_6,
    }
}

fn setting_format(kind: SettingKind) -> u32 {
    match kind {
        SettingKind::Behaviour
        | SettingKind::User
        | SettingKind::Permission
        | SettingKind::TopicPermission
        | SettingKind::UserLimit
        | SettingKind::VhostLimit
        | SettingKind::Policy
        | SettingKind::OperatorPolicy
        | SettingKind::Parameter
        | SettingKind::VhostProperties
        | SettingKind::GlobalParameter
        | SettingKind::ComponentParameter
        | SettingKind::KeyRing
        | SettingKind::AccessKey
        | SettingKind::Topic
        | SettingKind::Subscription
        | SettingKind::IdentityPolicy
        | SettingKind::Role
        | SettingKind::PlatformApplication
        | SettingKind::PlatformEndpoint
        | SettingKind::Sms
        | SettingKind::ShardMap
        | SettingKind::DataStream
        | SettingKind::KinesisAccount
        | SettingKind::DeliveryStream
        | SettingKind::TableSchema
        | SettingKind::Progress => FORMAT_6,
    }
}
