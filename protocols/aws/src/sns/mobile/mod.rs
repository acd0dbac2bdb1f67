//! SMS and mobile push.
//!
//! - **What is stored**: each platform `application` and each `device` (a platform endpoint) is a
//!   setting, as are the attributes and opt-outs of `sms`. `definitions` exports and imports them.
//! - **Requests** come from SDKs (`operations`, `publish`) and from the management API
//!   (`management`). They make their `changes` as far as the configuration's `grants` allow.
//! - **Delivery**: a direct publish waits in an `outbox`, and a topic's message in that of its
//!   subscription. `sending` makes one attempt, within the `rate` of SMS, or hands it to `capture`.
//!   Applications report `events` to topics.

mod application;
mod capture;
mod changes;
mod definitions;
mod device;
mod events;
mod grants;
mod management;
mod operations;
mod outbox;
mod publish;
mod rate;
mod rows;
mod sending;
mod sms;
mod subscriptions;

use std::ops::Deref;
use std::sync::Arc;

use isthmus_broker::Settings;
use isthmus_model::{SettingKey, Table};
use isthmus_notify::push::{Platform, PushProviders};
use isthmus_notify::sms::{PhoneNumber, SmsProvider};
use parking_lot::Mutex;

pub(super) use self::capture::capture_mail;
pub(crate) use self::changes::renew_secrets;
pub use self::definitions::{MobileErrors, MobileSections, preview_mobile_definitions};
pub(crate) use self::definitions::{export, import, preview};
pub use self::grants::Grant;
pub(super) use self::operations::operate;
pub(crate) use self::outbox::DirectDeliveries;
pub(super) use self::publish::{is_direct, publish};
pub(super) use self::rate::Pace;
pub(super) use self::sending::{Miss, failing_providers};
pub(super) use self::subscriptions::{
    check_subscriber, check_subscription, normalized, notify, push_provider, relocated, validate,
};
use super::invalid;
use super::page_token;
use crate::common::error::Error;
use crate::common::shared::Shared;

/// What the names of the outboxes of direct publishes, and of the capture queues, begin with.
pub(super) const QUEUE_PREFIX: &str = isthmus_model::internal::SNS_MOBILE_PREFIX;

/// Items of a list in one response.
const PAGE: usize = 100;

/// The settings of SMS and mobile push. By default there is no provider and no grant.
#[derive(Default)]
pub struct MobileOptions {
    /// Whether SMS, push and mail go to queues, and not to any provider.
    pub capture: bool,
    /// Sends SMS.
    pub sms: Option<SmsProvider>,
    /// The rate limit of SMS.
    pub sms_per_minute: usize,
    /// Sends push notifications.
    pub push: Option<PushProviders>,
    /// Who may use them.
    pub grants: Vec<Grant>,
}

impl MobileOptions {
    fn push_for(&self, platform: Platform) -> Option<&PushProviders> {
        self.push.as_ref().filter(|push| push.enabled.contains(&platform.provider()))
    }

    /// # Errors
    /// Which setting this node lacks to send to `recipient`.
    fn check_provider(&self, recipient: &Recipient) -> Result<(), String> {
        let missing = match recipient {
            _ if self.capture => return Ok(()),
            Recipient::Phone(_) if self.sms.is_none() => {
                "SMS needs the setting aws.sns.sms.gateway or aws.sns.sms.region".to_owned()
            }
            Recipient::Device(arn) if self.push_for(arn.platform).is_none() => {
                let (platform, provider) = (arn.platform.name(), arn.platform.provider().name());
                format!("{platform} needs \"{provider}\" in the setting aws.sns.push.providers")
            }
            Recipient::Phone(_) | Recipient::Device(_) => return Ok(()),
        };
        Err(format!("{missing}, or aws.sns.capture = true for development"))
    }
}

/// The state of SMS and mobile push on this node.
#[derive(Default)]
pub(super) struct Mobile {
    tokens: Mutex<device::TokenIndex>,
    providers: sending::Providers,
    sms_rate: rate::Limiter,
    outboxes: outbox::Outboxes,
}

/// Whom a message is for.
enum Recipient {
    Phone(PhoneNumber),
    Device(application::PlatformArn),
}

impl Recipient {
    /// Reads a phone number, or the ARN of a platform endpoint.
    fn parse(text: &str) -> Option<Recipient> {
        let device = || application::PlatformArn::of_endpoint(text, "").ok().map(Recipient::Device);
        PhoneNumber::parse(text).map(Recipient::Phone).or_else(device)
    }

    fn reach(&self) -> grants::Reach<'_> {
        match self {
            Recipient::Phone(number) => grants::Reach::Phone(number),
            Recipient::Device(arn) => grants::Reach::Application(&arn.application),
        }
    }
}

/// The settings, with every change that was answered.
fn settings(shared: &Shared) -> Settings {
    shared.broker.settings().borrow().clone()
}

/// The settings of the kind and the virtual host of `prefix` whose names begin with its name.
fn with_prefix(
    settings: &Settings,
    prefix: SettingKey,
) -> impl Iterator<Item = (&SettingKey, &Arc<Table>)> {
    let name = Arc::clone(&prefix.name);
    settings.starting_at(prefix).take_while(move |(key, _)| key.name.starts_with(&*name))
}

/// Part of a list. It may be short, and yet not the last.
struct Page<T> {
    items: Vec<T>,
    next_token: Option<String>,
}

/// What `read` keeps of up to [`PAGE`] settings [with a prefix](with_prefix), from `token` on.
fn page<T>(
    settings: &Settings,
    prefix: &SettingKey,
    token: Option<&str>,
    read: impl Fn(&SettingKey, &Table) -> Option<T>,
) -> Result<Page<T>, Error> {
    let rest = page_token::decode(token.unwrap_or_default());
    let rest = rest.and_then(|rest| String::from_utf8(rest).ok());
    let name = format!("{}{}", prefix.name, rest.ok_or_else(|| invalid("NextToken"))?);
    let mut all =
        settings.starting_at(SettingKey { name: name.into(), ..prefix.clone() }).map_while(
            |(key, table)| Some((key.name.strip_prefix(&*prefix.name)?, key, table.deref())),
        );
    let items = all.by_ref().take(PAGE).filter_map(|(_, key, table)| read(key, table)).collect();
    Ok(Page { items, next_token: all.next().map(|(rest, ..)| page_token::encode(rest)) })
}
