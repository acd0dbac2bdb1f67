//! What an import would leave out, without a broker.

use std::collections::HashSet;
use std::sync::Arc;

use isthmus_auth::{Directory, HashCost, Hashing};

use crate::check::{Existing, check};
use crate::plan::{Change, Job, Plan};
use crate::policy_refusal::{PolicyRefusal, validate};
use crate::{AwsErrors, AwsSections, Document, Error, LeftOut, PolicyChange, aws};

/// The cheapest hashes: they are thrown away.
const COST: HashCost =
    HashCost { memory_kib: 8, iterations: 1, lanes: 1, password_bytes_max: 1024, give_back: || {} };

/// What a new broker that has only the virtual host `vhost` would leave out of `document`.
/// `check_aws` checks the sections of the AWS services. Blocks while it compiles patterns.
///
/// # Errors
/// If password hashing cannot be set up.
pub fn preview(
    document: Document,
    vhost: &str,
    check_aws: &dyn Fn(&AwsSections) -> AwsErrors,
) -> Result<Vec<LeftOut>, Error> {
    let existing = Existing {
        reserved_users: Default::default(),
        team_refusal: None,
        starts_links: false,
        default_queue_type: None,
        parameters: Default::default(),
        vhosts: HashSet::from([Arc::from(vhost)]),
        directory: Arc::new(Directory::default()),
        topic_permissions: Default::default(),
        vhost_properties: Default::default(),
        hashing: Hashing::new(COST).map_err(|error| Error::Failed(error.to_string()))?,
    };
    let Plan { settings, aws, mut left_out, .. } = check(document, None, existing);
    settings.into_iter().flatten().for_each(|job| drop(accepted_policy(job, &mut left_out)));
    left_out.extend(aws::left_out(&aws, &check_aws(&aws)));
    Ok(left_out)
}

/// Reports what the broker would refuse of a policy, and returns the rest.
pub(crate) fn accepted_policy(
    Job { section, entry, change }: Job,
    left_out: &mut Vec<LeftOut>,
) -> Option<PolicyChange> {
    let Change::Policy(key, mut table) = change else { return None };
    let mut reports = Vec::new();
    while let Err(refusal) = validate(key.kind, &table).map_err(PolicyRefusal::Parse) {
        let report = refusal.report(section, &entry);
        let Some(setting) = refusal.remove_setting(&mut table) else {
            left_out.push(report);
            return None;
        };
        reports.push(report.field(format!("definition.{setting}")));
    }
    left_out.append(&mut reports);
    Some((key, Some(Arc::new(table))))
}
