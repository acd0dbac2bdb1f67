//! One attempt to deliver a stored message to a phone or a device.

use std::collections::BTreeMap;
use std::sync::Arc;

use isthmus_api::aws::ProviderFailures;
use isthmus_aws_mapping::Attribute;
use isthmus_model::{Delivery, SettingKey};
use isthmus_notify::push::{Content, Lifetime, Provider, Push, Sender};
use isthmus_notify::sms::{PhoneNumber, Sms};
use isthmus_notify::{Failure, Undelivered};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::application::{Application, ENABLED, PlatformArn};
use super::capture::capture;
use super::changes::apply_feedback;
use super::device::{Device, TOKEN};
use super::rate::Pace;
use super::sms::{self, Consent};
use super::{Recipient, settings};
use crate::common::head::{Head, uuid};
use crate::common::shared::Shared;
use crate::common::stats::{Discard, add};
use crate::sns::changes::Change;
use crate::sns::delivery::PLACE_TIMEOUT;
use crate::sns::notification::Notification;
use crate::sns::subscription::Protocol;

/// Requests that are under way to one provider at a time. Each has its own, so a slow one holds up
/// neither the others nor web hooks.
const REQUESTS_MAX: usize = 128;

const NO_CREDENTIALS: &str = "it has no credentials; definitions do not include them";

/// Why an attempt has not delivered its message.
pub(in crate::sns) enum Miss {
    /// Nothing was tried, so it does not count.
    Deferred,
    /// With the reason under which the message is discarded if the failure is permanent, and AWS's
    /// `FailureType`.
    Failed(Failure, Discard, &'static str),
}

impl Miss {
    fn permanent(reason: Discard, kind: &'static str, why: impl Into<String>) -> Miss {
        Miss::Failed(Failure::Permanent(why.into()), reason, kind)
    }

    fn invalid(why: String) -> Miss {
        Undelivered::Rejected(why).into()
    }
}

impl From<Failure> for Miss {
    fn from(failure: Failure) -> Miss {
        Miss::Failed(failure, Discard::Rejected, "DeliveryFailedPerm")
    }
}

impl From<Undelivered> for Miss {
    fn from(why: Undelivered) -> Miss {
        let (reason, kind) = match why {
            Undelivered::Expired => (Discard::Expired, "NotificationTTLExpired"),
            Undelivered::Gone(_) => (Discard::EndpointDisabled, "InvalidPlatformToken"),
            Undelivered::Rejected(_) => (Discard::Rejected, "InvalidNotification"),
            Undelivered::Temporary(_) | Undelivered::Credentials(_) => {
                return Failure::from(why).into();
            }
        };
        Miss::Failed(why.into(), reason, kind)
    }
}

/// What this node has for one revision of an application's credentials.
#[derive(Default)]
struct Link {
    revision: String,
    sender: Option<Arc<Sender>>,
    failures: Failures,
}

/// What has gone wrong at a provider since it last accepted a message.
#[derive(Clone, Default)]
struct Failures {
    credentials: Option<String>,
    in_a_row: u64,
    last_error: Option<String>,
}

impl Failures {
    fn note<T>(&mut self, result: &Result<T, Undelivered>) {
        match result {
            Ok(_) => *self = Failures::default(),
            Err(Undelivered::Credentials(why)) => self.credentials = Some(why.clone()),
            Err(Undelivered::Temporary(why) | Undelivered::Rejected(why)) => {
                self.in_a_row += 1;
                self.last_error = Some(why.clone());
            }
            // These concern one recipient or message.
            Err(Undelivered::Gone(_) | Undelivered::Expired) => {}
        }
    }

    fn report(&self, name: &str) -> Option<ProviderFailures> {
        (self.credentials.is_some() || self.in_a_row > 0).then(|| ProviderFailures {
            name: name.to_owned(),
            credentials_error: self.credentials.clone(),
            failures_in_a_row: self.in_a_row,
            error: self.last_error.clone(),
        })
    }
}

/// The connections to providers, and how they are doing.
pub(super) struct Providers {
    links: Mutex<BTreeMap<SettingKey, Link>>,
    sms_failures: Mutex<Failures>,
    sms_requests: Semaphore,
    /// By [`Provider`].
    push_requests: [Semaphore; 3],
}

impl Default for Providers {
    fn default() -> Providers {
        Providers {
            links: Mutex::default(),
            sms_failures: Mutex::default(),
            sms_requests: Semaphore::new(REQUESTS_MAX),
            push_requests: std::array::from_fn(|_| Semaphore::new(REQUESTS_MAX)),
        }
    }
}

impl Providers {
    fn with_link<T>(&self, application: &Application, act: impl FnOnce(&mut Link) -> T) -> T {
        let mut links = self.links.lock();
        let link = links.entry(application.key.clone()).or_default();
        if link.revision != application.revision {
            *link = Link { revision: application.revision.clone(), ..Link::default() };
        }
        act(link)
    }

    fn requests(&self, provider: Provider) -> &Semaphore {
        &self.push_requests[provider as usize]
    }

    /// Closes the connections of deleted applications, and forgets their keys.
    pub(super) fn retain(&self, exists: impl Fn(&SettingKey) -> bool) {
        self.links.lock().retain(|key, _| exists(key));
    }
}

fn failures_of(shared: &Shared, application: &Application) -> Failures {
    if !application.has_credentials() && !shared.sns().options.mobile.capture {
        return Failures { credentials: Some(NO_CREDENTIALS.to_owned()), ..Failures::default() };
    }
    let links = shared.sns().mobile.providers.links.lock();
    let link = links.get(&application.key).filter(|link| link.revision == application.revision);
    link.map(|link| link.failures.clone()).unwrap_or_default()
}

/// Why an application cannot send because of its credentials.
pub(super) fn credentials_problem(shared: &Shared, application: &Application) -> Option<String> {
    failures_of(shared, application).credentials
}

/// The providers whose last request failed, for the health model.
pub(in crate::sns) fn failing_providers(shared: &Shared) -> Vec<ProviderFailures> {
    let sms = shared.sns().mobile.providers.sms_failures.lock().report("SMS");
    let now = settings(shared);
    let applications = Application::all(&now).filter_map(|application| {
        let SettingKey { vhost, name, .. } = &application.key;
        let failures = failures_of(shared, &application);
        failures.report(&format!("the platform application {name} in {vhost}"))
    });
    sms.into_iter().chain(applications).collect()
}

/// The names and values of the attributes that are not binary.
pub(super) fn texts<'a>(all: &'a [Attribute<'_>]) -> impl Iterator<Item = (&'a str, &'a str)> {
    all.iter().filter_map(|attribute| Some((&*attribute.name, attribute.text()?)))
}

/// Runs `request` once one of `places` is free.
async fn in_place<T>(
    places: &Semaphore,
    request: impl Future<Output = Result<T, Undelivered>>,
) -> Result<Result<T, Undelivered>, Miss> {
    let _place = timeout(PLACE_TIMEOUT, places.acquire()).await.map_err(|_| Miss::Deferred)?;
    Ok(request.await)
}

/// A message that was taken from an outbox.
pub(super) struct Attempt<'a> {
    pub(super) shared: &'a Shared,
    pub(super) vhost: &'a Arc<str>,
    pub(super) run: &'a Delivery,
    /// That of its topic, which an SMS begins with.
    pub(super) display_name: Option<&'a str>,
    /// `None` for a direct publish, which has passed the rate limit already.
    pub(super) pace: Option<&'a Pace>,
}

impl Attempt<'_> {
    pub(super) async fn send(&self, to: &Recipient) -> Result<(), Miss> {
        // Another node, or this one after a restart, may have the setting.
        self.shared.sns().options.mobile.check_provider(to).map_err(Failure::Temporary)?;
        let message = Notification::of(self.run, 0, self.shared);
        match to {
            Recipient::Phone(number) => self.send_sms(&message, number).await,
            Recipient::Device(arn) => self.send_push(&message, arn).await,
        }
    }

    async fn send_sms(&self, message: &Notification<'_>, to: &PhoneNumber) -> Result<(), Miss> {
        let (shared, now, id) = (self.shared, settings(self.shared), uuid(&message.id));
        let opted_out =
            || Miss::permanent(Discard::OptedOut, "OptedOut", format!("{to} has opted out"));
        if Consent::of(&now, self.vhost, to).is_opted_out {
            return Err(opted_out());
        }
        let (text, attributes) = message.content(Protocol::Sms);
        let text = self.display_name.map_or(text.to_string(), |name| format!("{name}> {text}"));
        let set = sms::attributes_of(&now, self.vhost);
        let defaults = sms::DEFAULTS.map(|(name, of)| Some((of, set.get(name)?.as_str())));
        let attributes = defaults.into_iter().flatten().chain(texts(&attributes));
        let sms = Sms::new(id.clone(), to.clone(), text, attributes).map_err(Miss::invalid)?;
        if self.pace.is_some_and(|pace| !pace.admits(shared)) {
            return Err(Miss::Deferred);
        }
        let (options, providers) = (&shared.sns().options.mobile, &shared.sns().mobile.providers);
        let Some(provider) = options.sms.as_ref().filter(|_| !options.capture) else {
            return Ok(capture(shared, self.vhost, "sms", &id, sms.to_json()).await?);
        };
        let result = in_place(&providers.sms_requests, provider.send(&sms)).await?;
        providers.sms_failures.lock().note(&result);
        if let Err(Undelivered::Gone(_)) = result {
            let change = Change::begin(shared, None).await;
            // If this fails, the gateway refuses the next message, too.
            sms::opt_out(shared, change, self.vhost, to).await.ok();
            return Err(opted_out());
        }
        result?;
        add(&shared.counts.sns_sms_sent, 1);
        Ok(())
    }

    async fn send_push(&self, message: &Notification<'_>, to: &PlatformArn) -> Result<(), Miss> {
        let (shared, now) = (self.shared, settings(self.shared));
        let missing =
            || Miss::permanent(Discard::Rejected, "EndpointDeleted", "the endpoint does not exist");
        let application =
            Application::find(&now, self.vhost, &to.application).ok_or_else(missing)?;
        let device = Device::find(&now, &application, &to.endpoint_id).ok_or_else(missing)?;
        if !device.is_enabled() || !application.is_enabled() {
            let what = if device.is_enabled() { "platform application" } else { "endpoint" };
            let why = format!("the {what} is disabled");
            return Err(Miss::permanent(Discard::EndpointDisabled, "EndpointDisabled", why));
        }
        let (text, attributes) = message.content(Protocol::Application);
        let head = Head::of(&self.run.batch, &self.run.batch.records[self.run.record as usize]);
        let payload = to.platform.keys().find_map(|key| head?.variant(key));
        let content = payload.map_or(Content::Text(&text), Content::Payload);
        let push = Push::new(to.platform, content, texts(&attributes)).map_err(Miss::invalid)?;
        let is_retry = self.run.delivery_count > 0;
        let lifetime = push.lifetime(message.sent_ms, shared.env.now_ms(), is_retry)?;
        if shared.sns().options.mobile.capture {
            let mut record = push.to_json(device.token(), lifetime);
            record["to"] = application.endpoint_arn(device.id()).into();
            return Ok(capture(shared, self.vhost, "push", &uuid(&message.id), record).await?);
        }
        self.transmit(&application, &device, &push, lifetime).await
    }

    async fn transmit(
        &self,
        application: &Application,
        device: &Device,
        push: &Push,
        lifetime: Lifetime,
    ) -> Result<(), Miss> {
        let (shared, providers) = (self.shared, &self.shared.sns().mobile.providers);
        let request = async {
            let sender = self.sender(application).map_err(Undelivered::Credentials)?;
            sender.send(push, device.token(), lifetime, shared.env.now_s()).await
        };
        let result = in_place(providers.requests(application.platform.provider()), request).await?;
        // An attempt with earlier credentials says nothing about the present ones.
        if let Some(link) = providers.links.lock().get_mut(&application.key)
            && link.revision == application.revision
        {
            link.failures.note(&result);
        }
        match &result {
            Ok(Some(token)) => apply_feedback(shared, application, device, (TOKEN, token)).await,
            Err(Undelivered::Gone(_)) => {
                apply_feedback(shared, application, device, (ENABLED, "false")).await;
            }
            Ok(None) | Err(_) => {}
        }
        result?;
        add(&shared.counts.sns_push_sent, 1);
        Ok(())
    }

    fn sender(&self, application: &Application) -> Result<Arc<Sender>, String> {
        let (sns, keys) = (self.shared.sns(), &self.shared.keys);
        sns.mobile.providers.with_link(application, |link| {
            if let Some(sender) = &link.sender {
                return Ok(Arc::clone(sender));
            }
            let secrets =
                application.secrets(&**keys).ok_or(match application.has_credentials() {
                    true => "the key ring cannot decrypt its credentials",
                    false => NO_CREDENTIALS,
                })?;
            let push = sns.options.mobile.push_for(application.platform);
            let push = push.ok_or("its provider is not enabled")?;
            let sender = push.sender(application.platform, application.login(&secrets)?)?;
            Ok(Arc::clone(link.sender.insert(Arc::new(sender))))
        })
    }
}
