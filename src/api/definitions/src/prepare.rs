//! Works out all that an import would do: its preview, its plan and its deletions.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_api::previews::{ConversionAction, ImportConversion, ImportPreview};
use isthmus_broker::User;

use crate::definitions::blocking;
use crate::lockouts::Lockouts;
use crate::plan::{Change, Job};
use crate::preview::accepted_policy;
use crate::prune::{Decision, Deletion, Import, Scope};
use crate::redirections::is_administrator;
use crate::team::Team;
use crate::{Action, Definitions, Document, Error, LeftOut, Notice, Plan, PolicyChange};

/// How a document is imported.
#[derive(Clone, Default)]
pub struct ImportOptions {
    /// The virtual host of all objects.
    pub vhost: Option<String>,
    /// Who imports; `None` for the broker itself. Only administrators may omit `vhost`.
    pub user: Option<Arc<dyn User>>,
    /// Whether omitted objects are deleted, and omitted fields reset.
    pub prunes: bool,
    /// Whether the document covers the virtual hosts that it does not name.
    pub all_vhosts: bool,
}

/// An import that has not begun.
pub struct Prepared {
    /// What it would do, without [`ImportPreview::pruning`].
    pub preview: ImportPreview,
    /// What it creates and changes.
    pub plan: Plan,
    /// What it deletes if it prunes.
    pub deletions: Vec<Deletion>,
}

impl Definitions {
    /// What importing `document` would do. It changes nothing.
    ///
    /// # Errors
    /// If the user may not enter the virtual host, or the broker stops or no longer leads.
    pub fn preview_import(
        &self,
        document: Document,
        options: &ImportOptions,
    ) -> BoxFuture<'_, Result<(ImportPreview, Vec<Deletion>), Error>> {
        let options = options.clone();
        Box::pin(async move {
            let prepared = self.prepare(document, &options, false).await?;
            Ok((prepared.preview, prepared.deletions))
        })
    }

    /// The same with the plan, which holds [`Definitions::settings_lock`].
    ///
    /// # Errors
    /// As [`Definitions::preview_import`].
    pub fn prepare_import<'a>(
        &'a self,
        document: Document,
        options: &'a ImportOptions,
    ) -> BoxFuture<'a, Result<Prepared, Error>> {
        Box::pin(self.prepare(document, options, true))
    }

    async fn prepare(
        &self,
        document: Document,
        options: &ImportOptions,
        keeps_lock: bool,
    ) -> Result<Prepared, Error> {
        let team_user = options.user.as_ref().filter(|user| !is_administrator(&***user));
        let (mut import, mut preview) = self.examine(document, options, team_user).await?;
        import.plan.guard.take_if(|_| !keeps_lock);
        let team = match (team_user, &options.vhost) {
            (None, _) => None,
            (Some(user), Some(vhost)) => Some(Team::new(self, user, vhost).await?),
            (Some(_), None) => return Err(Error::Invalid("name a virtual host".to_owned())),
        };
        if let Some(team) = &team {
            team.screen(&mut import).await?;
        }
        let (import, Decision { deletions, kept, dangling }) =
            self.decide(import, team.as_ref()).await?;
        let Import { differences, plan, mut policies, .. } = import;
        policies
            .extend(deletions.iter().filter(|_| options.prunes).filter_map(Deletion::as_policy));
        preview.effects = self.policy_effects(policies).await?;
        self.add_retention_effects(&plan.topology, &mut preview.effects).await?;
        preview.left_out.splice(..0, plan.left_out.iter().cloned().chain(dangling));
        let preview = ImportPreview { differences, kept, ..preview };
        Ok(Prepared { preview, plan: Plan { user: options.user.clone(), ..plan }, deletions })
    }

    /// Compares and checks a document. The preview has what does not depend on the user.
    async fn examine(
        &self,
        mut document: Document,
        options: &ImportOptions,
        team_user: Option<&Arc<dyn User>>,
    ) -> Result<(Import, ImportPreview), Error> {
        let (own, owner) = (options.clone(), team_user.map(|user| Arc::clone(user.name())));
        let queue_type = self.default_queue_type.clone();
        let (document, scope, unknown_fields) = blocking(move || {
            let (scope, unknown_fields) = (Scope::of(&document, &own), document.unknown_fields());
            if own.prunes {
                document.fill_in_defaults(queue_type.as_deref());
            }
            owner.iter().for_each(|name| document.fill_in_query_owner(name));
            (document, scope, unknown_fields)
        })
        .await?;
        let comparison = self.compare(document, options.vhost.as_deref()).await?;
        let document = comparison.document;
        let (copy, document) = blocking(move || (document.clone(), document)).await?;
        // An administrator who resumed a team's bridge would lend it more permissions.
        let planner = Definitions { starts_links: team_user.is_some(), ..self.clone() };
        let plan = planner.plan(copy, options.vhost.clone()).await?;
        let (_, stored) = self.snapshot().await?;
        let (plan, lockouts, (policies, mut left_out)) = blocking(move || {
            let (lockouts, policies) = (Lockouts::of(&plan.settings, &stored), policies_of(&plan));
            (plan, lockouts, policies)
        })
        .await?;
        left_out.extend(comparison.refused);
        let preview = ImportPreview {
            left_out,
            unknown_fields,
            conversions: plan.conversions.iter().cloned().map(shown_conversion).collect(),
            unchecked_passwords: comparison.unchecked_passwords,
            removed_passwords: lockouts.removed_passwords,
            removes_last_administrator: lockouts.removes_last_administrator,
            ..ImportPreview::default()
        };
        let (export, differences) = (comparison.export, comparison.differences);
        let hidden = Default::default();
        Ok((Import { scope, document, export, differences, plan, policies, hidden }, preview))
    }
}

/// The policies of a plan as the broker would store them, and what it would refuse.
fn policies_of(plan: &Plan) -> (Vec<PolicyChange>, Vec<LeftOut>) {
    let mut left_out = Vec::new();
    let policies = plan.settings.iter().flatten().filter_map(|job| {
        let Change::Policy(key, table) = &job.change else { return None };
        let change = Change::Policy(key.clone(), table.clone());
        accepted_policy(
            Job { section: job.section, entry: job.entry.clone(), change },
            &mut left_out,
        )
    });
    (policies.collect(), left_out)
}

fn shown_conversion(Notice { action, object, detail }: Notice) -> ImportConversion {
    let action = match action {
        Action::Pause => ConversionAction::Pause,
        Action::Convert => ConversionAction::Convert,
        Action::Review => ConversionAction::Review,
    };
    ImportConversion { action, object, detail }
}
