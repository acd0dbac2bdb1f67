//! What an import would do.

use futures_util::future::BoxFuture;
use isthmus_api::previews::{ConversionAction, ImportConversion, ImportPreview};

use super::Comparison;
use crate::definitions::blocking;
use crate::lockouts::Lockouts;
use crate::preview::accepted_policy;
use crate::{Action, Definitions, Document, Error, Notice, Plan};

fn shown_conversion(Notice { action, object, detail }: Notice) -> ImportConversion {
    let action = match action {
        Action::Pause => ConversionAction::Pause,
        Action::Convert => ConversionAction::Convert,
        Action::Review => ConversionAction::Review,
    };
    ImportConversion { action, object, detail }
}

impl Definitions {
    /// What importing `document` would do, into `vhost` if that is given. It changes nothing.
    ///
    /// # Errors
    /// If the broker stops or no longer leads.
    pub fn preview_import(
        &self,
        document: Document,
        vhost: Option<String>,
    ) -> BoxFuture<'_, Result<ImportPreview, Error>> {
        Box::pin(async move {
            let Comparison { differences, unchecked_passwords, refused, document, .. } =
                self.compare(document, vhost.as_deref()).await?;
            let (unknown_fields, document) =
                blocking(move || (document.unknown_fields(), document)).await?;
            let Plan { settings, topology, mut left_out, conversions, guard, .. } =
                self.plan(document, vhost).await?;
            left_out.extend(refused);
            let (_, stored) = self.snapshot().await?;
            drop(guard);
            let checking = blocking(move || {
                let lockouts = Lockouts::of(&settings, &stored);
                let jobs = settings.into_iter().flatten();
                let policies = jobs.filter_map(|job| accepted_policy(job, &mut left_out)).collect();
                (policies, left_out, lockouts)
            });
            let (policies, left_out, lockouts) = checking.await?;
            let mut effects = self.policy_effects(policies).await?;
            self.add_retention_effects(&topology, &mut effects).await?;
            Ok(ImportPreview {
                differences,
                left_out,
                unknown_fields,
                conversions: conversions.into_iter().map(shown_conversion).collect(),
                unchecked_passwords,
                removed_passwords: lockouts.removed_passwords,
                removes_last_administrator: lockouts.removes_last_administrator,
                effects,
            })
        })
    }
}
