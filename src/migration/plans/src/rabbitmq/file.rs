//! Reads `rabbitmq.conf`.

use super::keys::KEYS;
use crate::conf::Entry;
use crate::conf::placeholders::{Blocks, RENDER, Syntax};
use crate::{Error, Files, SourceFile};

/// Encloses a value of several lines.
const FENCE: &str = "'''";

/// An `include` line is an entry with that key.
pub(super) fn read(file: &SourceFile, files: &Files<'_>) -> Result<Vec<Entry>, Error> {
    let (mut entries, mut blocks) = (Vec::<Entry>::new(), Blocks::default());
    let mut lines = file.text.lines().map(str::trim).zip(1..);
    while let Some((line, number)) = lines.next() {
        let origin = file.line(number);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if blocks.is_directive(line) {
            // Like an include that is missing: it may stand for any settings.
            let entry = entries.push_mut(Entry::new("include", "", origin, Syntax::Bracketed));
            (entry.subject, entry.problem) = ("template".to_owned(), Some(RENDER.to_owned()));
            continue;
        }
        let include = line.strip_prefix("include ").filter(|rest| !rest.contains('='));
        let pair = include.map(|path| ("include", path)).or_else(|| line.split_once('='));
        let (key, value) =
            pair.ok_or_else(|| Error::new(origin.clone(), "expected KEY = VALUE"))?;
        let value = match value.trim() {
            FENCE => {
                let rest = lines.by_ref().map(|(line, _)| line).take_while(|line| *line != FENCE);
                rest.collect::<Vec<_>>().join("\n")
            }
            value => unquoted(value).to_owned(),
        };
        let fill = |text| Syntax::Bracketed.fill(text, files, str::to_owned);
        let mut entry = Entry::new(&fill(key.trim()), &fill(&value), origin, Syntax::Bracketed);
        let in_key = Syntax::Bracketed.unresolved(&entry.key, false);
        entry.problem = blocks.problem().or(in_key).or(entry.problem);
        if value.starts_with("encrypted:") {
            entry.problem =
                Some("is encrypted; decrypt it with `rabbitmqctl decode` and plan again".into());
        }
        KEYS.check(&mut entry);
        entries.push(entry);
    }
    Ok(entries)
}

/// Without single quotes, `#` begins a comment.
fn unquoted(value: &str) -> &str {
    let quoted = value.strip_prefix('\'').and_then(|rest| rest.rsplit_once('\''));
    match quoted {
        Some((inner, _)) => inner,
        None => value.split('#').next().unwrap_or(value).trim_end(),
    }
}
