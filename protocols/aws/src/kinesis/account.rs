//! The Kinesis settings of an account. Nothing is billed, so a commitment can be ended at any time.

use isthmus_model::{SettingKey, SettingKind};
use serde::{Deserialize, Serialize};

use super::attributes::{from_setting, to_setting};
use super::errors::refusal;
use super::{edit, validate};
use crate::common::access::Target;
use crate::common::answer::Answer;
use crate::common::call::{Account, Call};
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;
use crate::common::value::Fields;

const COMMITMENT: &str = "MinimumThroughputBillingCommitment";

/// The most consumers of an on-demand stream in an account with a commitment.
pub(super) const CONSUMERS_MAX: usize = 50;
/// The most consumers of other streams.
const CONSUMERS_STANDARD: usize = 20;

/// The setting `KinesisAccount`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AccountSettings {
    /// Since when the commitment is enabled, in Unix milliseconds.
    pub(super) commitment_started_ms: Option<u64>,
}

impl AccountSettings {
    pub(super) fn key(vhost: &str) -> SettingKey {
        SettingKey::of_vhost(SettingKind::KinesisAccount, vhost, "")
    }

    pub(super) fn of(shared: &Shared, vhost: &str) -> AccountSettings {
        from_setting(shared.broker.settings().borrow().get(&AccountSettings::key(vhost)))
    }

    pub(super) fn has_commitment(self) -> bool {
        self.commitment_started_ms.is_some()
    }

    pub(super) fn consumers_max(self, is_on_demand: bool) -> usize {
        if is_on_demand && self.has_commitment() { CONSUMERS_MAX } else { CONSUMERS_STANDARD }
    }

    fn answer(self, call: &Call<'_>) -> Answer {
        let mut out = call.answer(128);
        out.object(COMMITMENT, |out| {
            out.text("Status", if self.has_commitment() { "ENABLED" } else { "DISABLED" });
            if let Some(ms) = self.commitment_started_ms {
                out.timestamp("StartedAt", ms);
            }
        });
        out
    }
}

/// The caller's account, for an operation that has no resource.
pub(super) async fn own(call: &Call<'_>) -> Result<Account, Error> {
    let account = call.account(None).await?;
    call.authorize("kinesis", call.operation, &Target::named(&account.id, "*")).await?;
    Ok(account)
}

/// DescribeAccountSettings
pub(super) async fn describe(call: &Call<'_>) -> Result<Answer, Error> {
    Ok(AccountSettings::of(&call.connection.shared, &own(call).await?.vhost).answer(call))
}

/// UpdateAccountSettings
pub(super) async fn update(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    const PATH: &str = "minimumThroughputBillingCommitment.status";
    let commitment = validate::required(Fields::structure, fields, COMMITMENT)?;
    let status = commitment.text("Status")?.ok_or_else(|| validate::missing(PATH))?;
    let is_enabled = validate::among(&status, PATH, &["ENABLED", "DISABLED"])? == "ENABLED";
    let (shared, account) = (&call.connection.shared, own(call).await?);
    // They concern every stream, which no permission pattern expresses.
    if !call.caller.user.tags().iter().any(|tag| tag == "policymaker" || tag == "administrator") {
        let text =
            "UpdateAccountSettings requires a user with the tag policymaker or administrator.";
        return Err(Error::new(Code::AccessDenied, text));
    }
    let lock = shared.kinesis().locks.lock(&account.vhost, "").await;
    let mut settings = AccountSettings::of(shared, &account.vhost);
    if settings.has_commitment() != is_enabled {
        settings.commitment_started_ms = is_enabled.then(|| call.env().now_ms());
        let (key, value) = (AccountSettings::key(&account.vhost), to_setting(&settings));
        let storing = edit::set(shared.broker.clone(), edit::author(call), key, value);
        lock.commit(storing).await.map_err(refusal)?;
    }
    Ok(settings.answer(call))
}
