//! The stream options in an address, for JMS applications, which cannot set filters:
//! `STREAM;offset=first;name=NAME`. OpenWire uses the same spelling.

use isthmus_model::Value;
use isthmus_model::stream::{CONSUMER_NAME, FILTER, MATCH_UNFILTERED, Start};

use crate::fault::{Fault, INVALID_FIELD};

/// The consumer arguments that the options stand for.
pub(in crate::session) fn option_arguments(options: &str) -> Result<Vec<(String, Value)>, Fault> {
    let each = || options.split([';', '&']);
    let text = |text: &str| Value::String(text.to_owned());
    let values: Vec<_> = each().filter_map(|one| one.strip_prefix("filter=")).map(text).collect();
    let filter = (!values.is_empty()).then(|| Ok((FILTER.to_owned(), Value::List(values))));
    let others = each().filter(|option| !option.starts_with("filter=")).map(|option| {
        let argument = match option.split_once('=') {
            Some(("offset", start)) => {
                Start::parse(start).map(Start::to_argument).ok_or(Start::FORMS)
            }
            Some(("name", name)) => Ok((CONSUMER_NAME.to_owned(), text(name))),
            Some(("match-unfiltered", flag @ ("true" | "false"))) => {
                Ok((MATCH_UNFILTERED.to_owned(), Value::Bool(flag == "true")))
            }
            _ => Err("offset=START, name=NAME, filter=VALUE or match-unfiltered=true"),
        };
        argument.map_err(|expected| {
            Fault::new(INVALID_FIELD, format!("invalid stream option '{option}': use {expected}"))
        })
    });
    others.chain(filter).collect()
}
