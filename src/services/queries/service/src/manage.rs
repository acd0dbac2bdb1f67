//! What operators do to queries. Callers have checked that the user may manage the virtual host.
//!
//! A query acts with its owner's permissions, so only the owner and administrators may change it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_api::queries::PutQuery;
use isthmus_broker::{Client, RestorePause, User};
use isthmus_definitions::objects::query::Query as Definition;
use isthmus_model::CommandError;
use isthmus_query_protocol::Plan;

use crate::board::Outcome;
use crate::edits::Allowed;
use crate::owner::Owner;
use crate::stored::{Key, Progress, Stored};
use crate::term::Term;
use crate::{Config, Error, Queries, detached};

/// Queries that a broker may have.
const QUERIES_MAX: usize = 1_000;

/// Something to do to a query.
#[derive(Debug)]
pub enum Action {
    /// Create or replace it.
    Put(PutQuery),
    /// Stop it until it is resumed.
    Pause,
    /// Let it run, or retry it now. If it has no owner, the user becomes its owner.
    Resume,
    /// Delete it, with its state.
    Delete,
}

impl Config {
    pub(crate) fn check_memory_limit(&self, bytes: u64) -> Result<(), Error> {
        if bytes > self.memory_limit_bytes_max {
            return Err(Error::invalid(format!(
                "the memory limit exceeds the broker's sql.max_memory_limit of {} MiB",
                self.memory_limit_bytes_max >> 20
            )));
        }
        Ok(())
    }
}

impl Queries {
    /// Does `action` for `user` to the query with this virtual host and name, and stores the change
    /// through `operator`. Returns whether the query existed before.
    #[inline(never)]
    pub fn act(
        &self,
        user: Arc<dyn User>,
        operator: Client,
        (vhost, name): (&str, &str),
        action: Action,
    ) -> BoxFuture<'_, Result<bool, Error>> {
        let key = Key::new(vhost, name);
        Box::pin(async move {
            let request = Request { term: self.term().await?, user, operator, key };
            detached(async move {
                match action {
                    Action::Put(change) => request.put(&change).await,
                    Action::Pause => request.pause(true).await.map(|()| true),
                    Action::Resume => request.pause(false).await.map(|()| true),
                    Action::Delete => request.delete().await.map(|()| true),
                }
            })
            .await
        })
    }
}

struct Request {
    term: Arc<Term>,
    user: Arc<dyn User>,
    operator: Client,
    key: Key,
}

fn refused(why: impl Into<String>) -> Error {
    CommandError::Refused(why.into()).into()
}

fn not_found(Key { vhost, name }: &Key) -> Error {
    CommandError::NotFound(format!("no query '{name}' in vhost '{vhost}'")).into()
}

impl Request {
    fn is_administrator(&self) -> bool {
        self.user.tags().iter().any(|tag| tag == "administrator")
    }

    /// The query as it is now, if the user may change it.
    fn current(&self) -> Result<Option<Stored>, Error> {
        let stored = Stored::of(&self.term.settings(), &self.key);
        if let Some(Stored { definition, .. }) = &stored {
            definition.check_user(&self.key.name, &*self.user)?;
        }
        Ok(stored)
    }

    /// Sets the owner to the one who is `named`, or to the user if there is none yet.
    fn choose_owner(&self, query: &mut Definition, named: Option<&str>) -> Result<(), Error> {
        let is_user = |name: &str| *name == **self.user.name();
        match named {
            Some(name) if query.owner.as_deref() == Some(name) => {}
            None if query.owner.is_some() => {}
            Some(name) if !is_user(name) => {
                if !self.is_administrator() {
                    return Err(refused("only administrators may choose another owner"));
                }
                (query.owner, query.owner_is_external) = (Some(name.to_owned()), false);
            }
            _ if !self.user.is_internal() && !self.is_administrator() => {
                return Err(refused(
                    "a query needs its owner's permissions after the login has ended; log in as one \
                     of the broker's own users, or as an administrator",
                ));
            }
            _ => {
                query.owner = Some(self.user.name().to_string());
                query.owner_is_external = !self.user.is_internal();
            }
        }
        Ok(())
    }

    /// The query as it is, and as `change` makes it.
    fn decide(&self, change: &PutQuery) -> Result<(Option<Stored>, Stored), Error> {
        let (settings, old) = (self.term.settings(), self.current()?);
        let mut new = old.clone().unwrap_or_else(|| Stored {
            definition: Definition::default(),
            review: None,
            started_ms: 0,
            resumed_after: RestorePause::of(&settings),
        });
        let query = &mut new.definition;
        self.choose_owner(query, change.owner.as_deref())?;
        query.paused = change.paused.unwrap_or(query.paused);
        new.review.take_if(|_| !query.paused || query.sql != change.sql);
        query.sql = change.sql.clone();
        query.memory_limit_bytes = change.memory_limit_bytes.or(query.memory_limit_bytes);
        query.check(&self.key.name).map_err(Error::invalid)?;
        self.term.shared.config.check_memory_limit(query.memory_limit_bytes.unwrap_or(0))?;
        if old.is_none() && self.term.board.lock().queries.len() > QUERIES_MAX {
            return Err(Error::invalid(format!("a broker has at most {QUERIES_MAX} queries")));
        }
        Ok((old, new))
    }

    async fn put(&self, change: &PutQuery) -> Result<bool, Error> {
        let (term, key) = (&self.term, &self.key);
        let query = term.query(key);
        let (before, Stored { definition: checked, .. }) = self.decide(change)?;
        let plan = term.plan(&self.user, &key.vhost, &checked).await?;
        let plan_before = self.plan_again(before.as_ref(), &checked).await;
        let mut locked = query.lock(term).await?;
        // It may have changed during the check.
        let (old, new) = self.decide(change)?;
        let definition = &new.definition;
        Owner::of(term, definition).check(term, key, &plan).await?;
        term.check_loops(key, &plan).await?;
        let allowed = Allowed { state: change.discard_state, backlog: change.discard_backlog };
        let Some(old) = old else {
            locked.clean_up().await?;
            let created = async {
                locked.prepare(definition, &plan, allowed).await?;
                self.store(Some(&new)).await
            };
            return match created.await {
                Ok(()) => Ok(false),
                Err(error) => {
                    // Unless the outcome is unknown. The next leader cleans up then.
                    if !matches!(error, Error::Broker(CommandError::NotLeader)) {
                        locked.clean_up().await.ok();
                    }
                    Err(error)
                }
            };
        };
        // Its successor opens once the lock is free.
        let end_job = || {
            let job = query.live.lock().job.clone();
            job.iter().for_each(|token| term.end_job(token, Outcome::Stopped));
        };
        if let Some(plan_before) = plan_before
            && (plan_before.fingerprint == plan.fingerprint
                || plan_before.state_fingerprint == plan.state_fingerprint)
            && before.as_ref() == Some(&old)
            && locked.checkpoint().await?.is_of(&old.definition)
        {
            end_job();
            locked.prepare(&old.definition, &plan_before, Allowed::default()).await?;
        }
        locked.check_losses(definition, &plan, allowed).await?;
        let checkpoint = locked.checkpoint().await?;
        let is_prepared = checkpoint.is_of(definition)
            && checkpoint.suits(definition, &plan, allowed)
            && Progress::of_sql(&term.settings(), key, &definition.sql)
                .is_some_and(|it| it.plan == plan);
        if new != old {
            self.store(Some(&new)).await?;
        }
        if !is_prepared {
            end_job();
            locked.prepare(definition, &plan, allowed).await?;
            query.live.lock().forget_failures();
        }
        Ok(true)
    }

    /// The plan of the old SQL, if an older release has stored it without its fingerprints.
    async fn plan_again(&self, old: Option<&Stored>, new: &Definition) -> Option<Plan> {
        let old = &old?.definition;
        let stored = Progress::of_sql(&self.term.settings(), &self.key, &old.sql)?;
        if old.sql == new.sql || stored.plan.state_fingerprint.is_some() {
            return None;
        }
        let plan = self.term.plan(&self.user, &self.key.vhost, old).await.ok();
        plan.filter(|plan| plan.fingerprint.is_some() && plan.inputs == stored.plan.inputs)
    }

    async fn pause(&self, paused: bool) -> Result<(), Error> {
        let (term, key) = (&self.term, &self.key);
        let query = term.query(key);
        let _locked = query.lock(term).await?;
        let old = self.current()?.ok_or_else(|| not_found(key))?;
        let mut new = old.clone();
        new.definition.paused = paused;
        if !paused {
            self.choose_owner(&mut new.definition, None)?;
            (new.resumed_after, new.review) = (RestorePause::of(&term.settings()), None);
            query.live.lock().retry_at = None;
        }
        if new != old { self.store(Some(&new)).await } else { Ok(()) }
    }

    async fn delete(&self) -> Result<(), Error> {
        let query = self.term.query(&self.key);
        let mut locked = query.lock(&self.term).await?;
        self.current()?.ok_or_else(|| not_found(&self.key))?;
        self.store(None).await?;
        locked.clean_up().await
    }

    /// Stores the parameter, and ends the job if it is outdated.
    async fn store(&self, stored: Option<&Stored>) -> Result<(), Error> {
        let mut stored = stored.cloned();
        let has_turn = self.term.query(&self.key).live.lock().is_wanted();
        if let Some(stored) = stored.as_mut().filter(|_| !has_turn) {
            stored.started_ms = self.term.shared.env.now_ms();
        }
        self.operator.set(self.key.parameter(), stored.as_ref().map(Stored::table)).await?;
        self.term.follow_settings();
        Ok(())
    }
}
