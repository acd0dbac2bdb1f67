//! The SMS attributes of a virtual host, and the phone numbers that have opted out there.

use isthmus_broker::Settings;
use isthmus_model::{SettingKey, SettingKind, Table, Value};
use isthmus_notify::sms::{PhoneNumber, SENDER_ID, SMS_TYPE, check_attribute};

use super::grants::Reach;
use super::{Page, page, settings};
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;
use crate::sns::actor::Actor;
use crate::sns::attributes::{self, Attributes};
use crate::sns::changes::Change;
use crate::sns::invalid;

/// The attributes that give a message attribute its default.
pub(super) const DEFAULTS: [(&str, &str); 2] =
    [("DefaultSenderID", SENDER_ID), ("DefaultSMSType", SMS_TYPE)];

/// OptInPhoneNumber works once in this many seconds for a number: 30 days.
const OPT_IN_EVERY_S: i64 = 30 * 86_400;

fn attributes_key(vhost: &str) -> SettingKey {
    SettingKey::of_vhost(SettingKind::Sms, vhost, "attributes")
}

pub(super) fn attributes_of(settings: &Settings, vhost: &str) -> Attributes {
    let table = settings.get(&attributes_key(vhost));
    table.and_then(|table| attributes::from_table(table, "attributes")).unwrap_or_default()
}

/// The setting that stores `old` with `changes`.
pub(super) fn attributes_setting(
    vhost: &str,
    old: &Attributes,
    changes: &Attributes,
) -> Result<(SettingKey, Option<Table>), Error> {
    let new = attributes::changed(old, changes, &check)?;
    let table = (!new.is_empty()).then(|| attributes::to_table(&[], &[("attributes", &new)]));
    Ok((attributes_key(vhost), table))
}

fn check(name: &str, value: &str) -> Result<String, Error> {
    let wrong = |text: String| Error::new(Code::INVALID_PARAMETER, text);
    let default = DEFAULTS.into_iter().find(|(known, _)| *known == name);
    let checked = match (name, default) {
        (_, Some((_, attribute))) => check_attribute(attribute, value),
        ("MonthlySpendLimit", _) => {
            Err("this broker knows no prices; limit SMS with aws.sns.sms.messages_per_minute")
        }
        ("DeliveryStatusIAMRole", _) => {
            Err("this broker does not write delivery logs to CloudWatch")
        }
        ("UsageReportS3Bucket", _) => Err("this broker does not write usage reports"),
        // It has no effect without the role, as at AWS.
        ("DeliveryStatusSuccessSamplingRate", _) => {
            value.parse().ok().filter(|rate: &u8| *rate <= 100).map(drop).ok_or("must be 0 to 100")
        }
        _ => return Err(wrong(format!("{name} is not a valid attribute"))),
    };
    match checked {
        Err(why) if !value.is_empty() => Err(wrong(format!("{name} is invalid: {why}"))),
        _ => Ok(value.to_owned()),
    }
}

pub(super) fn phone_number(text: &str) -> Result<PhoneNumber, Error> {
    PhoneNumber::parse(text)
        .ok_or_else(|| invalid("PhoneNumber Reason: input incorrectly formatted"))
}

/// What is stored about a phone number. The setting's name is the number.
#[derive(Clone, Copy, Default)]
pub(super) struct Consent {
    pub(super) is_opted_out: bool,
    /// When OptInPhoneNumber last had an effect, in seconds since 1970.
    opted_in_s: i64,
}

impl Consent {
    /// With `+` for the number, what the keys of all numbers begin with.
    pub(super) fn key(vhost: &str, number: &str) -> SettingKey {
        SettingKey::of_vhost(SettingKind::Sms, vhost, number)
    }

    pub(super) fn read(table: &Table) -> Consent {
        Consent {
            is_opted_out: table.get("opted_out") == Some(&Value::Bool(true)),
            opted_in_s: table.get("opted_in_s").and_then(Value::as_i64).unwrap_or(0),
        }
    }

    pub(super) fn of(settings: &Settings, vhost: &str, number: &PhoneNumber) -> Consent {
        let table = settings.get(&Consent::key(vhost, number.reveal()));
        table.map(|table| Consent::read(table)).unwrap_or_default()
    }

    fn setting(self, vhost: &str, number: &PhoneNumber) -> (SettingKey, Option<Table>) {
        let table = Table(vec![
            ("opted_out".to_owned(), Value::Bool(self.is_opted_out)),
            ("opted_in_s".to_owned(), Value::Int(self.opted_in_s)),
        ]);
        (Consent::key(vhost, number.reveal()), Some(table))
    }
}

/// The setting that opts a number out; `None` if it has opted out already.
pub(super) fn opt_out_setting(
    settings: &Settings,
    vhost: &str,
    number: &PhoneNumber,
) -> Option<(SettingKey, Option<Table>)> {
    let old = Consent::of(settings, vhost, number);
    (!old.is_opted_out).then(|| Consent { is_opted_out: true, ..old }.setting(vhost, number))
}

pub(super) async fn opt_out(
    shared: &Shared,
    change: Change<'_>,
    vhost: &str,
    number: &PhoneNumber,
) -> Result<(), Error> {
    change.write(Vec::from_iter(opt_out_setting(&settings(shared), vhost, number))).await
}

impl Actor<'_> {
    /// IAM has no resource for SMS.
    pub(super) async fn check_sms(&self, reach: Reach<'_>) -> Result<(), Error> {
        self.check_policies("*", None, &[]).await?;
        self.rights().may_manage(reach)
    }

    pub(super) async fn sms_attributes(&self) -> Result<Attributes, Error> {
        self.check_sms(Reach::Sms).await?;
        Ok(attributes_of(&settings(self.shared), &self.vhost))
    }

    pub(super) async fn set_sms_attributes(&self, changes: &Attributes) -> Result<(), Error> {
        let change = self.begin_change().await;
        let old = self.sms_attributes().await?;
        change.write(vec![attributes_setting(&self.vhost, &old, changes)?]).await
    }

    pub(super) async fn consent(&self, number: &PhoneNumber) -> Result<Consent, Error> {
        self.check_sms(Reach::Phone(number)).await?;
        Ok(Consent::of(&settings(self.shared), &self.vhost, number))
    }

    pub(super) async fn opted_out(&self, token: Option<&str>) -> Result<Page<String>, Error> {
        self.check_sms(Reach::Sms).await?;
        let rights = self.rights();
        page(&settings(self.shared), &Consent::key(&self.vhost, "+"), token, |key, table| {
            rights.may_manage(Reach::Phone(&PhoneNumber::parse(&key.name)?)).ok()?;
            Consent::read(table).is_opted_out.then(|| key.name.to_string())
        })
    }

    pub(super) async fn opt_out(&self, number: &PhoneNumber) -> Result<(), Error> {
        self.check_sms(Reach::Phone(number)).await?;
        opt_out(self.shared, self.begin_change().await, &self.vhost, number).await
    }

    /// The management API records what the recipient has asked for, so it may do that at any time.
    pub(super) async fn opt_in(&self, number: &PhoneNumber) -> Result<(), Error> {
        let change = self.begin_change().await;
        let (old, now_s) = (self.consent(number).await?, self.shared.env.now_s());
        if self.call.is_none() {
            return change.write(vec![(Consent::key(&self.vhost, number.reveal()), None)]).await;
        }
        if !old.is_opted_out {
            return Ok(());
        }
        if now_s - old.opted_in_s < OPT_IN_EVERY_S {
            return Err(invalid(
                "PhoneNumber Reason: a number can be opted in only once in 30 days",
            ));
        }
        let new = Consent { is_opted_out: false, opted_in_s: now_s };
        change.write(vec![new.setting(&self.vhost, number)]).await
    }
}
