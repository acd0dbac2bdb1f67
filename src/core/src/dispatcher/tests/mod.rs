//! The dispatcher over a ledger, from the outside: by feature, and against a simple model.

#![allow(clippy::unwrap_used)] // a failed test may panic

mod announcements;
mod backlog;
mod browsing;
mod choose;
mod clients;
mod clients_model;
mod credit;
mod deadletter;
mod dedup;
mod definitions;
mod delayed;
mod deletions;
mod departures;
mod discards;
mod federation;
mod filters;
mod groups;
mod holding;
mod jms;
mod jms_policies;
mod leases;
mod leases_model;
mod lifetime;
mod limits;
mod model;
mod order;
mod pages;
mod policies;
mod priority;
mod publish;
mod restart;
mod retained;
mod rig;
mod scheduler;
mod settle;
mod shards;
mod single_active;
mod stats;
mod streams;
mod transaction;
mod transfer;
mod two_phase;
mod vhost;
mod wills;
