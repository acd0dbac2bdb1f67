//! Certificates, scopes and environment variables that have another effect after the upgrade.

use std::path::Path;

use super::Review;
use crate::{Action, Flag, Notice};

impl Review<'_> {
    /// Why the upgrade is refused, if this expired CA still admits clients. They would all be
    /// locked out at once.
    pub fn expired_ca(self, file: &Path, subject: &str) -> Option<String> {
        self.was_disabled(Flag::FleetProtection).then(|| {
            format!(
                "tls.client_ca: the CA '{subject}' in {} has expired. The previous release still \
                 admits its clients, but this one does not. Renew the CA's certificate, or remove \
                 it once its clients have new certificates.",
                file.display()
            )
        })
    }

    /// Whether a scope without a routing key granted all topics.
    pub fn had_keyless_scopes(self) -> bool {
        self.was_disabled(Flag::OauthRoutingKeys)
    }

    /// Names those of `scopes` that lose topics. `object` grants them, and they have no prefix.
    pub fn keyless_scopes(self, object: String, scopes: &[&str]) -> Option<Notice> {
        let replacement = |scope: &&str| {
            let (permission, resource) = scope.split_once(':')?;
            let (with_key, everything) = (format!("{scope}/*"), format!("{permission}:*/*/*"));
            let loses_topics = matches!(permission, "read" | "write")
                && resource.split('/').count() == 2
                && !scopes.iter().any(|other| *other == with_key || *other == everything);
            loses_topics.then(|| format!("'{scope}' to '{with_key}'"))
        };
        let replacements = Vec::from_iter(scopes.iter().filter_map(replacement));
        (self.had_keyless_scopes() && !replacements.is_empty()).then(|| {
            let detail = format!(
                "A scope without a routing key no longer grants the topics of a topic exchange. To \
                 keep them, change {}.",
                replacements.join(", and ")
            );
            Notice { action: Action::Review, object, detail }
        })
    }

    /// Whether the variables for proxies and AWS endpoints were ignored.
    pub fn ignored_variables(self) -> bool {
        self.was_disabled(Flag::ProxyVariables)
    }

    /// What the environment variable `name` does now, if it was ignored. `has_proxy` says whether
    /// `outgoing.proxy` is set.
    pub fn variable(self, name: &str, has_proxy: bool) -> Option<Notice> {
        let effect = match name {
            _ if !self.ignored_variables() => return None,
            "HTTPS_PROXY" | "https_proxy" | "HTTP_PROXY" | "http_proxy" if !has_proxy => {
                "Outgoing connections now use this proxy, except for the hosts in NO_PROXY."
            }
            "AWS_USE_FIPS_ENDPOINT" | "AWS_USE_DUALSTACK_ENDPOINT" => {
                "It now selects the endpoints of bridges to and from AWS."
            }
            _ if name.starts_with("AWS_ENDPOINT_URL") => {
                "Bridges without their own endpoint now connect there instead of to AWS."
            }
            _ => return None,
        };
        Some(Notice {
            action: Action::Review,
            object: format!("environment variable {name}"),
            detail: format!("{effect} Unset it for the broker unless that is intended."),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::ledger;
    use super::*;

    #[test]
    fn nothing_is_reported_where_the_flags_were_enabled() {
        for (disabled, count) in [(Flag::ALL, 3), (&[][..], 0)] {
            let ledger = ledger(disabled, Vec::new());
            let review = Review::of(&ledger).expect("old data");
            let found = [
                review.expired_ca(Path::new("ca.pem"), "CN=Factory").is_some(),
                review.keyless_scopes(String::new(), &["read:*/*"]).is_some(),
                review.variable("https_proxy", false).is_some(),
            ];
            assert_eq!(found.into_iter().filter(|it| *it).count(), count);
        }
    }

    #[test]
    fn only_what_has_another_effect_is_named() {
        let ledger = ledger(Flag::ALL, Vec::new());
        let review = Review::of(&ledger).expect("old data");
        let scopes = ["tag:management", "configure:*/*", "read:v/a", "read:*/*/*", "write:v/a"];
        let notice = review.keyless_scopes(String::new(), &scopes).expect("one scope");
        assert!(notice.detail.ends_with("change 'write:v/a' to 'write:v/a/*'."), "{notice}");
        assert_eq!(review.keyless_scopes(String::new(), &["read:v/a", "read:v/a/*"]), None);
        assert_eq!(review.variable("HTTPS_PROXY", true), None);
        assert_eq!(review.variable("PATH", false), None);
        assert!(review.variable("AWS_ENDPOINT_URL_SQS", true).is_some());
    }
}
