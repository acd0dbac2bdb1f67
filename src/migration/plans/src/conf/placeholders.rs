//! Placeholders and template directives. Values come only from `--var`.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::{Captures, Regex};

use crate::Files;

/// `$(NAME)`, `${NAME}`, `${NAME:-DEFAULT}` and `{{ NAME }}`.
const BRACKETED: &str = r#"\$\((?<a>\w+)\)|\$\{(?<b>[\w.]+)(?::?[-?=][^}\n]*)?\}|\{\{-?\s*\.?(?<c>[A-Za-z_][\w.]*)(?:\s[^{}\n]*|\|[^{}\n]*)?\}\}"#;

#[allow(clippy::unwrap_used, reason = "the patterns are constant")]
static PATTERNS: LazyLock<[Regex; 2]> = LazyLock::new(|| {
    [BRACKETED.to_owned(), format!(r"{BRACKETED}|\$(?<d>[A-Z][A-Z0-9_]+)\b")]
        .map(|pattern| Regex::new(&pattern).unwrap())
});

/// What the brokers themselves fill in, and MQTT's reserved topics.
const RESERVED: &str = "username user_dn vhost resource name permission routing_key client_id \
                        ad_user ad_domain SYS CONTROL";

/// Which forms count as placeholders.
#[derive(Clone, Copy)]
pub(crate) enum Syntax {
    /// Those with brackets.
    Bracketed,
    /// Also `$NAME`.
    Shell,
}

fn name<'t>(found: &Captures<'t>) -> Option<&'t str> {
    let name = found.iter().skip(1).flatten().next()?.as_str();
    let is_reserved = RESERVED.split(' ').any(|word| word == name) || name.starts_with("secret.");
    (!is_reserved).then_some(name)
}

impl Syntax {
    /// Replaces the placeholders that have a value. `quote` escapes values for the file's format.
    pub(crate) fn fill<'t>(
        self,
        text: &'t str,
        files: &Files<'_>,
        quote: fn(&str) -> String,
    ) -> Cow<'t, str> {
        PATTERNS[self as usize].replace_all(text, |found: &Captures<'_>| {
            let value = name(found).and_then(|name| files.variables.get(name));
            value.map_or_else(|| found[0].to_owned(), |value| quote(value))
        })
    }

    /// What to do, if `text` has a placeholder. In a secret its name may be part of the password.
    pub(crate) fn unresolved(self, text: &str, is_secret: bool) -> Option<String> {
        let name = PATTERNS[self as usize].captures_iter(text).find_map(|found| name(&found))?;
        let name = if is_secret { "NAME" } else { name };
        Some(format!("has an unresolved placeholder; plan again with --var {name}=VALUE"))
    }
}

/// The length of the placeholder with which `text` begins.
pub(crate) fn leading(text: &str) -> Option<usize> {
    if !text.starts_with('$') && !text.starts_with("{{") {
        return None;
    }
    // Bounded, so that parsing stays linear.
    let start = &text[..text.floor_char_boundary(200)];
    PATTERNS[1].find(start).filter(|found| found.start() == 0).map(|found| found.end())
}

/// What to do about a template directive, and about the lines that depend on it.
pub(crate) const RENDER: &str = "depends on a template directive; render the file and plan again";

/// Tracks whether a line is inside a template's `if` or loop.
#[derive(Default)]
pub(crate) struct Blocks {
    depth: usize,
}

impl Blocks {
    /// Whether `line` is a directive such as `{% if x %}`, or only a placeholder.
    pub(crate) fn is_directive(&mut self, line: &str) -> bool {
        if !["{%", "{{", "<%", "$"].iter().any(|start| line.starts_with(start)) {
            return false;
        }
        let words = || line.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
        let opens = words().next().is_some_and(|w| ["if", "for", "range", "with"].contains(&w));
        let closes = words().any(|word| ["end", "endif", "endfor"].contains(&word));
        self.depth = (self.depth + usize::from(opens)).saturating_sub(usize::from(closes));
        true
    }

    /// What to do, if the current line is conditional.
    pub(crate) fn problem(&self) -> Option<String> {
        (self.depth > 0).then(|| RENDER.to_owned())
    }
}
