//! Bindings.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::{HeaderName, StatusCode, header};
use isthmus_api::exchanges::{Binding, CreateBinding};
use isthmus_broker::Topology;
use isthmus_contract::{Command, url_encoded};
use isthmus_definitions::objects::{binding, to_object};
use isthmus_model::{BindingDef, Destination, Table, TopologyChange, json as convert};

use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::fields::match_field;
use crate::api::pages::{Key, Part, Row};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};
use crate::pace;
use crate::resources::vhosts;

/// Identifies a binding among those with the same source and destination, as in RabbitMQ: the
/// routing key, and a hash of the arguments that is stable while the process runs. `~` separates
/// them; the routing key is percent-encoded and so contains none.
fn properties_key(binding: &BindingDef) -> String {
    properties_key_with(binding, &quoted(&binding.routing_key))
}

fn properties_key_with(binding: &BindingDef, key: &str) -> String {
    if binding.arguments.is_empty() {
        return if key.is_empty() { "~".to_owned() } else { key.to_owned() };
    }
    let mut hasher = DefaultHasher::new();
    convert::object(&binding.arguments).to_string().hash(&mut hasher);
    format!("{key}~{:016x}", hasher.finish())
}

/// A routing key as RabbitMQ writes it: percent-encoded, but for spaces, which are `+`.
fn quoted(key: &str) -> String {
    url_encoded(key).replace('~', "%7E").replace("%20", "+")
}

/// Whether `asked` identifies `binding`: by its properties key or by its plain routing key, which
/// many clients send. Text that could be a properties key is not taken for a routing key: whoever
/// deletes `a%2Fb` (the key `a/b`) twice must not delete the binding with the key `a%2Fb`.
fn is_identified_by(binding: &BindingDef, asked: &str) -> bool {
    let may_be_quoted = |byte: u8| byte.is_ascii_alphanumeric() || b"-._+%~".contains(&byte);
    properties_key(binding) == asked
        || (!asked.bytes().all(may_be_quoted)
            && properties_key_with(binding, &binding.routing_key) == asked)
}

pub(super) fn show(vhost: &str, binding: &BindingDef) -> Binding {
    Listed { vhost, binding: Cow::Borrowed(binding) }.show()
}

/// A binding in a list. Only those that the default exchange implies are owned.
struct Listed<'t> {
    vhost: &'t str,
    binding: Cow<'t, BindingDef>,
}

impl Listed<'_> {
    fn destination(&self) -> (&str, &'static str) {
        match &self.binding.destination {
            Destination::Queue(name) => (name, "queue"),
            Destination::Exchange(name) => (name, "exchange"),
        }
    }
}

impl Row for Listed<'_> {
    type Shown = Binding;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.binding.source)
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        [&*self.binding.source, self.destination().0, &*self.binding.routing_key]
            .into_iter()
            .any(filter)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        if field == "name" {
            return Some(Key::Text(self.name()));
        }
        let text = match_field!(field, Binding {
            source => &*self.binding.source,
            destination => self.destination().0,
            destination_type => self.destination().1,
            routing_key => &*self.binding.routing_key,
            vhost => self.vhost,
        })?;
        Some(Key::Text(text.into()))
    }

    fn show(&self) -> Binding {
        let (destination, destination_type) = self.destination();
        Binding {
            vhost: self.vhost.into(),
            source: self.binding.source.to_string(),
            destination: destination.into(),
            destination_type: destination_type.into(),
            routing_key: self.binding.routing_key.to_string(),
            arguments: to_object(&self.binding.arguments),
            properties_key: properties_key(&self.binding),
        }
    }
}

type Bindings<'t> = Vec<Cow<'t, BindingDef>>;

/// The binding to a queue that the default exchange implies.
fn implied(queue: &Arc<str>) -> BindingDef {
    BindingDef {
        source: "".into(),
        destination: Destination::Queue(Arc::clone(queue)),
        routing_key: Arc::clone(queue),
        arguments: Table::default(),
    }
}

fn borrowed<'t>(all: Option<impl Iterator<Item = &'t BindingDef>>) -> Bindings<'t> {
    pace::each(all.into_iter().flatten()).map(Cow::Borrowed).collect()
}

/// Every binding of a virtual host, including those of the default exchange.
fn of_vhost<'t>(topology: &'t Topology, vhost: &str) -> Bindings<'t> {
    let mut all = from(topology, vhost, "");
    all.extend(borrowed(topology.bindings(vhost).ok()));
    all
}

/// The bindings whose source is an exchange.
fn from<'t>(topology: &'t Topology, vhost: &str, source: &str) -> Bindings<'t> {
    if source.is_empty() {
        let queues = topology.queues(vhost).unwrap_or_default();
        return pace::each(queues).map(|queue| Cow::Owned(implied(&queue.def.name))).collect();
    }
    borrowed(topology.bindings_from(vhost, source).ok())
}

/// The bindings that lead to a queue or an exchange.
fn to<'t>(topology: &'t Topology, vhost: &str, end: &Destination) -> Bindings<'t> {
    let implied = match end {
        Destination::Queue(name) if topology.queue(vhost, name).is_ok() => Some(implied(name)),
        _ => None,
    };
    let declared = borrowed(topology.bindings_to(vhost, end).ok());
    implied.into_iter().map(Cow::Owned).chain(declared).collect()
}

/// The requested part of what `find` finds in a virtual host.
async fn listed(
    api: &Api,
    part: Part,
    vhosts: Vec<Arc<str>>,
    find: impl for<'t> Fn(&'t Topology, &str) -> Bindings<'t> + Send + 'static,
) -> Result<List<Binding>, ApiError> {
    let topology = api.view().await?.topology;
    spawn_blocking(move || {
        let mut rows = Vec::new();
        for vhost in &vhosts {
            let found = find(&topology, vhost).into_iter();
            rows.extend(found.map(|binding| Listed { vhost, binding }));
        }
        part.of(&rows)
    })
    .await?
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    part: Part,
) -> Result<List<Binding>, ApiError> {
    let seen = vhosts::seen_by(&caller, &api).await?;
    listed(&api, part, seen, of_vhost).await
}

pub(super) async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    part: Part,
) -> Result<List<Binding>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    listed(&api, part, vec![vhost.into()], of_vhost).await
}

pub(super) async fn list_of_queue(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    part: Part,
) -> Result<List<Binding>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let queue = Destination::Queue(name.into());
    listed(&api, part, vec![vhost.into()], move |t, vhost| to(t, vhost, &queue)).await
}

pub(super) async fn list_from(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    part: Part,
) -> Result<List<Binding>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    listed(&api, part, vec![vhost.into()], move |t, vhost| {
        from(t, vhost, super::name_in_path(&name))
    })
    .await
}

pub(super) async fn list_to(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    part: Part,
) -> Result<List<Binding>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let exchange = Destination::Exchange(name.into());
    listed(&api, part, vec![vhost.into()], move |t, vhost| to(t, vhost, &exchange)).await
}

fn destination(kind: &str, name: &str) -> Result<Destination, ApiError> {
    binding::destination(kind, name).ok_or(ApiError::NotFound)
}

pub(super) async fn list_between(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, source, kind, name)): Path<(String, String, String, String)>,
    part: Part,
) -> Result<List<Binding>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let end = destination(&kind, &name)?;
    listed(&api, part, vec![vhost.into()], move |topology, vhost| {
        let mut all = to(topology, vhost, &end);
        all.retain(|binding| *binding.source == *super::name_in_path(&source));
        all
    })
    .await
}

pub(super) async fn post(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, source, kind, name)): Path<(String, String, String, String)>,
    body: Body<CreateBinding>,
) -> Result<([(HeaderName, String); 1], StatusCode), ApiError> {
    let body = body.0?;
    let client = caller.client(&api, &vhost).await?;
    let binding = binding::definition(&source, &kind, &name, body).ok_or(ApiError::NotFound)?;
    let change = TopologyChange::Bind(binding.clone());
    client.ask(|token| Command::Topology { token, change }).await?;
    // Relative to the request's path, whose last segment is the destination.
    let [name, key] = [&name, &properties_key(&binding)].map(|part| url_encoded(part));
    Ok(([(header::LOCATION, format!("{name}/{key}"))], StatusCode::CREATED))
}

type OnePath = Path<(String, String, String, String, String)>;

pub(crate) async fn find(
    api: &Api,
    Path((vhost, source, kind, name, properties)): OnePath,
) -> Result<(String, BindingDef), ApiError> {
    let end = destination(&kind, &name)?;
    let topology = api.view().await?.topology;
    let found = to(&topology, &vhost, &end)
        .into_iter()
        .find(|binding| *binding.source == *source && is_identified_by(binding, &properties));
    found.map(|binding| (vhost, binding.into_owned())).ok_or(ApiError::NotFound)
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    path: OnePath,
) -> Result<Json<Binding>, ApiError> {
    caller.must_see(&api, &path.0.0).await?;
    let (vhost, binding) = find(&api, path).await?;
    Ok(Json(show(&vhost, &binding)))
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    path: OnePath,
) -> Result<StatusCode, ApiError> {
    let client = caller.client(&api, &path.0.0).await?;
    let (_, binding) = find(&api, path).await?;
    let change = TopologyChange::Unbind(binding);
    client.ask(|token| Command::Topology { token, change }).await?;
    Ok(StatusCode::NO_CONTENT)
}
