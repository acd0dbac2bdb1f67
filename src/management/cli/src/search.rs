//! `isthmus search`: finds anything by its name.

use clap::Args;
use serde_json::Value;

use super::{Broker, ManageError, Target, say};
use crate::api_client::segment;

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

const COLUMNS: [(&str, &str); 4] =
    [("kind", "kind"), ("vhost", "vhost"), ("name", "name"), ("detail", "detail")];

pub(super) fn run(broker: &Broker, args: &SearchArgs) -> Result<(), ManageError> {
    let found =
        broker.old_get(&format!("/api/search?q={}&limit={}", segment(&args.text), args.limit))?;
    if broker.json {
        broker.old_show(&found, &COLUMNS);
        return Ok(());
    }
    let (mut rows, mut total) = (Vec::new(), 0);
    for group in found["groups"].as_array().into_iter().flatten() {
        total += group["total"].as_u64().unwrap_or_default();
        for mut item in group["items"].as_array().into_iter().flatten().cloned() {
            item["kind"] = group["kind"].clone();
            rows.push(item);
        }
    }
    let shown = rows.len() as u64;
    if shown == 0 {
        say("no matches");
        return Ok(());
    }
    broker.old_show(&Value::Array(rows), &COLUMNS);
    if total > shown {
        say(&format!("{shown} of {total} matches shown; refine the text or raise --limit"));
    }
    Ok(())
}
