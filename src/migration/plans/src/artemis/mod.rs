//! ActiveMQ Artemis: `broker.xml`, with the files of its users and roles.

mod acceptors;
mod acl;
mod addresses;
mod catalog;
mod security;
mod settings;

use self::addresses::Addresses;
use self::catalog::CATALOG;
use crate::jms::placeholders::Placeholders;
use crate::jms::wildcard::Wildcard;
use crate::jms::xml::Node;
use crate::jms::{self, load};
use crate::{Error, Files, Origin, Outcome, Plan, SourceFile};

pub(crate) fn detects(file: &SourceFile) -> bool {
    let has = |text| file.text.contains(text);
    file.name() == "broker.xml" && !has("activemq.apache.org/schema/core")
        || file.text.trim_start().starts_with('<') && has("urn:activemq") && has("<core")
}

pub(crate) fn plan(found: &[SourceFile], files: &Files<'_>) -> Result<Plan, Error> {
    let main = jms::main_file(found, "broker.xml")
        .ok_or_else(|| Error::new(Origin::whole("broker.xml"), "the file was not found"))?;
    let mut plan = jms::new_plan("ActiveMQ Artemis");
    let mut root = load::tree(main, files, &mut plan)?;
    Placeholders::new(files).apply(&mut root, &mut plan);
    let core = if root.name == "core" { Some(&root) } else { root.child("core") };
    let core = core.ok_or_else(|| Error::new(root.origin(), "there is no <core> element"))?;

    let syntax = Syntax::read(core, &mut plan);
    let addresses = Addresses::read(core, &mut plan);
    let settings = settings::Settings::read(core, &syntax, &mut plan);
    settings.define(core, &addresses, &mut plan);
    let users = security::plan(core, &syntax, &addresses, &settings, files, &mut plan)?;
    acceptors::plan(core, &mut plan).set(&mut plan, &users, files);
    CATALOG.report(&root, &mut plan);
    // No test runs Artemis.
    for item in &mut plan.items {
        item.outcome = item.outcome.max(Outcome::Unverified);
    }
    Ok(jms::finish(plan, main, found))
}

/// The characters of wildcards.
struct Syntax<'a> {
    one: &'a str,
    any: &'a str,
    has_dots: bool,
}

impl<'a> Syntax<'a> {
    fn read(core: &'a Node, plan: &mut Plan) -> Syntax<'a> {
        let node = core.child("wildcard-addresses");
        let value = |name, default| node.and_then(|node| node.value(name)).unwrap_or(default);
        let (one, any) = (value("single-word", "*"), value("any-words", "#"));
        let has_dots = value("delimiter", ".") == ".";
        if let Some(node) = node {
            let outcome = if (one, any, has_dots) == ("*", "#", true) {
                Outcome::Same
            } else {
                Outcome::Manual
            };
            let detail = "Clients must use dots between words, and the wildcards * and #.";
            node.note(plan, outcome, &node.name, detail);
        }
        Syntax { one, any, has_dots }
    }

    /// Like [`Wildcard::parse`].
    fn parse(&self, text: &str) -> Result<Wildcard, Wildcard> {
        if text == self.any {
            return Ok(Wildcard::ALL);
        }
        if !self.has_dots && (text.contains(self.one) || text.contains(self.any)) {
            return Err(Wildcard::ALL);
        }
        // `a#` means `a.#`.
        match text.strip_suffix(self.any).filter(|before| !before.ends_with('.')) {
            Some(before) => Wildcard::parse(&format!("{before}.{}", self.any), self.one, self.any),
            None => Wildcard::parse(text, self.one, self.any),
        }
    }
}

/// Artemis's order of matches, in which the highest comes first: names, then patterns with `*`, then
/// those with `#` by their length. The order among those with `*` is not well defined.
fn rank(names: &Wildcard, text: &str) -> usize {
    match (names.is_literal(), names.has_tail()) {
        (true, _) => usize::MAX - 1,
        (_, false) => usize::MAX - 2,
        (_, true) => text.len(),
    }
}
