//! Access policies in the language of AWS IAM.
//!
//! [`Policy::parse`] reads a document and refuses whatever it could not enforce. [`Policies::decide`]
//! evaluates the policies that apply to a [`Request`], in IAM's order. This crate reads no clock and
//! does not know the broker's own permissions, which the caller checks as well.
//!
//! The region and the partition of an ARN are never compared. All regions lead to the same queues,
//! so a client could otherwise avoid a `Deny` by signing for another region.

mod action;
mod condition;
mod decision;
mod deployment;
mod iso8601;
mod json;
mod key;
mod pattern;
mod policy;
mod principal;
mod request;

use std::sync::Arc;

pub use decision::{Decision, Policies};
pub use deployment::{Deployment, Organization, VpcEndpoint};
pub use json::check_unique_names;
pub use key::Key;
pub use policy::{Kind, Policy, PolicyError};
pub use principal::{Principal, is_account, is_name};
pub use request::{Context, Request, TagChange, Tags, session_id};

/// The policies of a user.
#[derive(Debug, Default)]
pub struct Identity {
    /// The virtual host whose account the user belongs to, if an operator has chosen one.
    pub home: Option<Arc<str>>,
    /// If this is empty, only resource policies can allow the user anything.
    pub policies: Vec<Policy>,
    /// The values of `aws:PrincipalTag`.
    pub tags: Tags,
}

/// A set of rights that users can assume for a limited time.
#[derive(Debug)]
pub struct Role {
    /// When it was created, in milliseconds since 1970. Sessions of an earlier role with the same
    /// name are not valid for this one.
    pub created_ms: i64,
    /// Who may assume it.
    pub trust: Policy,
    /// What its sessions may do.
    pub policies: Vec<Policy>,
    /// The user whose permissions in the broker bound its sessions; `None` for whoever assumes it.
    pub user: Option<Arc<str>>,
    /// The longest session, in seconds.
    pub session_s_max: i64,
    /// The values of `aws:PrincipalTag` in its sessions.
    pub tags: Tags,
}
