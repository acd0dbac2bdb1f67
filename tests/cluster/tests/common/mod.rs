//! Helpers for the tests of consensus.

#![allow(dead_code)]

pub(crate) mod fold;
pub(crate) mod load;
pub(crate) mod network;
pub(crate) mod nodes;
pub(crate) mod peers;
pub(crate) mod staged;
