//! Search for queues and streams.

use isthmus_api::search::{MatchContext, SearchGroup, SearchKind, SearchRank};
use isthmus_model::QueueDef;

use crate::api::search::sources::Sources;
use crate::internal;

/// Those of the kind `queue` or `stream`: by name, or by an SQS queue's URL or ARN. Internal
/// queues are left out.
pub(crate) fn find(sources: &Sources, kind: SearchKind) -> SearchGroup {
    let text = &sources.wanted.text;
    let is_address = ["arn:aws:sqs:", "http://", "https://"].iter().any(|s| text.starts_with(s));
    let addressed = text.rsplit([':', '/']).next().filter(|_| is_address);
    let all = sources.vhosts.iter().flat_map(|vhost| {
        let queues = sources.view.topology.unsorted_queues(vhost).into_iter().flatten();
        queues.map(move |queue| (vhost, &*queue.def))
    });
    let rank = |def: &QueueDef| {
        let name = &*def.name;
        let is_addressed = addressed.is_some_and(|last| name.eq_ignore_ascii_case(last));
        let rank = if is_addressed { Some(SearchRank::Exact) } else { sources.wanted.rank(name) };
        rank.filter(|_| {
            internal::purpose(def).is_none() && def.is_stream() == (kind == SearchKind::Stream)
        })
    };
    sources.wanted.group(
        kind,
        all,
        |(_, def)| &def.name,
        |(_, def)| rank(def),
        |(vhost, _)| MatchContext::in_vhost(vhost, ""),
    )
}
