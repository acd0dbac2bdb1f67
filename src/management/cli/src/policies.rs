//! `isthmus policies`

use clap::{Args, Subcommand, ValueEnum};
use isthmus_api::policies::{Policy, PolicyPreview, PutPolicy};
use isthmus_api::previews::PolicyEffects;

use crate::api_client::segment;
use crate::conditions::{IF_ABSENT, IF_EXISTS, with_query};
use crate::confirm::counted;
use crate::objects::{arguments, list_path};
use crate::previews::{Review, Summary};
use crate::table::table;
use crate::{Broker, ManageError, Target, say};

#[derive(Debug, Args)]
pub struct PoliciesArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// The virtual host; defaults to all for lists, and to "/" otherwise
    #[arg(long, value_name = "NAME", global = true)]
    vhost: Option<String>,
    /// Operator policies instead, which cap what policies and clients set. Only administrators can
    /// change them
    #[arg(long, global = true)]
    operator: bool,
    #[command(subcommand)]
    command: Option<PoliciesCommand>,
}

/// What a policy applies to.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum AppliesTo {
    /// Queues and exchanges
    All,
    /// Queues
    Queues,
    /// Classic queues
    #[value(name = "classic_queues")]
    ClassicQueues,
    /// Quorum queues
    #[value(name = "quorum_queues")]
    QuorumQueues,
    /// Streams
    Streams,
    /// Exchanges
    Exchanges,
    /// Topics, for forward-to
    Topics,
}

impl AppliesTo {
    fn name(self) -> Option<String> {
        self.to_possible_value().map(|value| value.get_name().to_owned())
    }
}

#[derive(Debug, Subcommand)]
enum PoliciesCommand {
    /// List policies; this is the default
    List,
    /// Show a policy
    Show {
        /// The policy name
        name: String,
    },
    /// Create a policy
    Create {
        /// The policy name
        name: String,
        /// A regular expression for the names that it applies to
        pattern: String,
        /// The policy definition, e.g. max-length=1000
        #[arg(value_name = "KEY=VALUE", required = true)]
        definition: Vec<String>,
        /// What it applies to
        #[arg(long, value_enum, default_value = "queues")]
        apply_to: AppliesTo,
        /// If several policies match, the one with the highest priority applies
        #[arg(long, value_name = "NUMBER", default_value_t = 0, allow_negative_numbers = true)]
        priority: i32,
        #[command(flatten)]
        review: Review,
    },
    /// Update a policy. Omitted keys and options are kept
    Update {
        /// The policy name
        name: String,
        /// The keys to set, e.g. max-length=1000
        #[arg(value_name = "KEY=VALUE", required_unless_present_any = ["unset", "pattern", "apply_to", "priority"])]
        definition: Vec<String>,
        /// Remove a key; can be repeated
        #[arg(long, value_name = "KEY")]
        unset: Vec<String>,
        /// A regular expression for the names that it applies to
        #[arg(long, value_name = "REGEX")]
        pattern: Option<String>,
        /// What it applies to
        #[arg(long, value_enum)]
        apply_to: Option<AppliesTo>,
        /// If several policies match, the one with the highest priority applies
        #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
        priority: Option<i32>,
        #[command(flatten)]
        review: Review,
    },
    /// Delete a policy
    Delete {
        /// The policy name
        name: String,
        #[command(flatten)]
        review: Review,
    },
}

pub(super) fn run(broker: &Broker, args: &PoliciesArgs) -> Result<(), ManageError> {
    let vhost = segment(args.vhost.as_deref().unwrap_or("/"));
    let (all, noun, command) = match args.operator {
        true => ("/api/operator-policies", "operator policy", "policies --operator"),
        false => ("/api/policies", "policy", "policies"),
    };
    let path = |name: &str| format!("{all}/{vhost}/{}", segment(name));
    match &args.command {
        None | Some(PoliciesCommand::List) => {
            let list = broker.get::<Vec<Policy>>(&list_path(all, args.vhost.as_deref()))?;
            let text = table!(list, |policy| {
                "vhost" => policy.vhost,
                "name" => policy.name,
                "pattern" => policy.pattern,
                "applies to" => policy.apply_to,
                "priority" => policy.priority,
                "definition" => policy.definition,
            });
            broker.show(&list, &text);
        }
        Some(PoliciesCommand::Create { name, pattern, definition, apply_to, priority, review }) => {
            let body = PutPolicy {
                pattern: pattern.clone(),
                definition: arguments(definition)?,
                apply_to: apply_to.name(),
                priority: i64::from(*priority),
            };
            let is_repeated = broker.has_same(&path(name), &body, command)?;
            let condition = if is_repeated { IF_EXISTS } else { IF_ABSENT };
            if put(broker, (&path(name), condition), &body, review)? {
                say(&format!("{noun} {name} set"));
            }
        }
        Some(PoliciesCommand::Show { name }) => broker.describe(&path(name))?,
        Some(PoliciesCommand::Update {
            name,
            definition,
            unset,
            pattern,
            apply_to,
            priority,
            review,
        }) => {
            let mut policy = broker.get::<Policy>(&path(name))?.body;
            if let Some(key) = unset.iter().find(|key| !policy.definition.contains_key(*key)) {
                return Err(ManageError::Usage(format!(
                    "{noun} '{name}' has no key '{key}'; see `isthmus {command} show`"
                )));
            }
            policy.definition.retain(|key, _| !unset.contains(key));
            policy.definition.extend(arguments(definition)?);
            let body = PutPolicy {
                pattern: pattern.clone().unwrap_or(policy.pattern),
                definition: policy.definition,
                apply_to: apply_to.and_then(AppliesTo::name).or(Some(policy.apply_to)),
                priority: priority.map_or(policy.priority, i64::from),
            };
            if put(broker, (&path(name), IF_EXISTS), &body, review)? {
                say(&format!("{noun} {name} updated"));
            }
        }
        Some(PoliciesCommand::Delete { name, review }) => {
            broker.require(&path(name))?;
            let preview = broker.get::<PolicyEffects>(&format!("{}/deletion-preview", path(name)));
            if let Some(seen) = review.decide(broker, preview, Summary::of)? {
                review.send(broker, &path(name), seen, |path| broker.delete(path))?;
                say(&format!("{noun} {name} deleted"));
            }
        }
    }
    Ok(())
}

/// Previews a policy, and stores it under `condition`. Returns false for a dry run.
fn put(
    broker: &Broker,
    (path, condition): (&str, &str),
    policy: &PutPolicy,
    review: &Review,
) -> Result<bool, ManageError> {
    let preview = broker.post_for::<PolicyPreview>(&format!("{path}/preview"), policy);
    let decided = review.decide(broker, preview, |PolicyPreview { queues, exchanges, effects }| {
        let mut summary = effects.as_ref().map(Summary::of).unwrap_or_default();
        let overridden = queues.items.iter().chain(&exchanges.items).filter_map(|it| {
            Some(format!("'{}' keeps policy '{}'", it.name, it.overridden_by.as_ref()?))
        });
        summary.lines.extend(overridden.take(10));
        if review.dry_run {
            let [queues, exchanges] = [(queues, "queue"), (exchanges, "exchange")]
                .map(|(matches, noun)| counted(matches.applies_to, noun));
            summary.lines.push(format!("the policy would apply to {queues} and {exchanges}"));
        }
        summary
    });
    let Some(seen) = decided? else { return Ok(false) };
    review.send(broker, &with_query(path, [condition]), seen, |path| broker.put(path, policy))?;
    Ok(true)
}
