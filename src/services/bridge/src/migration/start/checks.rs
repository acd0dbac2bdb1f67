//! What is checked before moves are started or prepared.

use isthmus_model::CommandError;
use serde_json::{Map, Value as Json};

use super::Starting;
use crate::manage::BRIDGES_MAX;
use crate::migration::actions::value;
use crate::migration::bridge_name;
use crate::migration::definitions::Protocol;
use crate::migration::hazards::{Layout, Turn, Turning, refusal};
use crate::migration::survey::Terms;
use crate::stored::Key;

impl Starting<'_> {
    fn bridge(&self, name: &str, is_back: bool) -> Key {
        Key::new(self.acting.vhost, &bridge_name(name, is_back))
    }

    /// Refuses all of `names` unless the broker has room for their bridges.
    pub(super) async fn check_room(&self, names: &[String]) -> Result<(), CommandError> {
        let (shared, mut needed) = (&self.acting.bridges.shared, 0);
        for name in names {
            if !shared.has_parameter(&self.bridge(name, false))
                && self.why_not_prepared(name).await.is_none()
            {
                needed += 1 + usize::from(self.request.prepare);
            }
        }
        let room = BRIDGES_MAX.saturating_sub(shared.bridge_count());
        if needed <= room {
            return Ok(());
        }
        Err(CommandError::Limit(format!(
            "these moves need {needed} bridges, but there is room for {room} of at most \
             {BRIDGES_MAX}, so nothing was changed. Name fewer queues, or use `isthmus migrate \
             start`, which needs no bridge for an idle queue"
        )))
    }

    /// Refuses the move with these `keys` if it would harm its queue or topic.
    pub(super) async fn refuse_harm(
        &self,
        name: &str,
        keys: &Map<String, Json>,
        layout: &Layout,
        terms: &Terms,
    ) -> Result<(), CommandError> {
        if self.request.force || !matches!(self.protocol, Protocol::Amqp | Protocol::OpenWire) {
            return Ok(());
        }
        let (acting, key) = (&self.acting, self.bridge(name, false));
        let cx = acting.bridges.trial(acting.user, &key, value(keys.clone())).await?;
        let found = acting.find(name);
        let turning = Turning {
            turn: if self.request.prepare { Turn::Prepare } else { Turn::Forward },
            name,
            cx: &cx,
            found: found.as_ref(),
            layout,
            survey: self.survey,
            terms: Some(terms),
            is_preview: self.request.preview,
        };
        turning.harm().await.map_or(Ok(()), |harm| Err(refusal(&harm)))
    }
}
