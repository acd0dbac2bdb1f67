//! A plan as text and as JSON. Values of settings and definitions may be secret, and are not shown.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use isthmus_migrate::{Item, Outcome, Plan};
use serde_json::{Value, json};

use super::setting_keys;
use crate::table::printable;

/// What needs action comes first.
const OUTCOMES: [(Outcome, &str); 5] = [
    (Outcome::Manual, "manual"),
    (Outcome::Unsupported, "unsupported"),
    (Outcome::Changed, "changed"),
    (Outcome::Unverified, "unverified"),
    (Outcome::Same, "same"),
];

/// Longer lines are wrapped between words.
const WIDTH: usize = 80;

/// The indentation of details, and of the further lines of a heading.
const DETAIL: &str = "      ";
const HEADING: &str = "    ";

/// How many unverified or changed items with the same detail are listed without `--verbose`.
const ALIKE_MAX: usize = 5;

/// How many items are manual or unsupported.
pub(super) fn open_items(plan: &Plan) -> usize {
    count(plan, Outcome::Manual) + count(plan, Outcome::Unsupported)
}

fn count(plan: &Plan, outcome: Outcome) -> usize {
    plan.items.iter().filter(|item| item.outcome == outcome).count()
}

/// The number of items by outcome. Unverified items count as same.
fn counts(plan: &Plan) -> impl Iterator<Item = (&'static str, usize)> {
    OUTCOMES.into_iter().filter_map(move |(outcome, name)| match outcome {
        Outcome::Unverified => None,
        Outcome::Same => Some((name, count(plan, outcome) + count(plan, Outcome::Unverified))),
        _ => Some((name, count(plan, outcome))),
    })
}

/// The number of objects in each section that has any.
fn sections(plan: &Plan) -> BTreeMap<&str, usize> {
    let lists = plan.definitions.iter();
    let lists = lists.filter_map(|(name, list)| Some((name.as_str(), list.as_array()?.len())));
    lists.filter(|(_, count)| *count > 0).collect()
}

pub(super) fn json(plan: &Plan, source: &str) -> Value {
    let counts: BTreeMap<_, _> = counts(plan).collect();
    let item = |item: &Item| {
        let mut value = json!(item);
        if item.outcome == Outcome::Unverified {
            value["unverified"] = true.into();
        }
        value
    };
    let items: Vec<Value> = plan.items.iter().map(item).collect();
    json!({
        "product": plan.product,
        "source": source,
        "counts": counts,
        "items": items,
        "settings": setting_keys(&plan.settings),
        "definitions": sections(plan),
    })
}

/// JSON escapes only the first 32 control characters, but terminals also act on the others.
pub(super) fn json_text(value: &Value) -> String {
    let mut text = String::new();
    for c in format!("{value:#}").chars() {
        match c.is_control() && c != '\n' {
            true => text.push_str(&format!("\\u{:04x}", u32::from(c))),
            false => text.push(c),
        }
    }
    text
}

pub(super) fn text(plan: &Plan, source: &str, is_verbose: bool) -> String {
    let counts: Vec<_> = counts(plan).map(|(name, count)| format!("{count} {name}")).collect();
    let field = |name: &str, value: &str| wrap(&format!("{name:14}"), &" ".repeat(14), value);
    let mut lines = wrap("", HEADING, &format!("{} ({source})", plan.product));
    lines.extend(field("Items:", &counts.join(", ")));
    if let unverified @ 1.. = count(plan, Outcome::Unverified) {
        let text = format!("{unverified} counted as same, but not compared with the source broker");
        lines.extend(field("Unverified:", &text));
    }
    if !sections(plan).is_empty() {
        lines.extend(field("Definitions:", &counted(&sections(plan))));
    }
    // What makes the exit status 2 is always listed.
    let is_listed = |item: &&Item| match item.outcome {
        Outcome::Same => is_verbose,
        Outcome::Unverified | Outcome::Changed => is_verbose || !item.vendor_default,
        Outcome::Manual | Outcome::Unsupported => true,
    };
    let (listed, others): (Vec<_>, Vec<_>) =
        plan.items.iter().filter(|item| item.wider_access.is_none()).partition(is_listed);
    for (outcome, name) in OUTCOMES {
        if outcome == Outcome::Changed {
            lines.extend(wider_access(plan, source));
        }
        let groups = by_detail(listed.iter().copied().filter(|item| item.outcome == outcome));
        if !groups.is_empty() {
            lines.extend([String::new(), name.to_uppercase()]);
        }
        let most = if is_verbose || outcome > Outcome::Changed { usize::MAX } else { ALIKE_MAX };
        for group in groups {
            lines.extend(group.iter().take(most).flat_map(|item| heading(item, source)));
            if group.len() > most {
                lines.push(format!("  and {} more", group.len() - most));
            }
            lines.extend(wrap(DETAIL, DETAIL, &group[0].detail));
        }
    }
    lines.push(String::new());
    if !others.is_empty() {
        let defaults = others.iter().filter(|item| item.vendor_default).count();
        let parts = [(others.len() - defaults, "same"), (defaults, "at the vendor's default")];
        let parts = parts.iter().filter(|(count, _)| *count > 0);
        let parts: Vec<_> = parts.map(|(count, what)| format!("{count} {what}")).collect();
        let text = format!("Not listed: {}. --verbose lists all items.", parts.join(", "));
        lines.extend(wrap("", "", &text));
    }
    lines.join("\n")
}

/// `text` in printable lines. The first starts with `first`, and the others with `indent`.
fn wrap(first: &str, indent: &str, text: &str) -> Vec<String> {
    let mut lines = Vec::<String>::new();
    for word in printable(text).split(' ').filter(|_| !text.is_empty()) {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= WIDTH => {
                line.push(' ');
                line.push_str(word);
            }
            Some(_) if word.is_empty() => {}
            Some(line) => {
                line.truncate(line.trim_end().len());
                lines.push(format!("{indent}{word}"));
            }
            None => lines.push(format!("{first}{word}")),
        }
    }
    lines
}

/// The lines of the section on wider access, which is never shortened.
pub(super) fn wider_access(plan: &Plan, source: &str) -> Vec<String> {
    let groups = by_detail(plan.items.iter().filter(|item| item.wider_access.is_some()));
    let Some(first) = groups.first() else { return Vec::new() };
    let state = if first[0].outcome == Outcome::Manual { "withheld" } else { "accepted" };
    let mut lines = vec![String::new(), format!("WIDER ACCESS ({state})")];
    for group in groups {
        lines.extend(group.iter().flat_map(|item| heading(item, source)));
        lines.extend(wrap(DETAIL, DETAIL, &group[0].detail));
    }
    lines
}

/// Such as `1 policy, 3 queues`.
pub(super) fn counted(sections: &BTreeMap<&str, usize>) -> String {
    let one = |(section, count): (&&str, &usize)| {
        let name = match (*count, *section) {
            (1, "policies") => "policy",
            (1, section) => section.strip_suffix('s').unwrap_or(section),
            (_, section) => section,
        };
        format!("{count} {}", name.replace('_', " "))
    };
    sections.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// Groups items with the same detail, in the order of their first.
fn by_detail<'p>(items: impl Iterator<Item = &'p Item>) -> Vec<Vec<&'p Item>> {
    let (mut groups, mut positions) = (Vec::<Vec<&Item>>::new(), HashMap::new());
    for item in items {
        let position = *positions.entry(&item.detail).or_insert(groups.len());
        match groups.get_mut(position) {
            Some(group) => group.push(item),
            None => groups.push(vec![item]),
        }
    }
    groups
}

fn heading(item: &Item, source: &str) -> Vec<String> {
    wrap("  ", HEADING, &title(item, source))
}

/// The subject and its place, without the part of the path that the first line shows.
fn title(item: &Item, source: &str) -> String {
    let path = Path::new(&item.origin.file);
    let file = match (path.strip_prefix(source), item.origin.line) {
        (Ok(rest), _) if !rest.as_os_str().is_empty() => rest.to_string_lossy(),
        (Ok(_), Some(_)) => path.file_name().unwrap_or_default().to_string_lossy(),
        (Ok(_), None) => return item.subject.clone(),
        (Err(_), _) => path.to_string_lossy(),
    };
    let line = item.origin.line.map(|line| format!(":{line}")).unwrap_or_default();
    if line.is_empty() && item.subject == format!("file {file}") {
        return item.subject.clone();
    }
    format!("{}  ({file}{line})", item.subject)
}
