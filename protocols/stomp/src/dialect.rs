//! Spellings of destinations that need a setting, because they are also valid queue names.

use std::borrow::Cow;
use std::collections::BTreeSet;

use isthmus_contract::jms::{Kind, Prefixes, percent_encoded};

/// How clients write destinations.
#[derive(Clone, Debug, Default)]
pub struct Dialect {
    /// Artemis's address prefixes.
    pub prefixes: Prefixes,
    /// Whether every comma separates destinations, as in ActiveMQ.
    pub splits_at_commas: bool,
}

impl Dialect {
    /// The header `destination` as [`crate::destination`] reads it.
    pub(crate) fn normalize<'a>(&self, text: Cow<'a, str>) -> Cow<'a, str> {
        if !(self.splits_at_commas && text.contains(',')) {
            return self.replace_prefix(&text).map_or(text, Cow::Owned);
        }
        let qualify = |part: &str| match self.replace_prefix(part) {
            Some(replaced) => replaced,
            None if part.starts_with('/') => part.to_owned(),
            None => format!("/queue/{}", percent_encoded(part, false)),
        };
        // As in ActiveMQ, a part that is named twice counts once.
        let parts: BTreeSet<String> =
            text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(qualify).collect();
        Vec::from_iter(parts).join(",").into()
    }

    fn replace_prefix(&self, text: &str) -> Option<String> {
        let (name, kind) = self.prefixes.strip(text)?;
        let prefix = if kind == Kind::Queue { "/queue/" } else { "/topic/" };
        (text.strip_prefix(prefix) != Some(name))
            .then(|| [prefix, &percent_encoded(name, false)].concat())
    }
}
