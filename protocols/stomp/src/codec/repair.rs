//! Rewrites the invalid heads that ActiveMQ accepts.

use std::borrow::Cow;

use super::header::lines;
use super::{Headers, Rules};

/// Appends `head` as the specification requires it.
pub(super) fn repair_head(head: &[u8], rules: Rules, out: &mut String) {
    let text = String::from_utf8_lossy(head);
    let mut lines = lines(&text);
    out.push_str(match lines.next().unwrap_or_default() {
        "SUB" => "SUBSCRIBE",
        "UNSUB" => "UNSUBSCRIBE",
        command => command,
    });
    out.push('\n');
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with(':')) {
        escape_literals(line, rules, out);
        out.push_str(if line.contains(':') { "\n" } else { ":\n" });
    }
    out.push('\n');
}

/// A backslash that begins no escape sequence stands for itself.
fn escape_literals(text: &str, rules: Rules, out: &mut String) {
    let is_known = |c: &char| u8::try_from(*c).is_ok_and(|byte| rules.unescaped(byte).is_some());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\\' if rules.escapes() => out.extend([c, chars.next_if(is_known).unwrap_or(c)]),
            '\r' if rules == Rules::V1_2 => out.push_str("\\r"),
            _ => out.push(c),
        }
    }
}

/// A value of a CONNECT, which some clients escape although they must not.
pub(crate) fn unescape_login(value: &str) -> Cow<'static, str> {
    let mut valid = String::new();
    escape_literals(value, Rules::V1_2, &mut valid);
    Headers::checked("", Rules::V1_2).unescaped(&valid).into_owned().into()
}
