//! Groups connections by application: by the name that they give, or else by their user.

use std::collections::HashMap;
use std::sync::Arc;

use isthmus_api::aws::ShardReader;
use isthmus_api::flow::{FlowNode, FlowNodeKind as Kind};
use isthmus_model::{IdMap, SessionId};

use super::graph::{CONSUMERS, Graph, PRODUCERS};
use crate::mirror::{Member, Used};
use crate::pace;
use crate::traffic::family;

/// If a protocol has more groups of one connection than this, they become one group.
const SINGLE_DEVICES_MAX: usize = 20;
const SINGLE_CLIENTS_MAX: usize = 200;

/// What the connections of a group have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Label<'a> {
    /// The beginning of their name.
    Application(&'a str),
    User(&'a str),
    /// Only the protocol.
    None,
}

/// A name without its instance number: `sensor-` of `sensor-17`. `None` if it is generated.
fn stem(name: &str) -> Option<&str> {
    let is_separator = |c: char| !c.is_alphanumeric();
    let first = name.find(is_separator).unwrap_or(name.len());
    let is_random = first >= 8 && name[..first].bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_random || name.starts_with("ID:") || name.starts_with("auto-") {
        return None;
    }
    let stem = match name[first..].find(|c: char| c.is_ascii_digit()) {
        Some(digit) => name[..first + digit].trim_end_matches(char::is_alphanumeric),
        None => name.trim_end_matches(|c: char| c.is_ascii_digit()),
    };
    stem.contains(char::is_alphabetic).then_some(stem)
}

fn label<'a>(protocol: &str, application: Option<&'a str>, user: Option<&'a str>) -> Label<'a> {
    // AWS clients only name their SDK.
    let application = application.filter(|_| protocol != "sqs");
    let user = user.filter(|user| !user.is_empty()).map(Label::User);
    application.and_then(stem).map(Label::Application).or(user).unwrap_or(Label::None)
}

/// The end of the flow that a session is at.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Role {
    Publisher,
    /// It sends straight to a queue.
    Sender,
    KinesisProducer,
    Consumer,
}

/// The open connections of a virtual host that the viewer may see.
pub(super) struct Clients<'a> {
    members: IdMap<SessionId, &'a Member>,
    /// The connections of each group, and the groups of one connection of each protocol.
    sizes: HashMap<(&'static str, Label<'a>), usize>,
    singles: HashMap<&'static str, usize>,
    /// The only user whose connections may be named; `None` for all.
    viewer: Option<Arc<str>>,
    /// The node of each session, by whether it consumes and by the protocol that it is shown with.
    nodes: HashMap<(SessionId, bool, &'static str), usize>,
}

impl<'a> Clients<'a> {
    pub(super) fn new(vhost: &str, all: Vec<&'a Member>, viewer: Option<Arc<str>>) -> Clients<'a> {
        let (mut members, mut sizes, mut singles) =
            (IdMap::default(), HashMap::new(), HashMap::new());
        for member in pace::each(all).filter(|member| member.vhost.as_deref() == Some(vhost)) {
            members.insert(member.id, member);
            let protocol = family(member.protocol).unwrap_or_default();
            let label = label(protocol, member.application.as_deref(), member.user.as_deref());
            *sizes.entry((protocol, label)).or_default() += 1;
        }
        for ((protocol, _), _) in pace::each(&sizes).filter(|(_, size)| **size == 1) {
            *singles.entry(*protocol).or_default() += 1;
        }
        Clients { members, sizes, singles, viewer, nodes: HashMap::new() }
    }

    /// Keeps the application's name in a link, for when its connection has ended.
    pub(super) fn remember(&self, session: SessionId, used: &mut Used) {
        if used.application.is_none() {
            used.application = self.members.get(&session).and_then(|one| one.application.clone());
        }
    }

    /// The node of a session. `None` for bridges, for the broker's own services, and if nothing is
    /// known about the session.
    pub(super) fn node(
        &mut self,
        graph: &mut Graph,
        (session, role): (SessionId, Role),
        used: Option<&Used>,
    ) -> Option<usize> {
        let member = self.members.get(&session).copied();
        let (protocol, user, application) = match (member, used) {
            (Some(one), _) => (one.protocol, one.user.as_deref(), one.application.as_deref()),
            (None, Some(one)) => (one.protocol, one.user.as_deref(), one.application.as_deref()),
            (None, None) => return None,
        };
        let protocol = family(protocol).filter(|protocol| *protocol != "bridge")?;
        let shown = match (protocol, role) {
            ("sqs", Role::Publisher) => "sns",
            (_, Role::KinesisProducer) => "kinesis",
            _ => protocol,
        };
        let key = (session, role == Role::Consumer, shown);
        if let Some(known) = self.nodes.get(&key) {
            return Some(*known);
        }
        let mut label = label(protocol, application, user);
        let is_hidden = self.viewer.as_deref().is_some_and(|viewer| user != Some(viewer));
        if is_hidden || self.is_one_of_many(protocol, label) {
            label = Label::None;
        }
        let at = group(graph, role, shown, label);
        let node = &mut graph.nodes[at];
        if let (Label::Application(stem), Some(name)) = (label, application) {
            let is_same = node.name.is_empty() || node.name == name;
            node.name = if is_same { name.to_owned() } else { format!("{stem}*") };
        }
        if let Some(member) = member {
            node.count += 1;
            node.connection = (node.count == 1).then(|| member.name.to_string());
        }
        self.nodes.insert(key, at);
        Some(at)
    }

    /// The node of a fan-out consumer, or of a user who polls.
    pub(super) fn kinesis_reader(&self, graph: &mut Graph, reader: &ShardReader) -> usize {
        let label = match &self.viewer {
            _ if reader.is_fan_out => Label::Application(&reader.name),
            Some(viewer) if *viewer != reader.name => Label::None,
            _ => Label::User(&reader.name),
        };
        let at = group(graph, Role::Consumer, "kinesis", label);
        if reader.is_fan_out {
            graph.nodes[at].name = reader.name.to_string();
        }
        at
    }

    fn is_one_of_many(&self, protocol: &'static str, label: Label<'_>) -> bool {
        let max = if protocol == "mqtt" { SINGLE_DEVICES_MAX } else { SINGLE_CLIENTS_MAX };
        let sizes: &HashMap<(&str, Label<'_>), usize> = &self.sizes;
        self.singles.get(protocol).is_some_and(|singles| *singles > max)
            && sizes.get(&(protocol, label)).is_none_or(|size| *size == 1)
    }
}

/// The node for clients of which only the protocol is known.
pub(super) fn anonymous(graph: &mut Graph, role: Role, protocol: &'static str) -> usize {
    group(graph, role, protocol, Label::None)
}

fn group(graph: &mut Graph, role: Role, protocol: &'static str, label: Label<'_>) -> usize {
    let (kind, prefix, column) = match role {
        Role::Consumer => (Kind::Consumer, "consumer", CONSUMERS),
        Role::Publisher | Role::Sender | Role::KinesisProducer => {
            (Kind::Producer, "producer", PRODUCERS)
        }
    };
    let (by, text) = match label {
        Label::Application(stem) => ("application", stem),
        Label::User(user) => ("user", user),
        Label::None => ("protocol", ""),
    };
    graph.node(format!("{prefix}:{protocol}:{by}:{text}"), || {
        let name = if by == "user" { text } else { "" };
        FlowNode {
            protocol: Some(protocol),
            grouped_by: Some(by),
            ..FlowNode::new(kind, column, name)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instance_numbers_and_generated_names_are_recognised() {
        for (name, expected) in [
            ("web-shop", Some("web-shop")),
            ("sensor-17", Some("sensor-")),
            ("sensor17", Some("sensor")),
            ("s3-uploader", Some("s3-uploader")),
            ("order-worker-f7d9c-x2x4k", Some("order-worker-")),
            ("größe·1", Some("größe·")),
            ("ID:host-43211-1700000000000-1:1", None),
            ("0b8f3c1e-7a52-4c1d-9e0f-2b6a7c8d9e0f", None),
            ("4711", None),
            ("", None),
        ] {
            assert_eq!(stem(name), expected, "{name}");
        }
    }
}
