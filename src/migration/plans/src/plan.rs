//! The result of planning.

use std::collections::HashMap;
use std::fmt;

use serde::Serialize;
use serde_json::{Map, Value};

use crate::Kind;
use crate::wider::{WiderAccess, Withheld};

/// What becomes of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// No application can tell a difference.
    Same,
    /// No difference is known, but the behaviour was not compared with the source broker's.
    // Scripts that read the report know four outcomes.
    #[serde(rename = "same")]
    Unverified,
    /// Isthmus has the effect by other means, or with a difference that the item names.
    Changed,
    /// The operator must do something.
    Manual,
    /// Isthmus has no counterpart.
    Unsupported,
}

/// Where an item comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Origin {
    /// A path or a URL.
    pub file: String,
    /// Counted from 1.
    pub line: Option<usize>,
}

impl Origin {
    /// A whole file, or a URL.
    pub fn whole(file: impl fmt::Display) -> Origin {
        Origin { file: file.to_string(), line: None }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "{}:{line}", self.file),
            None => f.write_str(&self.file),
        }
    }
}

/// One setting or object of the source. No field contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Item {
    /// What becomes of it.
    pub outcome: Outcome,
    /// Its name in the source's terms, such as `queue orders`.
    pub subject: String,
    /// What it becomes, or what to do.
    pub detail: String,
    /// Where it is.
    #[serde(flatten)]
    pub origin: Origin,
    /// Whether it is as in the vendor's template. Reports summarise these.
    pub vendor_default: bool,
    /// The source's restriction that Isthmus cannot enforce.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wider_access: Option<WiderAccess>,
    /// Whether a broker can start although the item is manual or unsupported, because it neither
    /// affects messages nor widens access.
    #[serde(skip)]
    pub is_advisory: bool,
    /// Whether it is imported without a field that the plan does not know, such as a misspelt password.
    #[serde(skip)]
    pub has_unknown_fields: bool,
    /// What [`Plan::withhold_wider_access`] removes.
    #[serde(skip)]
    pub(crate) withheld: Option<Withheld>,
}

/// What a source becomes.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The product, and its version if that is known.
    pub product: String,
    /// In the order in which they were read.
    pub items: Vec<Item>,
    /// The content of `isthmus.toml`.
    pub settings: toml::Table,
    /// The content of `definitions.json`.
    pub definitions: Map<String, Value>,
    /// The kind of the files, if the source is not a running broker.
    pub kind: Option<Kind>,
    /// What only a broker that starts from the plan needs.
    pub for_start: ForStart,
}

/// See [`Plan::prepare_start`].
#[derive(Clone, Default)]
pub struct ForStart {
    /// The passwords that the source has in plain text, by their hashes in the definitions.
    pub(crate) passwords: HashMap<String, String>,
    /// The user that the source creates only at its first start.
    pub(crate) default_user: Option<String>,
    /// The region in the source's ARNs, whichever one its clients sign for.
    pub(crate) region: Option<String>,
    /// The indexes of the open items that do not keep a broker in test mode from starting, because
    /// the source ignores them too, or an affected test fails visibly.
    pub(crate) advisory_in_tests: Vec<usize>,
    /// The index of the item that test mode resolves.
    pub(crate) credentials_item: Option<usize>,
}

impl fmt::Debug for ForStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ForStart").finish_non_exhaustive()
    }
}

impl Plan {
    /// Adds a manual item that does not keep a broker from starting.
    pub(crate) fn advise(
        &mut self,
        origin: Origin,
        subject: impl Into<String>,
        detail: impl Into<String>,
    ) {
        self.note(Outcome::Manual, origin, subject, detail).is_advisory = true;
    }

    /// Adds an item.
    pub fn note(
        &mut self,
        outcome: Outcome,
        origin: Origin,
        subject: impl Into<String>,
        detail: impl Into<String>,
    ) -> &mut Item {
        let (subject, detail) = (subject.into(), detail.into());
        self.items.push_mut(Item {
            outcome,
            subject,
            detail,
            origin,
            vendor_default: false,
            wider_access: None,
            is_advisory: false,
            has_unknown_fields: false,
            withheld: None,
        })
    }

    /// Sets a configuration key, such as `listeners.mqtt`.
    pub fn set(&mut self, key: &str, value: impl Into<toml::Value>) {
        let (sections, name) = key.rsplit_once('.').unwrap_or(("", key));
        let mut table = &mut self.settings;
        for section in sections.split('.').filter(|section| !section.is_empty()) {
            let entry = table.entry(section).or_insert_with(|| toml::Table::new().into());
            let toml::Value::Table(inner) = entry else { return };
            table = inner;
        }
        table.insert(name.to_owned(), value.into());
    }

    /// Adds an object to a section of the definitions, such as `queues`.
    pub fn define(&mut self, section: &str, object: Value) {
        let list = self.definitions.entry(section).or_insert_with(|| Value::Array(Vec::new()));
        if let Value::Array(list) = list {
            list.push(object);
        }
    }
}
