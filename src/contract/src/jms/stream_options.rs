//! The options with which a JMS consumer reads a stream: `STREAM;offset=first;name=NAME`.
//!
//! They follow semicolons because ActiveMQ's clients do not send what follows a `?`. The usual form
//! with `?` and `&` works too, from clients that do.

use isthmus_model::Value;
use isthmus_model::stream::{CONSUMER_NAME, FILTER, MATCH_UNFILTERED, Start};

const OPTIONS: [&str; 4] = ["offset", "name", "filter", "match-unfiltered"];

/// Splits the name of a queue from the options of a stream; `None` if it has none.
pub fn split(text: &str) -> Option<(&str, &str)> {
    let (name, options) = text.split_once([';', '?'])?;
    OPTIONS.contains(&options.split_once('=')?.0).then_some((name, options))
}

/// The consumer arguments that options stand for.
///
/// # Errors
/// The first invalid option, and what to use instead.
pub fn arguments(options: &str) -> Result<Vec<(String, Value)>, String> {
    let (mut arguments, mut filters) = (Vec::new(), Vec::new());
    for option in options.split([';', '&']) {
        let invalid = |expected: &str| format!("invalid stream option '{option}': use {expected}");
        match option.split_once('=') {
            _ if option.contains(',') => return Err(invalid("one stream and no commas")),
            Some(("offset", start)) => {
                let start = Start::parse(start).ok_or_else(|| invalid(Start::FORMS))?;
                arguments.push(start.to_argument());
            }
            Some(("name", name)) => {
                arguments.push((CONSUMER_NAME.to_owned(), Value::String(name.to_owned())));
            }
            Some(("filter", value)) => filters.push(Value::String(value.to_owned())),
            Some(("match-unfiltered", value)) => {
                let value = value.parse().map_err(|_| invalid("true or false"))?;
                arguments.push((MATCH_UNFILTERED.to_owned(), Value::Bool(value)));
            }
            _ => return Err(invalid("offset=, name=, filter= or match-unfiltered=")),
        }
    }
    if !filters.is_empty() {
        arguments.push((FILTER.to_owned(), Value::List(filters)));
    }
    Ok(arguments)
}
