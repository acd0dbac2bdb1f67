//! A slow and plain filter on a tree, with which the fuzz target and the tests compare the real one.

use std::sync::LazyLock;

use isthmus_model::{Table, Value};
use serde_json::{Map, Value as Json};

use crate::config::Config;
use crate::definition::Definition;

/// The three keys, with paths as lists of names that need no quotes.
#[derive(Clone, Debug, Default)]
pub(super) struct Paths {
    pub(super) keep: Vec<Vec<&'static str>>,
    pub(super) remove: Vec<Vec<&'static str>>,
    pub(super) rename: Vec<(Vec<&'static str>, &'static str)>,
}

impl Paths {
    /// A bridge with these keys, whose routing key is `template`.
    pub(super) fn definition(&self, template: &str) -> Result<Definition, String> {
        let text = |text: &str| Value::String(text.to_owned());
        let list = |paths: &[Vec<&str>]| match paths {
            [] => Value::Null,
            _ => Value::List(paths.iter().map(|path| text(&path.join("."))).collect()),
        };
        let renames = self.rename.iter().map(|(path, name)| (path.join("."), text(name)));
        let keys = [
            ("src-queue", text("q")),
            ("dest-exchange-key", text(template)),
            ("keep-fields", list(&self.keep)),
            ("remove-fields", list(&self.remove)),
            ("rename-fields", Value::Map(Table(renames.collect()))),
        ];
        let keys = Table(keys.into_iter().map(|(key, value)| (key.to_owned(), value)).collect());
        Config::default().read("/", "name", &Value::Map(keys))
    }

    /// The result for `value`, which is at `path`; `None` if it must be dead-lettered.
    pub(super) fn apply(&self, value: &Json, path: &[&str]) -> Option<Json> {
        let all = self.keep.iter().chain(&self.remove).chain(self.rename.iter().map(|it| &it.0));
        let mut inside = all.filter(|other| other.len() > path.len() && other.starts_with(path));
        if inside.next().is_none() {
            return Some(value.clone());
        }
        match value {
            Json::Null => Some(Json::Null),
            Json::Array(elements) => elements.iter().map(|each| self.apply(each, path)).collect(),
            Json::Object(members) => {
                let mut out = Map::new();
                for (name, value) in members {
                    let path = [path, &[name.as_str()]].concat();
                    let is_near =
                        |kept: &Vec<&str>| kept.starts_with(&path) || path.starts_with(kept);
                    let is_kept = self.keep.is_empty() || self.keep.iter().any(is_near);
                    if !is_kept || self.remove.contains(&path) {
                        continue;
                    }
                    let renamed = self.rename.iter().find(|(other, _)| *other == path);
                    let name = renamed.map_or(name.as_str(), |(_, name)| name);
                    if out.insert(name.to_owned(), self.apply(value, &path)?).is_some() {
                        return None;
                    }
                }
                Some(out.into())
            }
            _ => None,
        }
    }
}

/// Filters an arbitrary `body` in several ways.
///
/// # Panics
/// If a result is not that of the reference.
pub(crate) fn compare(body: &[u8]) {
    static BRIDGES: LazyLock<Vec<(Paths, Definition)>> = LazyLock::new(|| {
        let (keep, remove) = (vec![vec!["a"], vec!["b", "a"]], vec![vec!["c"], vec!["a", "b"]]);
        let rename = vec![(vec!["a"], "b"), (vec!["b"], "a"), (vec!["a", "a"], "c")];
        let all =
            [Paths { remove: remove.clone(), ..Paths::default() }, Paths { keep, remove, rename }];
        let read =
            |paths: &Paths| paths.definition("${body.a}${body.c[0].b}").expect("it is valid");
        all.into_iter().map(|paths| (paths.clone(), read(&paths))).collect()
    });
    let tree = |json: &[u8]| serde_json::from_slice::<Json>(json).ok();
    for (paths, Definition { changes, .. }) in BRIDGES.iter() {
        let result = super::filter(body, changes.fields.as_ref(), changes.wanted.as_ref());
        // A tree cannot hold all that is valid, such as 1e999, and hides members with one name.
        if let (Ok(filtered), Some(before)) = (result, tree(body)) {
            let after = tree(filtered.body.as_deref().unwrap_or(body));
            assert!(after.is_some() && after == paths.apply(&before, &[]));
        }
    }
}
