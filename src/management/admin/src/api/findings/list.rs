//! `GET /api/findings`

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use isthmus_api::health::{self, FindingList, FindingSubject};
use serde::Deserialize;

use super::finding::{About, Finding, Kind};
use crate::api::caller::{Caller, Tag};
use crate::api::{ApiError, ApiState};
use crate::resources::vhosts;

/// The most findings of one kind in a response.
const LISTED_MAX: usize = 10;

/// The object whose findings are wanted. What is not given matches everything.
#[derive(Deserialize)]
pub(crate) struct Filter {
    kind: Option<String>,
    vhost: Option<String>,
    name: Option<String>,
}

impl Filter {
    fn matches(&self, about: &About) -> bool {
        let (kind, vhost, name) = parts(about);
        let is = |wanted: Option<&str>, value| wanted.is_none() || wanted == value;
        let is_default_exchange = kind == "exchange" && name == Some("");
        is(self.kind.as_deref(), Some(kind))
            && is(self.vhost.as_deref(), vhost)
            && (is(self.name.as_deref(), name)
                || (is_default_exchange && self.name.as_deref() == Some("amq.default")))
    }
}

/// The kind, virtual host and name of an object.
pub(crate) fn parts(about: &About) -> (&'static str, Option<&str>, Option<&str>) {
    let (kind, (vhost, name)) = match about {
        About::Broker => return ("node", None, None),
        About::Node(name) => return ("node", None, name.as_deref()),
        About::Exchanges => return ("exchange", None, None),
        About::Connections => return ("connection", None, None),
        About::User(name) => return ("user", None, Some(name)),
        About::KeyRing => return ("key_ring", None, None),
        About::Provider(_) => return ("provider", None, None),
        About::Vhost(name) => ("vhost", name),
        About::MqttClient(name) => ("mqtt_client", name),
        About::UserInVhost(name) => ("user", name),
        About::Queue(name) => ("queue", name),
        About::Stream(name) => ("stream", name),
        About::DataStream(name) => ("data_stream", name),
        About::DeliveryStream(name) => ("delivery_stream", name),
        About::Query(name) => ("query", name),
        About::Exchange(name) => ("exchange", name),
        About::Bridge(name) => ("bridge", name),
        About::Upstream(name) => ("upstream", name),
        About::MeshMember(name) => ("mesh_member", name),
        About::Policy(name) => ("policy", name),
        About::Topic(name) | About::Subscription(name, _) => ("topic", name),
    };
    (kind, Some(vhost), Some(name))
}

struct Viewer {
    vhosts: HashSet<Arc<str>>,
    is_monitor: bool,
    is_administrator: bool,
}

impl Viewer {
    fn sees(&self, about: &About) -> bool {
        match about {
            About::Broker => true,
            About::Node(_) | About::Exchanges | About::Connections => self.is_monitor,
            About::User(_) | About::KeyRing | About::Provider(_) => self.is_administrator,
            About::Vhost(name)
            | About::MqttClient(name)
            | About::UserInVhost(name)
            | About::Queue(name)
            | About::Stream(name)
            | About::DataStream(name)
            | About::DeliveryStream(name)
            | About::Query(name)
            | About::Exchange(name)
            | About::Bridge(name)
            | About::Upstream(name)
            | About::MeshMember(name)
            | About::Policy(name)
            | About::Topic(name)
            | About::Subscription(name, _) => self.vhosts.contains(&name.0),
        }
    }

    fn show(&self, finding: &Finding, since: u64, muted_until: Option<u64>) -> health::Finding {
        let reason = match finding.detail.as_ref().filter(|_| self.is_administrator) {
            Some(detail) => format!("{} {detail}", finding.reason),
            None => finding.reason.clone(),
        };
        let related = finding.related.iter().filter(|about| self.sees(about));
        health::Finding {
            kind: finding.kind.name().to_owned(),
            severity: finding.severity,
            title: finding.title.clone(),
            reason,
            advice: finding.advice.to_owned(),
            about: subject(&finding.about),
            related: related.map(subject).collect(),
            since,
            muted_until,
        }
    }
}

pub(crate) fn subject(about: &About) -> FindingSubject {
    let (kind, vhost, name) = parts(about);
    FindingSubject {
        kind: kind.to_owned(),
        vhost: vhost.map(str::to_owned),
        name: name.map(str::to_owned),
        subscription: if let About::Subscription(_, id) = about { Some(id.clone()) } else { None },
    }
}

pub(crate) async fn list(
    State(api): ApiState,
    caller: Caller,
    filter: Result<Query<Filter>, QueryRejection>,
) -> Result<Json<FindingList>, ApiError> {
    let Query(filter) = filter.map_err(|rejection| ApiError::Invalid(rejection.body_text()))?;
    let viewer = Viewer {
        vhosts: vhosts::seen_by(&caller, &api).await?.into_iter().collect(),
        is_monitor: caller.is(Tag::Monitoring),
        is_administrator: caller.is(Tag::Administrator),
    };
    let report = api.report().await?;
    let (mut listed, mut omitted) = (Vec::new(), 0_u64);
    // Muted findings must not displace the others of their kind.
    let mut of_kind: HashMap<(Kind, bool), usize> = HashMap::new();
    for (finding, since) in report.findings.iter().filter(|(one, _)| viewer.sees(&one.about)) {
        let mut objects = std::iter::once(&finding.about).chain(&finding.related);
        if !objects.any(|about| viewer.sees(about) && filter.matches(about)) {
            continue;
        }
        let muted_until = report.muted_until(finding);
        let count = of_kind.entry((finding.kind, muted_until.is_some())).or_default();
        *count += 1;
        if *count <= LISTED_MAX {
            listed.push(viewer.show(finding, *since, muted_until));
        } else {
            omitted += 1;
        }
    }
    Ok(Json(FindingList { findings: listed, omitted }))
}
