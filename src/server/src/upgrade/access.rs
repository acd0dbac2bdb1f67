//! Compares what an earlier release allowed with today's permissions.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use isthmus_auth::{Access, Directory, SharedDirectory};
use isthmus_broker::{Access as _, Settings};
use isthmus_model::{Action, Resource, SettingKind};
use isthmus_upgrade::{Notice, Review, Route};

use crate::config::{Backend, Config, Ldap, Problem, Sources};

/// The routes and policies that a user could have created, but cannot today.
pub(super) fn routes_and_policies(review: Review<'_>, settings: &Settings) -> Vec<Notice> {
    // As in a running broker, a setting that cannot be read grants nothing.
    let directory = Arc::new(Directory::new(settings.iter(), |_, _| {}));
    let policymakers = policymakers(&directory, settings);
    let mut notices = review.unchecked_policies(|vhost| {
        policymakers.iter().filter(|user| is_limited(&directory, user, vhost)).cloned().collect()
    });
    notices.extend(routes(review, &Arc::new(ArcSwap::new(directory)), settings));
    notices
}

fn routes(review: Review<'_>, directory: &SharedDirectory, settings: &Settings) -> Vec<Notice> {
    // By destination, so that a user costs one check for each exchange without a restriction.
    let mut routes: BTreeMap<_, BTreeMap<_, Vec<_>>> = BTreeMap::new();
    for route in review.unchecked_routes() {
        let of_vhost = routes.entry(route.vhost).or_default();
        of_vhost.entry(route.exchange).or_default().push((route, Vec::new()));
    }
    for (key, _) in settings.of_kind(SettingKind::TopicPermission) {
        let (user, vhost) = (&key.name, &key.vhost);
        let Some(of_vhost) = routes.get_mut(&**vhost) else { continue };
        let access = Access::new(Arc::clone(directory), Arc::clone(user), Arc::clone(vhost));
        let Ok(mut access) = access else { continue };
        for (exchange, routes) in of_vhost {
            if access.check_forwarding(exchange, None).is_err() {
                let bypassing = routes.iter_mut().filter(|(route, _)| bypasses(route, &mut access));
                bypassing.for_each(|(_, users)| users.push(Arc::clone(user)));
            }
        }
    }
    let all = routes.values().flat_map(BTreeMap::values).flatten();
    all.filter(|(_, users)| !users.is_empty()).map(|(route, users)| route.notice(users)).collect()
}

fn bypasses(route: &Route<'_>, access: &mut Access) -> bool {
    let was_allowed = route.was_allowed(|action, resource, key| {
        access.check(action, resource).is_ok()
            && match (resource, key) {
                (Resource::Exchange(name), Some(key)) => {
                    access.check_topic(action, name, key).is_ok()
                }
                _ => true,
            }
    });
    was_allowed && access.check_forwarding(route.exchange, route.routing_key).is_err()
}

/// The users who can set policies, but cannot grant themselves permissions.
fn policymakers(directory: &Directory, settings: &Settings) -> Vec<Arc<str>> {
    let has_tag = |name: &str, tag: &str| {
        directory.user(name).is_some_and(|user| user.tags.iter().any(|it| it == tag))
    };
    let users = settings.of_kind(SettingKind::User).map(|(key, _)| &key.name);
    users
        .filter(|it| has_tag(it, "policymaker") && !has_tag(it, "administrator"))
        .cloned()
        .collect()
}

/// Whether `user` has access to `vhost`, but not to all its messages.
fn is_limited(directory: &Directory, user: &Arc<str>, vhost: &Arc<str>) -> bool {
    let covers_all = |action| directory.covers_names(user, vhost, action, "");
    directory.permission(user, vhost).is_some()
        && !(covers_all(Action::Read)
            && covers_all(Action::Write)
            && directory.topics(user, vhost).is_none())
}

/// The configuration, and the refusal of a start if its LDAP backend has no access rules. Earlier
/// releases started without them, so the rest of the check must still run.
pub(super) fn load_config(sources: &Sources) -> Result<(Config, Vec<String>), Vec<Problem>> {
    match crate::source::load(sources) {
        Err(problems) if problems.iter().all(|it| it.message == Ldap::NO_ACCESS_RULES) => {
            let mut sources = sources.clone();
            sources.set.extend(Ldap::ACCESS_QUERIES.map(|key| format!("{key}={{constant=false}}")));
            let refusals = problems.iter().map(|it| format!("{}: {}.", it.key, it.message));
            Ok((crate::source::load(&sources)?, refusals.collect()))
        }
        loaded => Ok((loaded?, Vec::new())),
    }
}

/// Earlier releases asked the HTTP backend with GET by default.
pub(super) fn http_method(config: &Config) -> Option<Notice> {
    let posts = config.auth.http.http_method == isthmus_auth_http::Method::Post;
    (posts && config.auth.backends.0.contains(&Backend::Http)).then(|| Notice {
        action: isthmus_upgrade::Action::Review,
        object: "auth.http.http_method".to_owned(),
        detail:
            "The default is now \"post\", which keeps passwords out of URLs. If the setting is \
                 not in your configuration, check that the service accepts POST, or set \"get\"."
                .to_owned(),
    })
}

/// The scopes in the configuration that lose topics.
pub(super) fn scopes(review: Review<'_>, config: &Config) -> Vec<Notice> {
    let (auth, mut notices) = (&config.auth, Vec::new());
    if auth.backends.0.contains(&Backend::OAuth2) || auth.has_single_sign_on() {
        let tokens = auth.oauth2.config();
        let prefix = tokens.prefix();
        for (alias, scopes) in &tokens.scope_aliases {
            let own = scopes.each().into_iter().filter_map(|it| it.strip_prefix(prefix.as_str()));
            let object = format!("alias '{alias}' in auth.oauth2.scope_aliases");
            notices.extend(review.keyless_scopes(object, &Vec::from_iter(own)));
        }
    }
    for (group, scopes) in &auth.oidc.groups.0 {
        let object = format!("group '{group}' in auth.oidc.groups");
        notices.extend(review.keyless_scopes(object, &scopes.each()));
    }
    notices
}
