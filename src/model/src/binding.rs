//! Filters and marks on bindings. Both are stored as arguments of the binding.

use std::any::Any;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use crate::{Batch, Encodings, ExchangeKind, FilterContext, Properties, Record, Table};

/// The argument with a JMS message selector.
pub const SELECTOR: &str = "x-jms-selector";

/// The argument with an SNS filter policy.
pub const FILTER_POLICY: &str = "x-sns-filter-policy";

/// The argument with a selector that RabbitMQ's JMS client has compiled. It is a filter only at
/// [`ExchangeKind::JmsTopic`], where every binding has it.
pub const COMPILED_SELECTOR: &str = "rjms_erlang_selector";

/// The arguments that hold a filter. A binding has one of them at most.
pub const FILTER_ARGUMENTS: [&str; 2] = [SELECTOR, FILTER_POLICY];

/// The argument with the text that the binding's copies get as
/// [`Annotations::mark`](crate::Annotations::mark). Only the broker may bind with it.
pub const MARK: &str = "x-isthmus-mark";

/// Decides which messages follow a binding. The answer must depend on the message alone.
pub trait BindingFilter: fmt::Debug + Send + Sync {
    /// Whether the message follows the binding.
    fn passes(&self, message: &mut Filtered<'_>) -> bool;

    /// Whether the answer depends on [`FilterContext::arrived_at`] too.
    fn reads_arrival_time(&self) -> bool {
        false
    }
}

/// Compiles the filter in the arguments of a binding, or says what is wrong with it.
pub type CompileFilter = fn(&Table) -> Result<Arc<dyn BindingFilter>, String>;

/// The compiler for each of [`FILTER_ARGUMENTS`], and for [`COMPILED_SELECTOR`].
#[derive(Clone, Copy, Debug, Default)]
pub struct BindingFilters(pub &'static [(&'static str, CompileFilter)]);

impl BindingFilters {
    /// Compiles the filter of a binding with these arguments at an exchange of this `kind`; `None` if
    /// it has none.
    ///
    /// # Errors
    /// Which argument is wrong, and why.
    pub fn compile(
        &self,
        kind: ExchangeKind,
        arguments: &Table,
    ) -> Result<Option<Arc<dyn BindingFilter>>, String> {
        let required = (kind == ExchangeKind::JmsTopic).then_some(COMPILED_SELECTOR);
        let optional = FILTER_ARGUMENTS.into_iter().filter(|name| arguments.get(name).is_some());
        let mut given = required.into_iter().chain(optional);
        let Some(name) = given.next() else { return Ok(None) };
        if let Some(other) = given.next() {
            return Err(format!("a binding has one filter: use '{name}' or '{other}'"));
        }
        let Some((_, compile)) = self.0.iter().find(|(argument, _)| *argument == name) else {
            return Err(format!("filters in '{name}' are not supported"));
        };
        compile(arguments).map(Some).map_err(|why| format!("invalid arg '{name}': {why}"))
    }
}

/// A message that filters look at. They share what they parse of it.
pub struct Filtered<'m> {
    /// How heads are read.
    pub encodings: Encodings,
    /// The batch that holds the message.
    pub batch: &'m Batch,
    /// Its record there.
    pub record: &'m Record,
    /// What else is known.
    pub context: FilterContext,
    parsed: Vec<Box<dyn Any>>,
}

impl<'m> Filtered<'m> {
    /// A message of which nothing is parsed yet.
    #[inline]
    pub fn new(
        encodings: Encodings,
        batch: &'m Batch,
        record: &'m Record,
        context: FilterContext,
    ) -> Filtered<'m> {
        Filtered { encodings, batch, record, context, parsed: Vec::new() }
    }

    /// The message's properties.
    pub fn properties(&mut self) -> &Properties {
        self.parsed(|encodings, batch, record| {
            let encoding = encodings.get(batch.encoding);
            encoding.map(|encoding| encoding.properties(batch.head(record))).unwrap_or_default()
        })
    }

    /// What `parse` makes of the message. It is called once for each type `T`.
    pub fn parsed<T: Any>(&mut self, parse: impl FnOnce(Encodings, &Batch, &Record) -> T) -> &T {
        if !self.parsed.iter().any(|value| value.is::<T>()) {
            self.parsed.push(Box::new(parse(self.encodings, self.batch, self.record)));
        }
        match self.parsed.iter().find_map(|value| value.downcast_ref()) {
            Some(value) => value,
            None => unreachable!("a value of this type was just added"),
        }
    }
}

/// What filters decided about neighbouring messages of a batch.
#[derive(Debug)]
pub struct Verdicts {
    /// The first message's record. The others follow, up to that of the next `Verdicts`.
    pub first: u32,
    /// The filters that were asked, in the order of their addresses.
    pub filters: Arc<[Arc<dyn BindingFilter>]>,
    /// One bit for each filter: set if the messages pass it.
    pub passed: Vec<u64>,
}

/// Carries [`Verdicts`] with a batch, from the publisher's task to the routing. A copy of the batch
/// has none, since its records may differ.
#[derive(Debug, Default)]
pub struct BatchVerdicts(Mutex<Option<Arc<Vec<Verdicts>>>>);

impl BatchVerdicts {
    /// Stores `verdicts`, and returns those that were there.
    pub fn replace(&self, verdicts: Option<Arc<Vec<Verdicts>>>) -> Option<Arc<Vec<Verdicts>>> {
        std::mem::replace(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), verdicts)
    }

    /// The stored verdicts.
    pub fn get(&self) -> Option<Arc<Vec<Verdicts>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Clone for BatchVerdicts {
    fn clone(&self) -> BatchVerdicts {
        BatchVerdicts::default()
    }
}

impl PartialEq for BatchVerdicts {
    fn eq(&self, _: &BatchVerdicts) -> bool {
        true
    }
}
