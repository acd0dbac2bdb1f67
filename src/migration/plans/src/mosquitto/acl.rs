//! Reads an ACL file.

use std::collections::BTreeMap;

use crate::conf::nearest;
use crate::conf::placeholders::{Blocks, RENDER, Syntax};
use crate::{Error, Files, Origin, Outcome, Plan, SourceFile};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
    ReadWrite,
    Deny,
}

#[derive(Clone)]
pub(super) struct Rule {
    pub(super) access: Access,
    pub(super) filter: String,
}

impl Rule {
    /// Whether it is about the `$SYS` topics, which have their own exchange.
    pub(super) fn is_system(&self) -> bool {
        self.filter.split('/').next() == Some("$SYS")
    }
}

#[derive(Default)]
pub(super) struct Acl {
    /// The `topic` lines before the first `user`.
    pub(super) anonymous: Vec<Rule>,
    /// The `topic` lines of each user, and where it is first named.
    pub(super) users: BTreeMap<String, (Origin, Vec<Rule>)>,
    /// The `pattern` lines, which apply to all clients wherever they stand.
    pub(super) patterns: Vec<Rule>,
    /// Whether a line that may deny something could not be resolved.
    pub(super) is_incomplete: bool,
}

const NO_PERMISSIONS: &str = "Until then no client gets permissions from this file";

pub(super) fn read(file: &SourceFile, files: &Files<'_>, plan: &mut Plan) -> Result<Acl, Error> {
    let mut acl = Acl::default();
    // The current user, and whether its name is resolved.
    let mut user: Option<(String, bool)> = None;
    let mut blocks = Blocks::default();
    for (line, number) in file.text.lines().zip(1..) {
        let line = Syntax::Bracketed.fill(line, files, str::to_owned);
        let (line, origin) = (line.trim(), file.line(number));
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if blocks.is_directive(line) {
            acl.is_incomplete = true;
            plan.note(Outcome::Manual, origin, "template", format!("{RENDER}. {NO_PERMISSIONS}"));
            continue;
        }
        let (word, rest) = split(line);
        let problem = Syntax::Bracketed.unresolved(rest, false);
        let (outcome, detail) = match word {
            "user" if !rest.is_empty() => {
                user = Some((rest.to_owned(), problem.is_none()));
                if problem.is_none() {
                    acl.users.entry(rest.to_owned()).or_insert((origin.clone(), Vec::new()));
                }
                problem.map_or((Outcome::Same, "its rules follow".to_owned()), |p| {
                    (Outcome::Manual, p)
                })
            }
            "topic" | "pattern" => {
                let is_pattern = word == "pattern";
                let is_ownerless =
                    !is_pattern && user.as_ref().is_some_and(|(_, is_known)| !is_known);
                match problem.or(is_ownerless.then(|| "its user is unresolved".to_owned())) {
                    Some(problem) if split(rest).0.starts_with(['r', 'w']) => {
                        (Outcome::Manual, problem)
                    }
                    Some(problem) => {
                        acl.is_incomplete = true;
                        (Outcome::Manual, format!("{problem}. {NO_PERMISSIONS}"))
                    }
                    None => {
                        let rule = rule(rest).map_err(|what| Error::new(origin.clone(), what))?;
                        let verdict = describe(&rule);
                        match user.as_ref().and_then(|(name, _)| acl.users.get_mut(name)) {
                            _ if is_pattern => acl.patterns.push(rule),
                            Some((_, rules)) => rules.push(rule),
                            None => acl.anonymous.push(rule),
                        }
                        verdict
                    }
                }
            }
            _ => {
                let hint = suggestion(word, &["topic", "pattern", "user"]);
                return Err(Error::new(
                    origin,
                    format!("expected user NAME, topic or pattern{hint}"),
                ));
            }
        };
        plan.note(outcome, origin, line, detail);
    }
    Ok(acl)
}

fn split(line: &str) -> (&str, &str) {
    line.split_once(char::is_whitespace).map_or((line, ""), |(word, rest)| (word, rest.trim()))
}

fn suggestion(word: &str, known: &[&str]) -> String {
    let nearest = nearest(word, known).filter(|nearest| **nearest != word);
    nearest.map(|nearest| format!("; did you mean {nearest}?")).unwrap_or_default()
}

fn rule(text: &str) -> Result<Rule, String> {
    let (access, filter) = match split(text) {
        (filter, "") => (Access::ReadWrite, filter),
        ("read", filter) => (Access::Read, filter),
        ("write", filter) => (Access::Write, filter),
        ("readwrite", filter) => (Access::ReadWrite, filter),
        ("deny", filter) => (Access::Deny, filter),
        (other, _) => {
            let hint = suggestion(other, &["read", "write", "readwrite", "deny"]);
            return Err(format!("the access must be read, write, readwrite or deny{hint}"));
        }
    };
    if !is_filter(filter) {
        return Err("invalid topic filter: + and # must be whole levels, and # the last".to_owned());
    }
    Ok(Rule { access, filter: filter.to_owned() })
}

/// Whether `text` is a valid MQTT topic filter.
pub(super) fn is_filter(text: &str) -> bool {
    let inner = if text == "#" { "" } else { text.strip_suffix("/#").unwrap_or(text) };
    !text.is_empty() && inner.split('/').all(|level| level == "+" || !level.contains(['+', '#']))
}

fn describe(rule: &Rule) -> (Outcome, String) {
    let (outcome, detail) = match (rule.is_system(), rule.access) {
        (true, Access::Write | Access::ReadWrite) => (
            Outcome::Changed,
            "becomes a read permission at most: publishes to $SYS topics are dropped",
        ),
        (true, _) => (Outcome::Same, "becomes part of the topic permission on amq.mqtt.system"),
        (false, _) => (Outcome::Same, "becomes part of the topic permission on amq.topic"),
    };
    (outcome, detail.to_owned())
}
