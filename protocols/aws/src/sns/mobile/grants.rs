//! Who may send SMS and push notifications.
//!
//! They cost money and reach people, so no permission pattern gives that right: `.*` is too common.

use isthmus_broker::User;
use isthmus_notify::push::Platform;
use isthmus_notify::sms::PhoneNumber;
use serde::Deserialize;

use super::MobileOptions;
use crate::common::error::{Code, Error};

/// An entry of `aws.sns.grants`. Every name in it may end in `*`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    users: Vec<String>,
    vhosts: Vec<String>,
    /// Phone numbers, with the plus sign.
    #[serde(default)]
    sms: Vec<String>,
    /// Platform applications, as `PLATFORM/NAME`.
    #[serde(default)]
    push: Vec<String>,
    /// Topics whose publishers need no grant to reach what these users have subscribed.
    #[serde(default)]
    open_topics: Vec<String>,
    #[serde(default)]
    read_captured: bool,
}

impl Grant {
    /// Extends a grant for `user` to `alias`.
    #[must_use]
    pub fn with_alias(mut self, user: &str, alias: &str) -> Grant {
        if is_among(&self.users, user) {
            self.users.push(alias.to_owned());
        }
        self
    }

    /// # Errors
    /// The first entry that can match nothing.
    pub fn check(&self) -> Result<(), String> {
        let wrong = |all: &[String], key: &str, example: &str, is_valid: fn(&str, bool) -> bool| {
            let is_wrong = |entry: &&String| {
                let start = entry.strip_suffix('*');
                *entry != "*" && !is_valid(start.unwrap_or(entry), start.is_some())
            };
            let entry = all.iter().find(is_wrong)?;
            Some(format!("{key}: `{entry}` matches nothing; write it like {example}"))
        };
        let is_number = |text: &str, _| {
            text.strip_prefix('+').is_some_and(|digits| digits.bytes().all(|b| b.is_ascii_digit()))
        };
        let is_application = |text: &str, is_prefix: bool| match text.split_once('/') {
            Some((platform, _)) => Platform::from_name(platform).is_some(),
            None => is_prefix && Platform::NAMES.iter().any(|name| name.starts_with(text)),
        };
        let is_topic = |text: &str, _| !text.contains([':', '^', '$', '*']);
        let problem = wrong(&self.sms, "sms", "\"+15555550123\" or \"+49*\"", is_number)
            .or_else(|| wrong(&self.push, "push", "\"GCM/shop\" or \"APNS/*\"", is_application))
            .or_else(|| wrong(&self.open_topics, "open_topics", "\"alerts\"", is_topic));
        problem.map_or(Ok(()), Err)
    }

    fn covers(&self, reach: Reach<'_>) -> bool {
        match reach {
            Reach::Phone(number) => is_among(&self.sms, number.reveal()),
            Reach::Sms => !self.sms.is_empty(),
            Reach::Push => !self.push.is_empty(),
            Reach::Application(name) => is_among(&self.push, name),
            Reach::Captured => self.read_captured,
        }
    }
}

fn is_among(patterns: &[String], name: &str) -> bool {
    let fits = |pattern: &String| pattern.strip_suffix('*').is_some_and(|to| name.starts_with(to));
    patterns.iter().any(|pattern| pattern == name || fits(pattern))
}

/// What a grant is needed for.
#[derive(Clone, Copy)]
pub(super) enum Reach<'r> {
    Phone(&'r PhoneNumber),
    /// What all phone numbers of a virtual host share.
    Sms,
    /// Any platform application.
    Push,
    /// `PLATFORM/NAME`
    Application(&'r str),
    Captured,
}

/// The grants of a user in a virtual host.
pub(super) struct Rights<'r> {
    user: &'r str,
    grants: Vec<&'r Grant>,
    is_administrator: bool,
    captures: bool,
}

impl<'r> Rights<'r> {
    pub(super) fn of(options: &'r MobileOptions, user: &'r dyn User, vhost: &str) -> Rights<'r> {
        // LDAP and OAuth 2 may have users of the same names.
        let is_own = |grant: &&Grant| {
            user.is_internal()
                && is_among(&grant.users, user.name())
                && is_among(&grant.vhosts, vhost)
        };
        Rights {
            user: user.name(),
            grants: options.grants.iter().filter(is_own).collect(),
            is_administrator: user.tags().iter().any(|tag| tag == "administrator"),
            captures: options.capture,
        }
    }

    /// Administrators need a grant, too, unless nothing leaves the broker.
    fn is_exempt(&self) -> bool {
        self.is_administrator && self.captures
    }

    pub(super) fn may_send(&self, reach: Reach<'_>) -> Result<(), Error> {
        if self.is_exempt() || self.grants.iter().any(|grant| grant.covers(reach)) {
            return Ok(());
        }
        let what = match reach {
            Reach::Phone(number) => format!("SMS to {number}"),
            Reach::Sms => "SMS".to_owned(),
            Reach::Application(name) => format!("the platform application {name}"),
            Reach::Push => "platform applications".to_owned(),
            Reach::Captured => "captured messages".to_owned(),
        };
        let text =
            format!("User {} has no grant for {what}; add one to aws.sns.grants.", self.user);
        Err(Error::new(Code::AccessDenied, text))
    }

    pub(super) fn may_manage(&self, reach: Reach<'_>) -> Result<(), Error> {
        if self.is_administrator { Ok(()) } else { self.may_send(reach) }
    }

    /// Whether every publisher of `topic` may reach what this user has subscribed.
    pub(super) fn opens(&self, topic: &str, reach: Reach<'_>) -> bool {
        let opens = |grant: &&Grant| grant.covers(reach) && is_among(&grant.open_topics, topic);
        self.is_exempt() || self.grants.iter().any(opens)
    }
}
