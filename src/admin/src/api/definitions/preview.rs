//! What an import would leave out, without a broker.

use std::collections::HashSet;
use std::sync::Arc;

use isthmus_auth::{Directory, HashCost, Hashing};
use isthmus_broker::Policy;
use isthmus_model::CommandError;

use super::super::{ApiError, TopicErrors, TopicSections};
use super::apply::remove_refused;
use super::left_out::LeftOut;
use super::plan::{Change, Job, Known, Plan};
use super::{document, sns};

/// The cheapest hashes: they are thrown away.
const COST: HashCost =
    HashCost { memory_kib: 8, iterations: 1, lanes: 1, password_bytes_max: 1024, give_back: || {} };

/// What would be left out of `file` by a broker that has nothing but the virtual host `vhost`. Blocks
/// for as long as it takes to compile patterns.
pub(in crate::api) fn preview(
    file: &[u8],
    vhost: &str,
    check_topics: &dyn Fn(&TopicSections) -> TopicErrors,
) -> Result<Vec<LeftOut>, ApiError> {
    let known = Known {
        parameters: Default::default(),
        vhosts: HashSet::from([Arc::from(vhost)]),
        directory: Arc::new(Directory::default()),
        topic_permissions: Default::default(),
        vhost_properties: Default::default(),
        hashing: Hashing::new(COST).map_err(|error| ApiError::Failed(error.to_string()))?,
    };
    let Plan { settings, topics, mut left_out, .. } = Plan::new(document::read(file)?, None, known);
    settings.into_iter().flatten().for_each(|job| left_out.extend(refused_policy(job)));
    left_out.extend(sns::left_out(&topics, &check_topics(&topics)));
    Ok(left_out)
}

/// What the broker would refuse of a policy.
fn refused_policy(Job { section, entry, change }: Job) -> Vec<LeftOut> {
    let Change::Policy(key, mut table) = change else { return Vec::new() };
    let mut left_out = Vec::new();
    while let Err(error) = Policy::parse(key.kind, &table) {
        let error = CommandError::Invalid(error.to_string());
        let Some(setting) = remove_refused(&mut table, &error) else {
            return vec![LeftOut::refused(section, &entry, &error)];
        };
        let field = format!("definition.{setting}");
        left_out.push(LeftOut::refused(section, &entry, &error).field(field));
    }
    left_out
}
