//! Searches the queues of a virtual host for messages in any state, in the order of their names.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::{Path, Query, State};
use isthmus_api::message_search::{FoundMessage, MessageHolder, MessageSearchPage, MessageState};
use isthmus_broker::{Client, QueueEntry, Unrestricted, Whereabouts};
use isthmus_model::{CommandError, Sequence, SharedFilter, now_ms};
use serde::Deserialize;

use super::browse::{page_size, shown};
use super::scan::{Conditions, Place, Search, TIME_MAX, ranges};
use crate::api::caller::{Caller, Tag};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};
use crate::pace;
use crate::resources::connections;

/// Queues whose statistics are read in one turn.
const SLICE: usize = 200;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FindQuery {
    /// In the body, an ID, a header or the routing key.
    text: Option<String>,
    selector: Option<String>,
    /// Only queues whose name contains it.
    #[serde(default)]
    queue: String,
    /// Only this message of the queue whose whole name is `queue`.
    sequence: Option<Sequence>,
    /// `PLACE:QUEUE`, with an empty place for the start of the queue.
    #[serde(default)]
    after: String,
    limit: Option<u32>,
    truncate: Option<u32>,
}

struct Finder<'a> {
    api: &'a Api,
    conditions: Arc<Conditions>,
    within: Vec<Range<Sequence>>,
    limit: usize,
    truncate: u32,
    page: MessageSearchPage,
}

impl FindQuery {
    fn conditions(&self, api: &Api) -> Result<Conditions, ApiError> {
        // An ID that was copied from a log often has spaces around it.
        let (selector, text) = (self.selector.as_deref(), self.text.as_deref().map(str::trim));
        let mut conditions = Conditions::new(selector, text, api.broker()?.encodings())?;
        conditions.is_text_anywhere = true;
        let why = match self.sequence {
            None if conditions.are_none() => "give a `text` or a `selector` to search for",
            Some(_) if self.queue.is_empty() => "`sequence` needs the name of a `queue`",
            _ => return Ok(conditions),
        };
        Err(ApiError::Invalid(why.to_owned()))
    }

    /// Whether the queue with a name is searched.
    fn covers(&self) -> impl Fn(&str) -> bool + use<> {
        let whole = self.sequence.map(|_| self.queue.clone());
        let part = self.queue.trim().to_lowercase();
        move |name| {
            whole.as_ref().map_or_else(|| name.to_lowercase().contains(&part), |it| it == name)
        }
    }

    fn within(&self) -> Vec<Range<Sequence>> {
        self.sequence.map_or_else(|| std::iter::once(0..u64::MAX).collect(), |it| ranges(vec![it]))
    }
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    Query(query): Query<FindQuery>,
) -> Result<Json<MessageSearchPage>, ApiError> {
    let client = caller.browsing_client(&api, &vhost).await?;
    let (limit, truncate) = page_size(query.limit, query.truncate)?;
    let conditions = query.conditions(&api)?;
    let (place, first) = query.after.split_once(':').unwrap_or((&query.after, ""));
    let place = (!place.is_empty()).then(|| place.parse::<Place>()).transpose()?;
    // Delayed messages are not routed yet, so no queue's permission covers them.
    let of_delayed = match caller.is(Tag::Administrator) {
        true => Some(api.broker()?.client(vhost.as_str().into(), Box::new(Unrestricted)).await?),
        false => None,
    };
    let (topology, covers) = (api.view().await?.topology, query.covers());
    let searched = vhost.clone();
    let queues = spawn_blocking(move || {
        let all = pace::each(topology.queues_with_holding(&searched).unwrap_or_default());
        Vec::from_iter(all.filter(|it| covers(&it.def.name)).cloned())
    })
    .await?;

    let queues_done = queues.partition_point(|queue| *queue.def.name < *first);
    let page = MessageSearchPage { queues_done, queues_total: queues.len(), ..Default::default() };
    let (conditions, limit) = (Arc::new(conditions), limit as usize);
    let (mut finder, began) = (
        Finder { api: &api, conditions, within: query.within(), limit, truncate, page },
        Instant::now(),
    );
    for slice in queues[queues_done..].chunks(SLICE) {
        let ids = Vec::from_iter(slice.iter().map(|queue| queue.id));
        let states = api.inspect(move |leader| {
            let dispatcher = leader.dispatcher();
            let has_messages = |id| dispatcher.first_sequence(leader.ledger(), id).is_some();
            Vec::from_iter(
                ids.into_iter().map(|id| (has_messages(id), dispatcher.is_holding_queue(id))),
            )
        });
        for (queue, (has_messages, is_holding)) in slice.iter().zip(states.await?) {
            let name = &queue.def.name;
            let is_first = finder.page.queues_done == queues_done;
            if !is_first && (finder.page.matches.len() >= limit || began.elapsed() >= TIME_MAX) {
                finder.page.next = Some(format!(":{name}"));
                return Ok(Json(finder.page));
            }
            match if is_holding { of_delayed.as_ref() } else { Some(&client) } {
                _ if queue.def.is_stream() => finder.page.queues_skipped += 1,
                _ if !has_messages => {}
                None => finder.page.queues_skipped += 1,
                Some(client) => {
                    // Without that, the search is refused and the queue counts as skipped.
                    caller.admit_to_parked(&api, client, &vhost, name).await.ok();
                    let from = place.filter(|_| **name == *first);
                    if let Some(place) = finder.search(client, queue, from).await? {
                        finder.page.next = Some(format!("{place}:{name}"));
                        return Ok(Json(finder.page));
                    }
                }
            }
            finder.page.queues_done += 1;
        }
    }
    Ok(Json(finder.page))
}

impl Finder<'_> {
    /// Returns where to continue, unless it has reached the end of the queue.
    async fn search(
        &mut self,
        client: &Client,
        queue: &QueueEntry,
        from: Option<Place>,
    ) -> Result<Option<Place>, ApiError> {
        let (broker, room) = (self.api.broker()?, self.limit - self.page.matches.len());
        let search =
            Arc::new(Search::new(Arc::clone(&self.conditions), from, self.within.clone()).paced());
        let filter = SharedFilter(Arc::<Search>::clone(&search));
        let mut found = match client.search(&queue.def.name, filter).await {
            Ok(found) => found,
            Err(CommandError::NotFound(_)) => return Ok(None),
            Err(CommandError::Refused(_) | CommandError::Locked(_)) => {
                self.page.queues_skipped += 1;
                return Ok(None);
            }
            Err(error) => return Err(error.into()),
        };
        let mut messages = Vec::new();
        while messages.len() < room {
            match search.next_match(&mut found).await.map_err(CommandError::from) {
                Ok(Some(message)) => {
                    messages.push(shown(&message, broker.encodings(), self.truncate))
                }
                Ok(None) | Err(CommandError::NotFound(_)) => break,
                Err(error) => return Err(error.into()),
            }
        }
        self.page.looked_at += search.looked_at();
        let (id, sequences) = (queue.id, Vec::from_iter(messages.iter().map(|it| it.sequence)));
        let full_at =
            sequences.last().filter(|_| sequences.len() == room).map(|it| search.behind(*it));
        if messages.is_empty() {
            return Ok(search.stopped());
        }
        let states = self.api.inspect(move |leader| {
            let state = |sequence| leader.dispatcher().whereabouts(leader.ledger(), id, sequence);
            Vec::from_iter(sequences.into_iter().map(state))
        });
        let (states, now) = (states.await?, now_ms());
        let ms = |time: Duration| time.as_millis() as u64;
        for (message, state) in messages.into_iter().zip(states) {
            let (state, holder, wait) = match state {
                None => (MessageState::Gone, None, None),
                Some(Whereabouts::Ready) => (MessageState::Ready, None, None),
                Some(Whereabouts::Delayed(wait)) => (MessageState::Delayed, None, wait),
                Some(Whereabouts::Leased(wait)) => (MessageState::Unacknowledged, None, Some(wait)),
                Some(Whereabouts::Delivered { session, tag, held_for }) => {
                    let holder = MessageHolder {
                        connection: broker
                            .connection(session)
                            .map(|it| connections::details(&it).name),
                        consumer_tag: tag.as_deref().map(str::to_owned),
                        since: now.saturating_sub(ms(held_for)),
                    };
                    (MessageState::Unacknowledged, Some(holder), None)
                }
            };
            let (queue, visible_at) =
                (queue.def.name.to_string(), wait.map(|it| now.saturating_add(ms(it))));
            self.page.matches.push(FoundMessage { queue, state, holder, visible_at, message });
        }
        Ok(search.stopped().or(full_at))
    }
}
