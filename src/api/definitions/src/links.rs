//! Bridges and upstreams that run after an import. Their services check and store them, as they do
//! for a request that defines one.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_broker::{Client, Entering, Limits, Unrestricted, User};
use isthmus_model::{CommandError, Destination, SettingKey, Value, json};

use crate::left_out::CORRECT;
use crate::objects::parameter::VALUE;
use crate::plan::Link;
use crate::{Definitions, Error, LeftOut, LeftOutCode};

/// The author of a file's import, and the owner of its bridges and upstreams.
pub const FILE_USER: &str = "(definitions-file)";

/// The services that run bridges, federation links and queries.
pub trait Links: Send + Sync {
    /// Defines the bridge, upstream, upstream set or query at `key`, and makes `user` its owner.
    fn define<'a>(
        &'a self,
        user: &'a Arc<dyn User>,
        operator: &'a Client,
        key: &'a SettingKey,
        value: Value,
    ) -> BoxFuture<'a, Result<(), CommandError>>;

    /// Checks that `user` may replace or delete what is at `key`, if anything is.
    ///
    /// # Errors
    /// If its owner is more privileged.
    fn check_change(&self, user: &dyn User, key: &SettingKey) -> Result<(), CommandError>;

    /// What the bridges and queries use in this broker.
    fn uses(&self) -> BoxFuture<'_, Result<LinkUses, CommandError>>;
}

/// The queues and exchanges of bridges and queries, each after its user's key and its virtual host.
#[derive(Debug, Default)]
pub struct LinkUses {
    /// What they read and write.
    pub ends: Vec<(SettingKey, Arc<str>, Destination)>,
    /// The queues that are deleted with their bridges.
    pub buffers: Vec<(SettingKey, Arc<str>, Arc<str>)>,
}

/// A file can create administrators, so it is trusted as one. It is not an internal user, so no
/// deletion affects what it owns.
struct File(Arc<str>);

impl User for File {
    fn name(&self) -> &Arc<str> {
        &self.0
    }

    fn tags(&self) -> Vec<String> {
        vec!["administrator".to_owned()]
    }

    fn enter(&self, _: &Arc<str>) -> Entering {
        Box::pin(async { Ok(Box::new(Unrestricted) as _) })
    }

    fn limits(&self, _: &str) -> Limits {
        Limits::default()
    }
}

impl Definitions {
    /// Defines `links` for `user`, or else for the file. Returns those that are refused.
    pub(crate) async fn define_links(
        &self,
        links: Vec<Link>,
        user: Option<Arc<dyn User>>,
    ) -> Result<Vec<LeftOut>, Error> {
        let user = user.unwrap_or_else(|| Arc::new(File(FILE_USER.into())));
        let mut left_out = Vec::new();
        for Link { key, entry, is_edit } in links {
            let services = self.links.as_ref().ok_or(Error::Unavailable)?;
            let (_guard, operator) = (self.settings_lock.lock().await, self.operator().await?);
            let value = json::value(entry[VALUE].clone());
            let error = match services.define(&user, &operator, &key, value).await {
                Ok(()) => continue,
                Err(CommandError::NotLeader) => return Err(Error::Unavailable),
                Err(error) => error,
            };
            let effect =
                if is_edit { "its previous definition stays" } else { "it is not started" };
            let reason = format!("{effect}: {error}");
            left_out.push(LeftOut::new(
                "parameters",
                &entry,
                LeftOutCode::Invalid,
                reason,
                CORRECT,
            ));
        }
        Ok(left_out)
    }
}
