//! The resources of the management API. Each folder has the route table in its `mod.rs`, and the
//! resource's handlers, metrics, findings and search. What they share is in [`crate::api`].

pub(crate) mod alerts;
pub(crate) mod audit_log;
pub(crate) mod backups;
mod blocks;
pub(crate) mod bridges;
pub(crate) mod cluster;
mod compatibility;
pub(crate) mod connections;
pub(crate) mod definitions;
pub(crate) mod diagnostics;
pub(crate) mod encryption;
pub(crate) mod exchanges;
pub(crate) mod federation;
pub(crate) mod firehose;
mod flow;
pub(crate) mod kinesis;
pub(crate) mod login;
pub(crate) mod losses;
pub(crate) mod messages;
pub(crate) mod mqtt;
pub(crate) mod overview;
pub(crate) mod policies;
pub(crate) mod queries;
pub(crate) mod queues;
pub(crate) mod sessions;
pub(crate) mod sns;
mod sqs;
pub(crate) mod storage_quota;
pub(crate) mod streams;
pub(crate) mod trash;
pub(crate) mod users;
pub(crate) mod vhosts;

use crate::api::routes::Route;

pub(crate) const ROUTES: &[&[Route]] = &[
    alerts::ROUTES,
    audit_log::ROUTES,
    backups::ROUTES,
    blocks::ROUTES,
    bridges::ROUTES,
    cluster::ROUTES,
    compatibility::ROUTES,
    connections::ROUTES,
    definitions::ROUTES,
    diagnostics::ROUTES,
    encryption::ROUTES,
    exchanges::ROUTES,
    federation::ROUTES,
    firehose::ROUTES,
    flow::ROUTES,
    kinesis::ROUTES,
    login::ROUTES,
    losses::ROUTES,
    messages::ROUTES,
    mqtt::ROUTES,
    overview::ROUTES,
    policies::ROUTES,
    queries::ROUTES,
    queues::ROUTES,
    sessions::ROUTES,
    sns::ROUTES,
    sqs::ROUTES,
    streams::ROUTES,
    trash::ROUTES,
    users::ROUTES,
    vhosts::ROUTES,
];
