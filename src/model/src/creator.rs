//! Who has created an exchange, a queue or a binding (ADR 74).

use std::sync::Arc;

use crate::BindingDef;

/// Who has created an object. Only an operator's objects are pruned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Creator {
    /// A messaging client, a service such as a bridge, or the broker itself.
    #[default]
    Client,
    /// An import, or the management API.
    Operator,
    /// It was created before release 0.6, which did not record this.
    Unknown,
}

/// An exchange, a queue or a binding of a virtual host.
#[derive(Clone, Debug, PartialEq)]
pub enum TopologyObject {
    /// An exchange, by name.
    Exchange(Arc<str>),
    /// A queue, by name.
    Queue(Arc<str>),
    /// A binding.
    Binding(BindingDef),
}
