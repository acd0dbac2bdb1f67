//! `isthmus search`: finds anything by its name.

use clap::Args;
use isthmus_api::search::SearchResults;

use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;
use crate::table::table;

#[derive(Debug, Args)]
pub struct SearchArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// Part of a name, client ID, address, endpoint or ARN; case is ignored
    text: String,
    /// Matches to show of each kind, up to 100
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    limit: usize,
}

pub(super) fn run(broker: &Broker, args: &SearchArgs) -> Result<(), ManageError> {
    let path = format!("/api/search?q={}&limit={}", segment(&args.text), args.limit);
    let found = broker.get::<SearchResults>(&path)?;
    let (mut rows, mut total) = (Vec::new(), 0);
    for group in &found.groups {
        total += group.total;
        rows.extend(group.items.iter().map(|item| (group.kind, item)));
    }
    let text = table!(rows, |(kind, item)| {
        "kind" => kind,
        "vhost" => item.context.vhost,
        "name" => item.name,
        "detail" => item.context.detail,
    });
    let shown = rows.len();
    broker.show(&found, if shown == 0 { "no matches" } else { &text });
    if total > shown && !broker.json {
        say(&format!("{shown} of {total} matches shown; refine the text or raise --limit"));
    }
    Ok(())
}
