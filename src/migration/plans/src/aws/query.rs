//! AWS's query protocol, which both SQS and SNS speak: forms in, XML out.

use std::thread;

use roxmltree::{Document, Node};
use url::form_urlencoded;

use super::Texts;

/// Requests in flight. An account may have thousands of queues, with two calls for each.
const CONCURRENCY: usize = 8;

/// A service that is planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Amazon SQS.
    Sqs,
    /// Amazon SNS.
    Sns,
}

/// Sends signed requests, and retries those that are throttled.
pub trait Client: Sync {
    /// The status and body of the response to a form, or why there is none.
    fn post(&self, service: Service, form: String) -> Result<(u16, String), String>;
}

pub(super) enum Failure {
    NoResponse(String),
    /// With AWS's error code. Its message is dropped, because it may quote a session token.
    Refused(String),
}

pub(super) type Reply<T> = Result<T, Failure>;

impl Failure {
    pub(super) fn advice(&self, action: &str) -> String {
        let code = match self {
            Failure::NoResponse(why) => return why.clone(),
            Failure::Refused(code) => code,
        };
        let has = |words: &[&str]| words.iter().any(|word| code.contains(word));
        if has(&["AccessDenied", "AuthorizationError"]) {
            format!("allow {action} for these credentials, and plan again ({code})")
        } else if has(&["Throttl"]) {
            format!("AWS kept throttling {action}; plan again later ({code})")
        } else if has(&["Token", "Signature", "Expired"]) {
            format!("the credentials were refused; check them, or choose a --profile ({code})")
        } else if has(&["NonExistent", "NotFound"]) {
            format!("it was deleted meanwhile, or these credentials cannot see it ({code})")
        } else {
            format!("{action} was refused; check the endpoint, and plan again ({code})")
        }
    }
}

/// Calls `action`, and passes the response's root element to `read`.
pub(super) fn call<T>(
    client: &dyn Client,
    (service, action): (Service, &str),
    parameters: &[(&str, &str)],
    read: impl FnOnce(Node<'_, '_>) -> T,
) -> Reply<T> {
    let version = if service == Service::Sqs { "2012-11-05" } else { "2010-03-31" };
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.extend_pairs([("Action", action), ("Version", version)]).extend_pairs(parameters);
    let (status, body) = client.post(service, form.finish()).map_err(Failure::NoResponse)?;
    let document = Document::parse(&body).ok();
    match document.as_ref().map(Document::root_element) {
        Some(root) if status == 200 && root.tag_name().name() == format!("{action}Response") => {
            Ok(read(root))
        }
        root => Err(Failure::Refused(
            root.and_then(|root| text(root, "Code"))
                .unwrap_or_else(|| format!("HTTP {status}, not a response of AWS")),
        )),
    }
}

/// The elements named `element` on all pages of a list.
pub(super) fn list<T>(
    client: &dyn Client,
    operation: (Service, &str),
    parameters: &[(&str, &str)],
    element: &str,
    read: impl Fn(Node<'_, '_>) -> Option<T>,
) -> Reply<Vec<T>> {
    let (mut all, mut token) = (Vec::new(), None::<String>);
    loop {
        let mut parameters = parameters.to_vec();
        parameters.extend(token.as_deref().map(|token| ("NextToken", token)));
        let next = call(client, operation, &parameters, |root| {
            all.extend(named(root, element).filter_map(&read));
            text(root, "NextToken").filter(|token| !token.is_empty())
        })?;
        match next {
            None => return Ok(all),
            next if next == token => return Err(Failure::Refused("a page is repeated".to_owned())),
            next => token = next,
        }
    }
}

fn named<'a, 'i>(node: Node<'a, 'i>, name: &str) -> impl Iterator<Item = Node<'a, 'i>> {
    node.descendants().filter(move |node| node.tag_name().name() == name)
}

/// The text of the first element named `name`: `node`, or one below it.
pub(super) fn text(node: Node<'_, '_>, name: &str) -> Option<String> {
    named(node, name).next().map(|found| found.text().unwrap_or_default().to_owned())
}

/// A map whose entries are the elements named `entry`.
pub(super) fn texts(root: Node<'_, '_>, [entry, key, value]: [&str; 3]) -> Texts {
    let pair = |entry| Some((text(entry, key)?, text(entry, value).unwrap_or_default()));
    named(root, entry).filter_map(pair).collect()
}

/// Reads `inputs` a few at a time, and passes each result on in order. An error stops the reading.
pub(super) fn for_each<I: Sync, O: Send, E>(
    inputs: &[I],
    read: impl Fn(&I) -> O + Sync,
    mut then: impl FnMut(&I, O) -> Result<(), E>,
) -> Result<(), E> {
    for chunk in inputs.chunks(CONCURRENCY) {
        let outputs: Vec<O> = thread::scope(|scope| {
            let threads: Vec<_> = chunk.iter().map(|input| scope.spawn(|| read(input))).collect();
            threads.into_iter().map(|thread| thread.join().expect("no panic")).collect()
        });
        chunk.iter().zip(outputs).try_for_each(|(input, output)| then(input, output))?;
    }
    Ok(())
}
