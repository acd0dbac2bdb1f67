//! Names the SNS subscriptions whose notifications now wait instead of being delivered or dropped.
//!
//! None is converted: which function a Lambda subscription has reached depends on the configuration.

use isthmus_model::{SettingKey, SettingKind, Value};
use serde_json::{Map, Value as Json};

use crate::conversion::Origin;
use crate::{Action, Conversion, Flag, Notice};

const KIND: &str = "SNS subscription";

/// Its functions are invoked by name, as before.
const DEFAULT_ACCOUNT: &str = "000000000000";

pub(crate) fn convert(conversion: &mut Conversion) {
    for (key, table) in conversion.settings(SettingKind::Subscription) {
        let text = |name| table.get(name).and_then(Value::as_str).unwrap_or_default();
        if text("state") == "unsubscribed" {
            continue;
        }
        let details =
            [of_function(text("endpoint")), of_subscriber(conversion, text("subscriber"))];
        for detail in details.into_iter().flatten() {
            conversion.notify(Notice::new(Action::Review, KIND, &key.vhost, &key.name, detail));
        }
    }
}

pub(crate) fn convert_document(conversion: &mut Conversion, document: &mut Map<String, Json>) {
    let section = document.get("subscriptions").filter(|_| conversion.origin == Origin::OldExport);
    for entry in section.and_then(Json::as_array).into_iter().flatten() {
        let text = |name| entry[name].as_str().unwrap_or_default();
        if let Some(detail) = of_function(text("endpoint")) {
            let name = format!("{}:{}", text("topic"), text("id"));
            conversion.notify(Notice::new(Action::Review, KIND, text("vhost"), &name, detail));
        }
    }
}

/// Earlier releases ignored the account and the region of a function that was already subscribed.
fn of_function(endpoint: &str) -> Option<String> {
    let parts: Vec<_> = endpoint.split(':').take(7).collect();
    let ["arn", _, "lambda", _, account, "function", name] = parts[..] else { return None };
    (account != DEFAULT_ACCOUNT).then(|| {
        format!(
            "If its function is in another account, or in a region other than \
             aws.sns.lambda.region, the permission on 'lambda.{name}' no longer suffices. Grant the \
             subscriber write permission on '{}', or subscribe the ARN of the function that it has \
             invoked so far. Until then, notifications wait or go to its dead-letter queue.",
            parts.join(":")
        )
    })
}

fn of_subscriber(conversion: &Conversion, subscriber: &str) -> Option<String> {
    let subscriber: Json = serde_json::from_str(subscriber).ok()?;
    let user = subscriber["user"].as_str()?;
    let is_deleted = conversion.setting(&SettingKey::global(SettingKind::User, user)).is_none();
    (is_deleted && conversion.was_disabled(Flag::ClientDefaults)).then(|| {
        format!(
            "Its subscriber '{user}' no longer exists. Its notifications are now kept on disk \
             instead of dropped. Subscribe again as another user, or delete the subscription."
        )
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use isthmus_model::Table;
    use serde_json::json;

    use super::*;

    const FOREIGN: &str = "arn:aws:lambda:eu-west-1:123456789012:function:resize";

    fn details(endpoint: &str, user: &str, disabled: Vec<Flag>) -> Vec<String> {
        let mut conversion = Conversion::new(Origin::Stored, disabled);
        let fields =
            [("endpoint", endpoint.into()), ("subscriber", json!({ "user": user }).to_string())];
        let table = Table(fields.map(|(name, text)| (name.to_owned(), Value::String(text))).into());
        let key = SettingKey::of_vhost(SettingKind::Subscription, "/", "events:1");
        conversion.add_setting(key, Arc::new(table));
        conversion.add_setting(SettingKey::global(SettingKind::User, "app"), Arc::default());
        convert(&mut conversion);
        assert_eq!(conversion.changes().count(), 0);
        conversion.notices().iter().map(|notice| notice.detail.clone()).collect()
    }

    #[test]
    fn a_function_that_may_need_a_permission_is_named() {
        let found = details(&format!("{FOREIGN}:live"), "app", Vec::new());
        assert!(matches!(&found[..], [one] if one.contains(&format!("'{FOREIGN}'"))), "{found:?}");
        assert!(
            details(&FOREIGN.replace("123456789012", DEFAULT_ACCOUNT), "app", vec![]).is_empty()
        );
    }

    #[test]
    fn a_deleted_subscriber_is_named_if_its_notifications_were_dropped() {
        let count = |user, disabled| details("https://hooks.test", user, disabled).len();
        assert_eq!(count("gone", vec![Flag::ClientDefaults]), 1);
        assert_eq!(count("app", vec![Flag::ClientDefaults]), 0);
        assert_eq!(count("gone", Vec::new()), 0);
    }

    #[test]
    fn only_old_exports_get_notices() {
        for (origin, count) in [(Origin::OldExport, 1), (Origin::Document, 0)] {
            let section = json!([{ "vhost": "/", "topic": "events", "endpoint": FOREIGN }, 1]);
            let mut conversion = Conversion::new(origin, Vec::new());
            convert_document(
                &mut conversion,
                &mut Map::from_iter([("subscriptions".into(), section)]),
            );
            assert_eq!(conversion.notices().len(), count);
        }
    }
}
