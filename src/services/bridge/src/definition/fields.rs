//! What a bridge does with the fields of a JSON body: `keep-fields`, `remove-fields`,
//! `rename-fields`, and the paths that its templates read.

use std::sync::Arc;

use isthmus_model::Value;

use super::field_path::{FieldPath, Step};
use super::{Definition, Keys, Output, Template};

const KEEP: &str = "keep-fields";
const REMOVE: &str = "remove-fields";
const RENAME: &str = "rename-fields";

/// Paths in one key. Each member of an object is compared with those of its level.
const PATHS_MAX: usize = 256;

/// What happens to a field, or to the whole body. A rule applies to each element of an array.
#[derive(Debug, Default)]
pub(crate) struct Rule {
    pub(crate) name: String,
    /// Empty for the body.
    pub(crate) path: String,
    pub(crate) new_name: Option<String>,
    /// The rules for its own fields.
    pub(crate) fields: Vec<Rule>,
    /// Whether any of them has a new name.
    pub(crate) renames: bool,
    /// Whether `keep-fields` names it.
    is_kept: bool,
    is_removed: bool,
    /// Whether its fields without a rule are removed.
    removes_others: bool,
}

/// What happens to a member of an object.
#[derive(Clone, Copy)]
pub(crate) enum Treatment<'r> {
    Remove,
    /// With its rule, if it has one.
    Keep(Option<&'r Rule>),
}

impl Rule {
    /// The rule for the body, if the definition changes any field.
    pub(super) fn read(keys: &Keys<'_>) -> Result<Option<Rule>, String> {
        let (kept, removed, renamed) =
            (keys.texts(KEEP)?, keys.texts(REMOVE)?, keys.table(RENAME)?);
        if kept.is_empty() && keys.raw(KEEP).is_some() {
            return Err(keys.error(KEEP, "is empty; name the fields to keep, or delete the key"));
        }
        for (key, count) in [(KEEP, kept.len()), (REMOVE, removed.len()), (RENAME, renamed.0.len())]
        {
            if count > PATHS_MAX {
                return Err(keys.error(key, format!("has more than {PATHS_MAX} paths")));
            }
        }
        let mut body = Rule::default();
        for path in &kept {
            body.keep(path).map_err(|problem| keys.error(KEEP, problem))?;
        }
        for path in &removed {
            body.remove(path).map_err(|problem| keys.error(REMOVE, problem))?;
        }
        for (path, to) in &renamed.0 {
            body.rename(path, to).map_err(|problem| keys.error(RENAME, problem))?;
        }
        Ok((!body.fields.is_empty()).then_some(body))
    }

    /// What happens to its field `name`.
    #[inline]
    pub(crate) fn treatment(&self, name: &str) -> Treatment<'_> {
        match self.fields.iter().find(|field| field.name == name) {
            Some(field) if field.is_removed => Treatment::Remove,
            None if self.removes_others => Treatment::Remove,
            field => Treatment::Keep(field),
        }
    }

    /// The rule for its field `name`, which is added if there is none.
    fn field(&mut self, name: &str) -> &mut Rule {
        let at = self.fields.iter().position(|field| field.name == name).unwrap_or_else(|| {
            let step = FieldPath(vec![Step::Field(name.to_owned())]).to_string();
            let dot = if self.path.is_empty() || step.starts_with('[') { "" } else { "." };
            let path = format!("{}{dot}{step}", self.path);
            self.fields.push(Rule { name: name.to_owned(), path, ..Rule::default() });
            self.fields.len() - 1
        });
        &mut self.fields[at]
    }

    /// The rule at the end of `names`, unless that field is removed.
    fn surviving(&mut self, names: &[String]) -> Option<&mut Rule> {
        names.iter().try_fold(self, |rule, name| {
            let survives = matches!(rule.treatment(name), Treatment::Keep(_));
            survives.then(|| rule.field(name))
        })
    }

    fn keep(&mut self, path: &str) -> Result<(), String> {
        let overlap = |whole: &str| {
            format!("'{whole}' keeps all of that field, but another path only a part; delete one")
        };
        let mut rule = self;
        for name in names(path)? {
            if rule.is_kept {
                return Err(overlap(&rule.path));
            }
            rule.removes_others = true;
            rule = rule.field(&name);
        }
        rule.is_kept = true;
        if rule.removes_others { Err(overlap(path)) } else { Ok(()) }
    }

    fn remove(&mut self, path: &str) -> Result<(), String> {
        let Some(rule) = self.surviving(&names(path)?) else { return Ok(()) };
        if rule.is_kept || rule.removes_others {
            return Err(format!(
                "'{path}' is also among the fields to keep; delete one of the paths"
            ));
        }
        rule.is_removed = true;
        Ok(())
    }

    fn rename(&mut self, path: &str, to: &Value) -> Result<(), String> {
        let to = to.as_str().ok_or_else(|| {
            format!("the new name of '{path}' must be a string, as in \"customer.mail\": \"email\"")
        })?;
        let (old, new) = (names(path)?, names(to)?);
        let (parent, name) = (&old[..old.len() - 1], &old[old.len() - 1]);
        let (new_parent, new_name) = (&new[..new.len() - 1], &new[new.len() - 1]);
        if !new_parent.is_empty() && new_parent != parent {
            return Err(format!(
                "'{path}' cannot move to another object; give only its new name, or write \
                 ['{to}'] if the dot is part of that name"
            ));
        }
        let is_lost = || {
            format!(
                "'{path}' is removed or not kept, so it cannot be renamed; all paths name fields \
                 as they arrive"
            )
        };
        let rule = self.surviving(&old).ok_or_else(is_lost)?;
        if rule.new_name.is_some() || name == new_name {
            return Err(format!("give '{path}' exactly one name that differs from its old one"));
        }
        let object = self.surviving(parent).ok_or_else(is_lost)?;
        if let Some(other) = object.fields.iter().find(|it| it.new_name.as_ref() == Some(new_name))
        {
            return Err(format!("'{}' and '{path}' would both be '{to}'; change one", other.path));
        }
        object.renames = true;
        object.field(name).new_name = Some(new_name.clone());
        Ok(())
    }
}

/// The names along a path, at least one. Arrays are entered with or without `[*]`.
fn names(path: &str) -> Result<Vec<String>, String> {
    let FieldPath(steps) = FieldPath::parse(path)?;
    // Templates begin so. Taken as a name, it would match nothing, and so remove nothing.
    if let Some(rest) = path.strip_prefix("body").filter(|rest| rest.starts_with(['.', '['])) {
        return Err(format!(
            "'{path}' must begin within the body; write {}, or $.{path} if the body has a field \
             named body",
            rest.trim_start_matches('.')
        ));
    }
    if steps.iter().any(|step| matches!(step, Step::Index(_))) {
        return Err(format!("'{path}' names one element of an array; write [*] for all of them"));
    }
    if steps.last() == Some(&Step::Each) {
        return Err(format!("'{path}' must end in the name of a field; delete the last [*]"));
    }
    let name = |step| if let Step::Field(name) = step { Some(name) } else { None };
    Ok(steps.into_iter().filter_map(name).collect())
}

/// The parts of a value that templates read.
#[derive(Debug, Default)]
pub(crate) struct Wanted {
    /// Its path, if a template reads the value itself.
    pub(crate) path: Option<Arc<FieldPath>>,
    pub(crate) parts: Vec<(Step, Wanted)>,
}

impl Wanted {
    fn add(&mut self, path: &Arc<FieldPath>) {
        let end = path.0.iter().fold(self, |wanted, step| {
            let at =
                wanted.parts.iter().position(|(other, _)| other == step).unwrap_or_else(|| {
                    wanted.parts.push((step.clone(), Wanted::default()));
                    wanted.parts.len() - 1
                });
            &mut wanted.parts[at].1
        });
        end.path = Some(Arc::clone(path));
    }

    /// The part whose step `is_at` accepts.
    #[inline]
    pub(crate) fn part(&self, is_at: impl Fn(&Step) -> bool) -> Option<&Wanted> {
        self.parts.iter().find(|(step, _)| is_at(step)).map(|(_, part)| part)
    }
}

impl Definition {
    /// Collects the paths of all templates, so that one pass over a body serves them all.
    pub(super) fn plan_fields(mut self) -> Result<Definition, String> {
        if self.migration.is_some() && self.changes.fields.is_some() {
            return Err(format!(
                "a migration leaves bodies as they are; use {KEEP}, {REMOVE} and {RENAME} in a \
                 bridge of its own"
            ));
        }
        let mut wanted = Wanted::default();
        self.templates().flat_map(Template::body_paths).for_each(|path| wanted.add(path));
        self.changes.wanted = (!wanted.parts.is_empty()).then_some(wanted);
        Ok(self)
    }

    /// Every template. One that is missing here would find no values in the body.
    fn templates(&self) -> impl Iterator<Item = &Template> {
        let changes = &self.changes;
        let of_output: Vec<&Template> = match &self.output {
            Output::Aws(_, how) => how.deduplication_id.iter().collect(),
            Output::Http(api) => api.variables().map(|(_, template)| template).collect(),
            _ => Vec::new(),
        };
        [&changes.exchange, &changes.routing_key, &changes.group]
            .into_iter()
            .chain(changes.partitioning.as_ref().map(|how| &how.template))
            .flatten()
            .chain(changes.text_headers.iter().map(|(_, template)| template))
            .chain(of_output)
    }
}
