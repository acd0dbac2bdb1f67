//! Paths to the fields of a JSON body, written as in SQL's `JSON_VALUE`: `$.items[0]['pm2.5']`.

use std::fmt;

/// Bounds the recursion of whatever follows a path.
const STEPS_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Field(String),
    /// An element of an array, counted from 0.
    Index(usize),
    /// `[*]`
    Each,
}

/// A path with at least one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FieldPath(pub(crate) Vec<Step>);

impl FieldPath {
    /// The leading `$.` is optional.
    pub(crate) fn parse(text: &str) -> Result<FieldPath, String> {
        let invalid = || {
            format!(
                "'{text}' is not a path; write customer.email or items[*].price, and quote a name \
                 with other characters, as in ['pm2.5']"
            )
        };
        let rooted = text.strip_prefix('$').filter(|rest| rest.starts_with(['.', '[']));
        let dotted = format!(".{text}");
        let (mut rest, mut steps) = (rooted.unwrap_or(&dotted), Vec::new());
        while !rest.is_empty() {
            let step;
            (step, rest) = next_step(rest).ok_or_else(invalid)?;
            steps.push(step);
        }
        if steps.len() > STEPS_MAX {
            return Err(format!("'{text}' has more than {STEPS_MAX} steps"));
        }
        Ok(FieldPath(steps))
    }
}

fn next_step(path: &str) -> Option<(Step, &str)> {
    if let Some(path) = path.strip_prefix('.').filter(|rest| !rest.starts_with('[')) {
        let (name, rest) = path.split_at(path.find(['.', '[']).unwrap_or(path.len()));
        return is_plain(name).then(|| (Step::Field(name.to_owned()), rest));
    }
    let path = path.strip_prefix('.').unwrap_or(path).strip_prefix('[')?;
    if let Some(quote) = path.chars().next().filter(|first| ['\'', '"'].contains(first)) {
        let (name, rest) = path[1..].split_once(quote).filter(|(name, _)| !name.contains('\\'))?;
        return Some((Step::Field(name.to_owned()), rest.strip_prefix(']')?));
    }
    let (index, rest) = path.split_once(']')?;
    Some((if index == "*" { Step::Each } else { Step::Index(index.parse().ok()?) }, rest))
}

/// Whether `name` needs no quotes. A pattern, a list, a variable or a path in another syntax must not
/// pass for a name, because it would match nothing, and so remove nothing.
fn is_plain(name: &str) -> bool {
    let is_special = |it: char| it.is_whitespace() || ".[]{}*\"'\\,/>".contains(it);
    !name.bytes().all(|it| it.is_ascii_digit()) && !name.contains(is_special)
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().enumerate().try_for_each(|(at, step)| match step {
            Step::Field(name) if !is_plain(name) => write!(f, "[\"{name}\"]"),
            Step::Field(name) if at == 0 => f.write_str(name),
            Step::Field(name) => write!(f, ".{name}"),
            Step::Index(index) => write!(f, "[{index}]"),
            Step::Each => f.write_str("[*]"),
        })
    }
}
