//! Bindings with a filter or a mark.

use std::cmp::Ordering;
use std::sync::{Arc, OnceLock};

use isthmus_model::binding::{COMPILED_SELECTOR, FILTER_ARGUMENTS, MARK};
use isthmus_model::{
    Annotations, BindingDef, BindingFilter, BindingFilters, ExchangeKind, QueueId, Value,
};

use super::TopicScope;
use super::bindings::Binding;
use super::targets::Target;

/// The filter and the mark of a binding that has either. Rules are ordered as their bindings are.
#[derive(Debug)]
pub struct Rule {
    binding: Arc<Binding>,
    /// Of the binding's source.
    kind: ExchangeKind,
    pub(super) target: Target,
    /// The annotations of new messages that follow it, if it has a mark.
    marked: Option<Arc<Annotations>>,
    scope: Option<Box<TopicScope>>,
    /// Compiled at its first use, so that standbys and new leaders compile nothing.
    filter: OnceLock<Option<Arc<dyn BindingFilter>>>,
}

/// Whether a binding has an argument that holds a filter.
pub(crate) fn has_filter(def: &BindingDef) -> bool {
    FILTER_ARGUMENTS
        .iter()
        .chain([&COMPILED_SELECTOR])
        .any(|name| def.arguments.get(name).is_some())
}

impl Rule {
    /// The rule of a binding that leads to `target`; `None` for an ordinary binding.
    pub(super) fn of(kind: ExchangeKind, binding: &Arc<Binding>, target: &Target) -> Option<Rule> {
        let mark = binding.def.arguments.get(MARK).and_then(Value::as_str);
        let marked = |mark: &str| Annotations { mark: Some(mark.into()), ..Annotations::default() };
        let scope = TopicScope::of(&binding.def).map(Box::new);
        (mark.is_some() || scope.is_some() || has_filter(&binding.def)).then(|| Rule {
            binding: Arc::clone(binding),
            kind,
            target: target.clone(),
            marked: mark.map(marked).map(Arc::new),
            scope,
            filter: OnceLock::new(),
        })
    }

    /// The binding's filter. One that does not compile lets everything pass: only a release that
    /// ignored the argument can have stored it.
    pub fn filter(&self, filters: BindingFilters) -> Option<&Arc<dyn BindingFilter>> {
        let compile = || filters.compile(self.kind, &self.binding.def.arguments).ok().flatten();
        self.filter.get_or_init(compile).as_ref()
    }

    /// Whether a message with these routing keys may follow it.
    pub(super) fn covers(&self, keys: &[&str]) -> bool {
        self.scope.as_ref().is_none_or(|scope| keys.iter().any(|key| scope.contains(key)))
    }

    pub(crate) fn is_marked(&self) -> bool {
        self.marked.is_some()
    }

    /// The queue whose copy it marks, and the annotations with the mark.
    pub(crate) fn mark(&self) -> Option<(QueueId, Arc<Annotations>)> {
        let Target::Queue(queue) = self.target else { return None };
        Some((queue, self.marked.clone()?))
    }
}

impl PartialEq for Rule {
    fn eq(&self, other: &Rule) -> bool {
        self.binding == other.binding
    }
}

impl Eq for Rule {}

impl PartialOrd for Rule {
    fn partial_cmp(&self, other: &Rule) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Rule {
    fn cmp(&self, other: &Rule) -> Ordering {
        self.binding.cmp(&other.binding)
    }
}
