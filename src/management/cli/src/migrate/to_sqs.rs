//! The destinations of `isthmus migrate move --to`.

use std::collections::BTreeMap;
use std::path::Path;

use isthmus_api::migrations::{StartMoves, TO_SQS};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::ManageError;
use crate::access::failed;
use crate::table::printable;

/// The output `moves` of the OpenTofu module.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MovesFile {
    vhost: String,
    queues: BTreeMap<String, Destination>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Destination {
    url: String,
    #[serde(default)]
    options: Map<String, Value>,
}

fn usage(text: &str) -> ManageError {
    ManageError::Usage(printable(text))
}

fn read(path: &str, vhost: &str) -> Result<BTreeMap<String, Destination>, ManageError> {
    let text = isthmus_text::read_text(Path::new(path))
        .map_err(|error| failed(Path::new(path), &error))?;
    let file: MovesFile = serde_json::from_str(&text).map_err(|error| {
        usage(&format!("{path}: {error}; write it with `tofu output -json moves`"))
    })?;
    if file.vhost != vhost {
        return Err(usage(&format!("{path} is for another vhost; add --vhost '{}'", file.vhost)));
    }
    Ok(file.queues)
}

/// A request for each queue of `request`. `to` is a queue URL or a file.
pub(super) fn requests(
    request: &StartMoves,
    to: &str,
    vhost: &str,
) -> Result<Vec<StartMoves>, ManageError> {
    let mut names: Vec<&str> =
        request.names.iter().map(|name| name.strip_prefix(TO_SQS).unwrap_or(name)).collect();
    let destinations = match (to.contains("://"), &names[..]) {
        (false, _) => read(to, vhost)?,
        (true, [name]) => {
            [((*name).to_owned(), Destination { url: to.to_owned(), options: Map::new() })].into()
        }
        (true, _) => return Err(usage("with a queue URL in --to, name exactly one queue")),
    };
    if request.all {
        names.extend(destinations.keys().map(String::as_str));
    }
    if names.is_empty() {
        return Err(usage("there is nothing to move; name a queue, or use --all"));
    }
    let one = |name: &str| {
        let missing = || usage(&format!("{to} has no queue '{name}'; see the report of plan-aws"));
        let Destination { url, mut options } = destinations.get(name).ok_or_else(missing)?.clone();
        options.extend(request.options.clone());
        let (names, prepare) = (vec![name.to_owned()], request.prepare);
        Ok(StartMoves { to: Some(url), names, options, prepare, ..StartMoves::default() })
    };
    names.into_iter().map(one).collect()
}
