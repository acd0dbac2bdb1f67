//! Turns ACL rules into the regular expressions of topic permissions.
//!
//! Mosquitto takes the first match among: the user's `deny` lines, its other lines, `pattern deny`
//! lines, other patterns.

use super::acl::{Access, Acl, Rule};

/// Refuses the wildcards of other protocols. Their subscriptions are checked only once, so a wildcard
/// would reach denied topics. No MQTT topic has these characters in its routing key.
const NO_WILDCARD: &str = "(?![^*#]*[*#])";

/// The routing key for a topic or filter.
pub(super) fn routing_key(topic: &str) -> String {
    let swap = |c| match c {
        '/' => '.',
        '.' => '/',
        '+' => '*',
        '*' => '+',
        other => other,
    };
    topic.chars().map(swap).collect()
}

/// Whose rules apply.
#[derive(Clone, Copy)]
pub(super) enum Identity<'a> {
    Anonymous,
    User(&'a str),
    /// Any certificate that the ACL does not name.
    Device,
}

/// A client at a listener that has an ACL file.
pub(super) struct Client<'a> {
    pub(super) acl: &'a Acl,
    pub(super) identity: Identity<'a>,
    /// Whether the client id is the user name.
    pub(super) has_name_as_id: bool,
}

/// The pattern for what all of `clients` may do; empty for nothing. `is_system` selects the topics that
/// begin with `$SYS`, which have their own exchange.
pub(super) fn allowed(clients: &[Client<'_>], access: Access, is_system: bool) -> String {
    let all: Option<Vec<String>> = clients.iter().map(|c| c.allowed(access, is_system)).collect();
    let Some(mut all) = all else { return String::new() };
    all.sort();
    all.dedup();
    match all.pop() {
        Some(last) => {
            format!("^{}{last}", all.iter().map(|p| format!("(?={p})")).collect::<String>())
        }
        None => ".*".to_owned(),
    }
}

impl Client<'_> {
    /// A pattern that matches at the start of the allowed keys; `None` if there are none.
    fn allowed(&self, access: Access, is_system: bool) -> Option<String> {
        let own = match self.identity {
            Identity::User(name) => self.acl.users.get(name).map_or(&[][..], |(_, rules)| rules),
            Identity::Anonymous => &self.acl.anonymous,
            Identity::Device => &[],
        };
        // Mosquitto applies no pattern to such a name.
        let is_dangerous =
            matches!(self.identity, Identity::User(name) if name.contains(['+', '#']));
        let patterns = if is_dangerous { &[][..] } else { &self.acl.patterns };
        let any = |rules: &[Rule], is_pattern, wanted: &[Access]| {
            let rules = rules.iter().filter(|rule| wanted.contains(&rule.access));
            let rules = rules.filter(|rule| rule.is_system() == is_system);
            let filters: Vec<_> =
                rules.filter_map(|rule| self.filter(&rule.filter, is_pattern)).collect();
            (!filters.is_empty()).then(|| filters.join("|"))
        };
        let (allow, deny) = ([access, Access::ReadWrite], [Access::Deny]);
        let unless = |denied: Option<String>, allowed: String| match denied {
            Some(denied) => format!("{NO_WILDCARD}(?!{denied})(?:{allowed})"),
            None => allowed,
        };
        let by_pattern = any(patterns, true, &allow).map(|p| unless(any(patterns, true, &deny), p));
        let allowed =
            any(own, false, &allow).into_iter().chain(by_pattern).reduce(|a, b| a + "|" + &b)?;
        Some(format!("(?:{})", unless(any(own, false, &deny), allowed)))
    }

    /// A filter as a pattern; `None` if it needs a user name and the client has none.
    fn filter(&self, filter: &str, is_pattern: bool) -> Option<String> {
        // A leading wildcard matches no topic that begins with `$`.
        if filter == "#" {
            return Some("[^$]".to_owned());
        }
        let (inner, end) =
            filter.strip_suffix("/#").map_or((filter, "$"), |inner| (inner, r"(?:\.|$)"));
        let mut pattern = String::new();
        let mut chars = inner.chars().peekable();
        while let Some(next) = chars.next() {
            let variable = chars.next_if(|c| is_pattern && next == '%' && matches!(c, 'u' | 'c'));
            match (next, variable) {
                (_, Some('c')) if !self.has_name_as_id => pattern.push_str("%c"),
                (_, Some(_)) => match self.identity {
                    Identity::Anonymous => return None,
                    // The broker's own `%u` would also match `a/b` for the user `a.b`.
                    Identity::User(name) => pattern.push_str(&literal(name)),
                    Identity::Device => pattern.push_str("{username}"),
                },
                ('+', None) if pattern.is_empty() => pattern.push_str("(?:[^.#$][^.#]*)?"),
                // Not `#`: in another protocol's filter it stands for any number of levels.
                ('+', None) => pattern.push_str("[^.#]*"),
                (_, None) => pattern.push_str(&literal(next.encode_utf8(&mut [0; 4]))),
            }
        }
        Some(pattern + end)
    }
}

fn literal(topic: &str) -> String {
    // The broker would replace `%u` and `%c`.
    regex::escape(&routing_key(topic)).replace('%', r"\x25")
}
