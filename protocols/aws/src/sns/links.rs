//! The URLs in envelopes, which work without a signature: confirm, unsubscribe, the certificate.
//!
//! A token names a subscription and has its secret. Only the endpoint is ever sent one.

use std::net::SocketAddr;
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use isthmus_broker::Author;
use isthmus_model::{CommandError, SettingKey, SettingKind};
use isthmus_notify::SigningKey;

use super::changes::Change;
use super::notification::Addressing;
use super::subscription::{State, Subscription};
use super::topic::Arn;
use super::{SERVICE, invalid, signing};
use crate::common::answer::Answer;
use crate::common::error::{Code, Error};
use crate::common::form;
use crate::common::protocol::Protocol;
use crate::common::shared::Shared;
use crate::common::value::Fields;

pub(super) fn token(subscription: &Subscription) -> String {
    let SettingKey { vhost, name, .. } = &subscription.key;
    URL_SAFE_NO_PAD.encode(format!("{} {name} {vhost}", subscription.secret))
}

pub(super) fn unsubscribe_url(to: &Addressing<'_>) -> String {
    let (base, id) = (to.sns.base_url(), &*to.subscription_id);
    let mut url = [base, "/?Action=Unsubscribe&SubscriptionArn=", to.topic_arn, ":", id].concat();
    if let Some(token) = &to.token {
        url.extend(["&Token=", token]);
    }
    url
}

/// The subscription of a request's token.
fn holder(shared: &Shared, fields: Fields<'_, '_>) -> Result<Arc<Subscription>, Error> {
    let find = || {
        let token = URL_SAFE_NO_PAD.decode(&*fields.text("Token").ok()??).ok()?;
        let (secret, rest) = std::str::from_utf8(&token).ok()?.split_once(' ')?;
        let (name, vhost) = rest.split_once(' ')?;
        let key = SettingKey::of_vhost(SettingKind::Subscription, vhost, name);
        let (_, found) = shared.sns().catalog().any_subscription(&key)?;
        verify_slices_are_equal(secret.as_bytes(), found.secret.as_bytes()).ok()?;
        (!found.has_expired(shared.env.now_s())).then_some(found)
    };
    find().ok_or_else(|| match *shared.broker.leads().borrow() {
        true => invalid("Token"),
        false => CommandError::NotLeader.into(),
    })
}

/// Confirms the subscription of a token, and returns its ARN. That can be repeated.
pub(super) async fn confirm(
    shared: &Shared,
    fields: Fields<'_, '_>,
    state: State,
) -> Result<String, Error> {
    let topic = fields.text("TopicArn")?.unwrap_or_default();
    let topic = Arn::parse(&topic, "TopicArn").map_err(|_| invalid("Topic"))?;
    // Strangers must not queue up for the lock.
    holder(shared, fields)?;
    let change = Change::begin(shared, None).await;
    let subscription = holder(shared, fields)?;
    // SNS does not compare the topic, but here the caller's right to it was checked.
    let account = shared.accounts.of(&subscription.key.vhost);
    if state == State::Authenticated
        && (topic.account, topic.topic) != (&*account, subscription.topic())
    {
        return Err(invalid("Topic"));
    }
    if !subscription.state.is_active() {
        change.store_and_tell(&subscription.in_state(state, shared.env.now_s())).await?;
    }
    Ok(subscription.arn.clone())
}

async fn unsubscribe(
    shared: &Shared,
    fields: Fields<'_, '_>,
    address: SocketAddr,
) -> Result<(), Error> {
    holder(shared, fields)?;
    let author = Author { user: "(unsubscribe link)".into(), address, protocol: "SNS", request: 0 };
    let change = Change::begin(shared, Some(author)).await;
    let subscription = holder(shared, fields)?;
    match subscription.state {
        State::Confirmed => {
            change
                .store_and_tell(&subscription.in_state(State::Unsubscribed, shared.env.now_s()))
                .await
        }
        State::Pending | State::Unsubscribed => Ok(()),
        State::Authenticated => Err(Error::new(
            Code::AUTHORIZATION_ERROR,
            "Only a signed request can end this subscription.",
        )),
    }
}

/// Whether a GET with this query follows a link. Pages of other sites, like web mail, may do that.
pub(crate) fn is_link(query: &str) -> bool {
    let has = |wanted: &str| query.split('&').any(|pair| pair.starts_with(wanted));
    (has("Action=ConfirmSubscription") || has("Action=Unsubscribe"))
        && has("Token=")
        && !has("AuthenticateOnUnsubscribe=")
}

/// Executes a link.
pub(crate) async fn follow(
    shared: &Shared,
    query: &str,
    address: SocketAddr,
) -> Result<Answer, Error> {
    let form = form::read(query)?;
    let fields = Fields::of(&form, Protocol::Query);
    let answer = |operation| Answer::new(Protocol::Query, SERVICE.xml, operation, 256);
    if fields.required("Action")? == "Unsubscribe" {
        return unsubscribe(shared, fields, address).await.map(|()| answer("Unsubscribe"));
    }
    let mut answer = answer("ConfirmSubscription");
    answer.text("SubscriptionArn", &confirm(shared, fields, State::Confirmed).await?);
    Ok(answer)
}

/// The certificate at `path`, in PEM.
pub(crate) fn certificate(shared: &Shared, path: &str) -> Option<String> {
    path.starts_with(SigningKey::PATH_PREFIX).then(|| signing::certificate(shared, path))?
}
