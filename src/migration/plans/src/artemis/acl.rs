//! `<security-settings>`. The most specific match replaces all others.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::addresses::Addresses;
use super::settings::Settings;
use super::{Syntax, rank};
use crate::jms::permissions::{Grant, Rights};
use crate::jms::wildcard::{Index, Wildcard};
use crate::jms::xml::Node;
use crate::jms::{list, load};
use crate::{Outcome, Plan};

type Roles = BTreeSet<String>;

/// The permission types that each right needs. In Isthmus, configure allows creating and deleting.
const CREATE: &[&str] = &["createAddress", "createDurableQueue", "deleteDurableQueue"];
const SEND: &[&str] = &["send"];
const CONSUME: &[&str] = &["consume"];
const SUBSCRIBE: &[&str] = &["consume", "createNonDurableQueue"];
const SUBSCRIBE_DURABLY: &[&str] = &["consume", "createDurableQueue", "deleteDurableQueue"];

const OTHER_TYPES: &str = "deleteAddress deleteNonDurableQueue browse manage view edit";

/// Temporary destinations have such names, so their permissions are those of its match.
const TEMPORARY: &str = "00000000-0000-4000-8000-000000000000";

struct Setting<'a> {
    names: Wildcard,
    rank: usize,
    roles_by_type: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// The settings that may take precedence for some of its names.
    overridden_by: Vec<usize>,
    /// Positions in [`Acl::foreign`]: the queues that it governs, and those that it only matches.
    governed: Vec<usize>,
    matched: Vec<usize>,
}

impl<'a> Setting<'a> {
    fn new(names: Wildcard, rank: usize) -> Setting<'a> {
        let (overridden_by, governed, matched) = Default::default();
        Setting { names, rank, roles_by_type: BTreeMap::new(), overridden_by, governed, matched }
    }

    fn allows(&self, roles: &Roles, types: &[&str]) -> bool {
        let has = |granted: &BTreeSet<&str>| roles.iter().any(|role| granted.contains(&**role));
        types.iter().all(|kind| self.roles_by_type.get(kind).is_some_and(has))
    }
}

/// Queues whose permissions are not those of their own name, but of their address.
struct ForeignQueues {
    names: Wildcard,
    /// The settings that apply. All must allow an action.
    settings: Vec<usize>,
    accepts_sends: bool,
}

#[derive(Default)]
pub(super) struct Acl<'a> {
    settings: Vec<Setting<'a>>,
    by_role: HashMap<&'a str, Vec<usize>>,
    foreign: Vec<ForeignQueues>,
    temporary: Vec<usize>,
    without_auto_creation: Vec<&'a Wildcard>,
}

impl<'a> Acl<'a> {
    pub(super) fn read(
        core: &'a Node,
        syntax: &Syntax<'_>,
        addresses: &Addresses<'_>,
        settings: &'a Settings,
        plan: &mut Plan,
    ) -> Acl<'a> {
        let mut acl =
            Acl { without_auto_creation: settings.without_auto_creation(), ..Acl::default() };
        for parent in core.all(&["security-settings"]) {
            let is_known = |node: &Node| matches!(&*node.name, "security-setting" | "role-mapping");
            if load::is_incomplete(parent) || !parent.elements().all(is_known) {
                let detail = "A part that the plan cannot read may replace any match, so no \
                              permissions were granted.";
                parent.note(plan, Outcome::Manual, "permissions", detail);
                acl.settings.push(Setting::new(Wildcard::ALL, usize::MAX));
            }
        }
        // A repeated match replaces the earlier one.
        let (mut by_match, mut qualified) = (BTreeMap::new(), Vec::new());
        for node in core.all(&["security-settings", "security-setting"]) {
            let text = node.value("match").unwrap_or_default();
            by_match.insert(text, read_setting(node, text, syntax, plan));
        }
        for (text, setting) in by_match {
            match text.split_once("::") {
                Some((address, queue)) => qualified.push((address, queue, setting)),
                None => acl.settings.push(setting),
            }
        }
        let index = Index::new(acl.settings.iter().map(|setting| &setting.names));
        for at in 0..acl.settings.len() {
            let mut others = index.overlapping(&acl.settings[at].names);
            others
                .retain(|other| *other != at && acl.settings[*other].rank >= acl.settings[at].rank);
            acl.settings[at].overridden_by = others;
        }
        acl.temporary = acl.applying(&index, TEMPORARY);
        acl.add_foreign_queues(&index, qualified, syntax, addresses, settings);
        for (at, setting) in acl.settings.iter().enumerate() {
            for role in BTreeSet::from_iter(setting.roles_by_type.values().flatten()) {
                acl.by_role.entry(role).or_default().push(at);
            }
        }
        acl
    }

    /// The settings with the highest rank among those that match an address.
    fn applying(&self, index: &Index, address: &str) -> Vec<usize> {
        let mut matching = index.containing(&Wildcard::literal(address));
        let highest = matching.iter().map(|at| self.settings[*at].rank).max();
        matching.retain(|at| Some(self.settings[*at].rank) == highest);
        matching
    }

    fn add_foreign_queues(
        &mut self,
        index: &Index,
        qualified: Vec<(&str, &str, Setting<'a>)>,
        syntax: &Syntax<'_>,
        addresses: &Addresses<'_>,
        settings: &Settings,
    ) {
        let is_unreadable =
            self.settings.iter().any(|it| it.rank == usize::MAX && it.names == Wildcard::ALL);
        let declared: HashMap<_, _> =
            addresses.queues.iter().map(|it| (it.name, it.address)).collect();
        let mut own = HashMap::new();
        for (address, queue, setting) in qualified {
            if declared.get(queue) == Some(&address) && !is_unreadable {
                own.insert(queue, self.settings.len());
                self.settings.push(setting);
            } else {
                let names = syntax.parse(queue).unwrap_or_else(|wider| wider);
                self.foreign.push(ForeignQueues {
                    names,
                    settings: Vec::new(),
                    accepts_sends: false,
                });
            }
        }
        for queue in &addresses.queues {
            // Older versions name a queue in a match as ADDRESS.QUEUE.
            let mut legacy = self.applying(index, &format!("{}.{}", queue.address, queue.name));
            legacy.retain(|at| self.settings[*at].names.is_literal());
            let settings = match own.get(queue.name) {
                Some(at) => vec![*at],
                None if queue.name == queue.address && queue.is_anycast && legacy.is_empty() => {
                    continue;
                }
                None => [self.applying(index, queue.address), legacy].concat(),
            };
            let names = Wildcard::literal(queue.name);
            self.foreign.push(ForeignQueues { names, settings, accepts_sends: queue.is_anycast });
        }
        for (names, address) in settings.special_queues() {
            let settings = self.applying(index, &address);
            self.foreign.push(ForeignQueues { names, settings, accepts_sends: false });
        }
        for (at, queues) in self.foreign.iter().enumerate() {
            for setting in index.overlapping(&queues.names) {
                self.settings[setting].matched.push(at);
            }
            if let Some(setting) = queues.settings.first() {
                self.settings[*setting].governed.push(at);
            }
        }
    }

    fn all_allow(&self, settings: &[usize], roles: &Roles, types: &[&str]) -> bool {
        !settings.is_empty() && settings.iter().all(|at| self.settings[*at].allows(roles, types))
    }

    /// The addresses, or with `of_queues` the queues, for which `roles` have all of `types`.
    fn grants(&self, roles: &Roles, types: &[&str], of_queues: bool) -> Vec<Grant<'_>> {
        let own = roles.iter().filter_map(|role| self.by_role.get(&**role)).flatten();
        let is_allowed = |at: &&usize| {
            let queues = &self.foreign[**at];
            self.all_allow(&queues.settings, roles, types)
                && (queues.accepts_sends || types != SEND)
        };
        let mut grants = Vec::new();
        for setting in BTreeSet::from_iter(own).into_iter().map(|at| &self.settings[*at]) {
            if !setting.allows(roles, types) {
                continue;
            }
            let others = setting.overridden_by.iter().map(|at| &self.settings[*at]);
            let denying = others.filter(|other| !other.allows(roles, types));
            let mut except: Vec<_> = denying.map(|other| &other.names).collect();
            if of_queues {
                let names = |at: &usize| &self.foreign[*at].names;
                except.extend(setting.matched.iter().filter(|at| !is_allowed(at)).map(names));
                grants
                    .extend(setting.governed.iter().filter(is_allowed).map(names).map(Grant::new));
            }
            if setting.rank != QUALIFIED && !except.iter().any(|it| it.contains(&setting.names)) {
                grants.push(Grant { names: &setting.names, except });
            }
        }
        grants
    }

    pub(super) fn rights(&self, roles: &Roles) -> Rights<'_> {
        let mut create_queues = self.grants(roles, CREATE, true);
        for grant in &mut create_queues {
            let without = self.without_auto_creation.iter();
            grant.except.extend(without.filter(|it| it.intersection(grant.names).is_some()));
        }
        create_queues.retain(|grant| !grant.except.iter().any(|it| it.contains(grant.names)));
        Rights {
            create_queues,
            write_queues: self.grants(roles, SEND, true),
            read_queues: self.grants(roles, CONSUME, true),
            write_topics: self.grants(roles, SEND, false),
            read_topics: self.grants(roles, SUBSCRIBE, false),
            writes_temporary: self.all_allow(&self.temporary, roles, SEND),
            reads_temporary: self.all_allow(&self.temporary, roles, SUBSCRIBE),
            subscribes_durably: !self.grants(roles, SUBSCRIBE_DURABLY, false).is_empty(),
            has_non_durable_topics: roles
                .iter()
                .filter_map(|role| self.by_role.get(&**role))
                .flatten()
                .map(|at| &self.settings[*at])
                .any(|it| {
                    it.rank != QUALIFIED
                        && it.allows(roles, SUBSCRIBE)
                        && !it.allows(roles, SUBSCRIBE_DURABLY)
                }),
        }
    }
}

/// The rank of a match `ADDRESS::QUEUE`, which applies to that queue only.
const QUALIFIED: usize = 0;

fn read_setting<'a>(
    node: &'a Node,
    text: &str,
    syntax: &Syntax<'_>,
    plan: &mut Plan,
) -> Setting<'a> {
    let subject = format!("security-setting {text}");
    let mut setting = match syntax.parse(text) {
        _ if text.contains("::") => Setting::new(Wildcard::literal(text), QUALIFIED),
        Ok(names) => {
            let rank = rank(&names, text);
            Setting::new(names, rank)
        }
        Err(wider) => {
            let detail = format!(
                "Its match cannot be expressed and may replace others, so no user has permissions \
                 for {}.",
                wider.to_string().replace('>', "#")
            );
            node.cover().note(plan, Outcome::Manual, subject, detail);
            return Setting::new(wider, usize::MAX);
        }
    };
    let types = [CREATE, SEND, SUBSCRIBE].concat();
    for permission in node.all(&["permission"]) {
        let [kind, roles] = ["type", "roles"].map(|key| permission.value(key).unwrap_or_default());
        if !types.contains(&kind) && !OTHER_TYPES.split(' ').any(|other| other == kind) {
            let detail = "Unknown permission type. It was not imported.";
            permission.note(plan, Outcome::Manual, format!("permission {kind}"), detail);
        }
        setting.roles_by_type.entry(kind).or_default().extend(list(roles));
    }
    let mut differences = narrowings(&setting);
    if setting.rank == QUALIFIED {
        differences
            .push("If the queue is not declared at this address, no user can use it.".into());
    }
    let outcome = if differences.is_empty() { Outcome::Same } else { Outcome::Changed };
    differences.insert(0, "It is in the permissions of its roles' users.".to_owned());
    node.note(plan, outcome, subject, differences.join(" "));
    if setting.roles_by_type.contains_key("manage") {
        let detail = "Isthmus has no management address. Give operators a management tag instead.";
        let subject = format!("permission manage of {text}");
        node.note(plan, Outcome::Changed, subject, detail).vendor_default = text == "#";
    }
    setting
}

/// What roles lose because they have only some of the types that a right needs here.
fn narrowings(setting: &Setting<'_>) -> Vec<String> {
    let roles = |kind: &str| setting.roles_by_type.get(kind).cloned().unwrap_or_default();
    let rules: [(_, &[&str], _); 4] = [
        ("createDurableQueue", CREATE, "create queues"),
        ("deleteDurableQueue", CREATE, "delete queues"),
        ("browse", CONSUME, "browse"),
        ("createDurableQueue", &["createNonDurableQueue"], "subscribe to topics"),
    ];
    let narrowing = |(kind, needed, action): (_, &[&str], &str)| {
        let granted: Vec<_> = needed.iter().map(|kind| roles(kind)).collect();
        let lacks = |role: &&str| granted.iter().any(|roles| !roles.contains(role));
        let losers = Vec::from_iter(roles(kind).into_iter().filter(lacks)).join(", ");
        let needed = needed.join(", ");
        (!losers.is_empty()).then(|| format!("Not allowed to {action}: {losers} (needs {needed})."))
    };
    rules.into_iter().filter_map(narrowing).collect()
}
