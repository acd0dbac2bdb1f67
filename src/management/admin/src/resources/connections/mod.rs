//! Connections, with their channels and consumers.

pub(crate) mod advisory_findings;
pub(crate) mod certificate_findings;
mod channels;
pub(crate) mod consumers;
mod endpoints;
mod groups;
mod refused;
pub(crate) mod search;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use isthmus_api::connections::{Connection, ConnectionRef};
use isthmus_api::field;
use isthmus_api::stats::RateDetails;
use isthmus_broker::{Broker, ConnectionStatus, TlsPeer};
use isthmus_contract::Description;
use isthmus_definitions::objects::to_object;
use isthmus_model::{SessionId, unix_ms};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::caller::{Caller, Tag};
use crate::api::columns::Columns;
use crate::api::fields::match_field;
use crate::api::findings::words::counted;
use crate::api::pages::{Completed, Key, Part, Row, write_json};
use crate::api::routes::{Route, table};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};
pub(crate) use crate::mirror::connection_name as name;
use crate::mirror::{Member, host_name, is_internal};
use crate::pace;
use crate::resources::audit_log::{Action, Changed};
use crate::resources::streams;
use crate::traffic::family;

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/connections" management list "All connections; `name` also matches client IDs and users, and `protocol` filters by protocol";
    get    "/api/connections/{name}" management get "A connection";
    delete "/api/connections/{name}" management close "Close a connection";
    get    "/api/connections/{name}/channels" management channels::list_of_connection "The channels of a connection";
    get    "/api/connections/username/{user}" management list_of_user "The connections of a user";
    delete "/api/connections/username/{user}" management close_of_user "Close all connections of a user";
    get    "/api/connection-groups/{by}" management groups::list "The largest groups of connections by application, user or address";
    get    "/api/connection-groups/{by}/connections" management groups::connections "The names of the connections in the group `name`";
    get    "/api/refused-clients" monitoring refused::list "Recently refused clients on all nodes, with the cause";
    get    "/api/listeners" management endpoints::listeners "The ports at which the responding node accepts clients";
    get    "/api/vhosts/{vhost}/aws-account" management endpoints::aws_account "The AWS account of a virtual host";
    get    "/api/vhosts/{vhost}/connections" management list_of_vhost "The connections to a virtual host";
    get    "/api/vhosts/{vhost}/channels" management channels::list_of_vhost "The channels in a virtual host";
    get    "/api/channels" management channels::list "All channels";
    get    "/api/channels/{channel}" management channels::get "A channel";
    get    "/api/consumers" management consumers::list "All consumers, or those of the `connection`";
    get    "/api/consumers/{vhost}" management consumers::list_of_vhost "The consumers in a virtual host, or those of the `queue` or `connection`";
    get    "/api/stream/connections" management list_of_streams "The connections of the stream protocol";
    get    "/api/stream/connections/{vhost}" management list_of_streams "The stream connections to a virtual host";
    get    "/api/stream/connections/{vhost}/{name}" management get_of_streams "A stream connection";
    delete "/api/stream/connections/{vhost}/{name}" management close_of_streams "Close a stream connection";
};

/// The kind of a closed connection in the audit log.
const AUDITED: &str = "connection";

/// The fields that a [`Member`] has.
const ROSTER_FIELDS: [&str; 7] = [
    field!(Connection, name),
    field!(Connection, client),
    field!(Connection, user),
    field!(Connection, vhost),
    field!(Connection, protocol),
    field!(Connection, peer_host),
    field!(Connection, connected_at),
];

/// What the rows of one list share.
struct Shared {
    api: Arc<Api>,
    node: String,
}

impl Shared {
    fn new(api: &Arc<Api>) -> Arc<Shared> {
        Arc::new(Shared { api: Arc::clone(api), node: api.node_name() })
    }
}

/// A connection in a list.
#[derive(Clone)]
struct Listed {
    connection: ConnectionStatus,
    /// [`Member::application`], for filtering rows that are not completed.
    application: Option<Box<str>>,
    shared: Arc<Shared>,
}

impl Listed {
    /// The client ID or connection name, or else the connection's own name.
    fn client(&self) -> Cow<'_, str> {
        let described = self.description().and_then(|d| d.client_name.as_deref());
        let given = described.or(self.application.as_deref()).filter(|name| !name.is_empty());
        given.map_or_else(|| self.name(), Cow::Borrowed)
    }

    /// The server's end: the listener of its protocol.
    fn server(&self) -> Option<SocketAddr> {
        let ConnectionStatus { protocol, peer, .. } = &self.connection;
        self.shared.api.status.listener_of(protocol, peer.tls.is_some())
    }

    /// Bytes received and sent, a second.
    fn rates(&self) -> [f64; 2] {
        let ConnectionStatus { id, received_bytes, sent_bytes, .. } = self.connection;
        self.shared.api.mirror.byte_rates(id, [received_bytes, sent_bytes])
    }

    fn throughput(&self) -> f64 {
        self.rates().iter().sum()
    }

    fn tls(&self) -> Option<&TlsPeer> {
        self.connection.peer.tls.as_deref()
    }

    fn certificate_expiry_ms(&self) -> Option<u64> {
        let (_, until_s) = self.connection.peer.certificate()?.validity?;
        Some(u64::try_from(until_s).ok()? * 1000)
    }

    fn description(&self) -> Option<&Description> {
        self.connection.description.as_deref()
    }
}

/// Computes one field; `None` if the connection does not have it.
type Getter = fn(&Listed) -> Option<Value>;

/// Defines each field once, for the whole response and for lists of a few columns.
macro_rules! fields {
    (|$row:ident| always { $($name:ident: $value:expr,)+ }
        optional { $($optional:ident: $option:expr,)+ }
    ) => {
        fn response($row: &Listed) -> Connection {
            Connection { $($name: $value,)+ $($optional: $option,)+ }
        }

        const GETTERS: &[(&str, Getter)] = &[
            $((stringify!($name), |$row| Some(json!($value))),)+
            $((stringify!($optional), |$row| $option.map(|value| json!(value))),)+
        ];
    };
}

fields! {
    |row| always {
        name: name(&row.connection),
        client: row.client().into_owned(),
        node: row.shared.node.clone(),
        r#type: if is_internal(row.connection.peer.address) { "direct" } else { "network" }
            .to_owned(),
        // Empty while the client logs in: RabbitMQ's clients expect a string.
        user: row.connection.user.as_deref().unwrap_or_default().to_owned(),
        vhost: row.connection.vhost.as_deref().unwrap_or_default().to_owned(),
        protocol: row.connection.protocol.to_owned(),
        state: if row.connection.vhost.is_some() { "running" } else { "opening" }.to_owned(),
        peer_host: host_name(row.connection.peer.address),
        peer_port: row.connection.peer.address.port(),
        connected_at: unix_ms(row.connection.since),
        recv_oct: row.connection.received_bytes,
        recv_oct_details: RateDetails::new(row.rates()[0]),
        send_oct: row.connection.sent_bytes,
        send_oct_details: RateDetails::new(row.rates()[1]),
        throughput: row.throughput(),
        ssl: row.tls().is_some(),
        ssl_protocol: row.tls().map(|tls| tls.version.clone()),
        ssl_cipher: row.tls().map(|tls| tls.cipher.clone()),
        peer_cert_subject:
            row.tls().and_then(|tls| Some(tls.certificate.as_ref()?.subject.clone())),
        peer_cert_issuer:
            row.tls().and_then(|tls| Some(tls.certificate.as_ref()?.issuer.clone())),
        client_properties:
            row.description().map(|d| to_object(&d.client_properties)).unwrap_or_default(),
        channels: row.description().map_or(0, |d| d.channels.len()),
    }
    optional {
        peer_cert_expires_at: row.certificate_expiry_ms(),
        host: row.server().map(|server| server.ip().to_string()),
        port: row.server().map(|server| server.port()),
        timeout: row.description().map(|d| d.heartbeat_s),
        auth_mechanism: row.description().map(|d| d.auth_mechanism.clone()),
        user_provided_name: row.description().and_then(|d| d.client_name.clone()),
        frame_max: row.description().and_then(|d| d.frame_bytes_max),
        channel_max: row.description().and_then(|d| d.channels_max),
    }
}

fn text(text: Option<&str>) -> Key<'_> {
    Key::Text(Cow::Borrowed(text.unwrap_or_default()))
}

/// Rows are chosen among these; those that are shown become [`Listed`].
impl Row for &Member {
    type Shown = ();

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.name)
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        filter(&self.name) || filter(self.client()) || self.user.as_deref().is_some_and(&filter)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        match_field!(field, Connection {
            name => text(Some(&self.name)),
            client => text(Some(self.client())),
            user => text(self.user.as_deref()),
            vhost => text(self.vhost.as_deref()),
            protocol => text(Some(self.protocol)),
            peer_host => text(Some(&self.host)),
            connected_at => Key::Number(unix_ms(self.since) as f64),
        })
    }

    fn show(&self) {}
}

impl Row for Listed {
    type Shown = Connection;

    fn name(&self) -> Cow<'_, str> {
        Cow::Owned(name(&self.connection))
    }

    fn matches(&self, filter: impl Fn(&str) -> bool) -> bool {
        let user = self.connection.user.as_deref();
        filter(&self.name()) || filter(&self.client()) || user.is_some_and(&filter)
    }

    fn key(&self, field: &str) -> Option<Key<'_>> {
        match_field!(field, Connection {
            name => Key::Text(self.name()),
            client => Key::Text(self.client()),
            user => text(self.connection.user.as_deref()),
            vhost => text(self.connection.vhost.as_deref()),
            protocol => text(Some(self.connection.protocol)),
            peer_host => Key::Text(host_name(self.connection.peer.address).into()),
            connected_at => Key::Number(unix_ms(self.connection.since) as f64),
            recv_oct => Key::Number(self.connection.received_bytes as f64),
            send_oct => Key::Number(self.connection.sent_bytes as f64),
            recv_oct_details.rate => Key::Number(self.rates()[0]),
            send_oct_details.rate => Key::Number(self.rates()[1]),
            throughput => Key::Number(self.throughput()),
            channels => Key::Number(self.description()?.channels.len() as f64),
        })
    }

    fn show(&self) -> Connection {
        response(self)
    }

    /// Writes field by field: tools ask for a few columns of all connections.
    fn writer(columns: &Columns) -> impl Fn(&Listed, &mut Vec<u8>) {
        let shown = Vec::from_iter(GETTERS.iter().filter_map(|(name, get)| {
            let name = name.trim_start_matches("r#");
            Some((get, format!("\"{name}\":"), columns.within(name)?))
        }));
        move |row, out| {
            out.push(b'{');
            for (get, label, within) in &shown {
                if let Some(value) = get(row) {
                    out.extend_from_slice(label.as_bytes());
                    write_json(out, &within.of(value));
                    out.push(b',');
                }
            }
            out.pop_if(|last| *last == b',');
            out.push(b'}');
        }
    }
}

impl Completed for Listed {
    const FIELDS: &'static [&'static str] = &[
        field!(Connection, client),
        field!(Connection, client_properties),
        field!(Connection, channels),
        field!(Connection, timeout),
        field!(Connection, auth_mechanism),
        field!(Connection, user_provided_name),
        field!(Connection, frame_max),
        field!(Connection, channel_max),
    ];

    fn is_complete(&self) -> bool {
        self.connection.description.is_some()
    }

    /// Asks the sessions of those connections that have been at work since they were last asked.
    async fn complete(api: &Api, rows: &mut [Listed]) -> Result<(), ApiError> {
        let connections = rows.iter_mut().map(|row| &mut row.connection);
        let unknown: Vec<_> = connections.filter(|one| one.description.is_none()).collect();
        let ids: Vec<SessionId> = unknown.iter().map(|connection| connection.id).collect();
        let mut described = api.broker()?.describe(&ids).await.into_iter().peekable();
        for connection in unknown {
            let found = described.next_if(|(id, _)| *id == connection.id);
            connection.description = found.map(|(_, description)| description);
        }
        Ok(())
    }
}

/// The connections that `caller` may see.
fn visible(api: &Api, caller: &Caller) -> Result<Vec<ConnectionStatus>, ApiError> {
    let (all, sees) = (pace::each(api.broker()?.each_connection()), caller.sees_clients(api));
    Ok(all.filter(|connection| sees(connection.user.as_ref(), connection.vhost.as_ref())).collect())
}

/// How many connections and channels `caller` may see.
pub(crate) async fn counts(api: &Api, caller: &Caller) -> Result<(usize, u64), ApiError> {
    let connections = visible(api, caller)?;
    Ok((connections.len(), channels::channels_of(api, &connections).await?.len() as u64))
}

/// What `look` makes of the connections that `caller` may see, `with_applications` or without.
pub(crate) async fn with_roster<T: Send + 'static>(
    api: &Api,
    caller: Caller,
    with_applications: bool,
    look: impl FnOnce(Vec<&Member>) -> T + Send + 'static,
) -> Result<T, ApiError> {
    let broker = api.broker()?.clone();
    let mut roster = api.mirror.roster().await;
    let mut described = None;
    if with_applications {
        let broker = broker.clone();
        let unasked;
        (roster, unasked) = spawn_blocking(move || {
            roster.catch_up(&broker);
            let unasked = roster.unasked();
            (roster, unasked)
        })
        .await?;
        described = Some(api.broker()?.describe(&unasked).await);
    }
    let sees = caller.sees_clients(api);
    spawn_blocking(move || {
        match described {
            Some(described) => roster.learn(described),
            None => roster.catch_up(&broker),
        }
        look(
            roster
                .members()
                .filter(|member| sees(member.user.as_ref(), member.vhost.as_ref()))
                .collect(),
        )
    })
    .await
}

/// Which connections a list has.
enum Of {
    All,
    Vhost(String),
    User(String),
}

impl Of {
    fn has(&self, member: &Member) -> bool {
        match self {
            Of::All => true,
            Of::Vhost(name) => member.vhost.as_deref() == Some(name),
            Of::User(name) => member.user.as_deref() == Some(name),
        }
    }
}

/// The filters of a list of connections.
#[derive(Deserialize)]
struct Filters {
    /// [`Part`] applies it. It also matches client IDs, which must be known by then.
    #[serde(default)]
    name: String,
    /// The start of a protocol's name; see [`speaks`].
    #[serde(default)]
    protocol: String,
}

/// Whether `protocol` starts with `wanted`, ignoring case and punctuation: `mqtt`, `amqp091`.
/// `sqs` stands for all AWS services.
pub(crate) fn speaks(protocol: &str, wanted: &str) -> bool {
    fn letters(text: &str) -> impl Iterator<Item = char> {
        text.chars().filter(|c| c.is_alphanumeric()).map(|c| c.to_ascii_lowercase())
    }
    if wanted.eq_ignore_ascii_case("sqs") {
        return family(protocol) == Some("sqs");
    }
    let mut protocol = letters(protocol);
    letters(wanted).all(|letter| protocol.next() == Some(letter))
}

/// The requested part of some visible connections.
async fn listed(
    api: &Arc<Api>,
    caller: Caller,
    part: Part,
    of: Of,
    filters: Filters,
) -> Result<List<Connection>, ApiError> {
    let (shared, broker) = (Shared::new(api), api.broker()?.clone());
    let row = move |member: &Member| {
        let (connection, application) = (broker.connection(member.id)?, member.application.clone());
        Some(Listed { connection, application, shared: Arc::clone(&shared) })
    };
    let with_applications =
        !filters.name.is_empty() || part.looks_at(&[field!(Connection, client)]);
    let is_wanted =
        move |member: &&Member| of.has(member) && speaks(member.protocol, &filters.protocol);
    let is_in_roster = |field| ROSTER_FIELDS.contains(&field);
    if !part.sorted_by().into_iter().chain(part.filtered_by()).all(is_in_roster) {
        let rows = with_roster(api, caller, with_applications, move |members| {
            pace::each(members).filter(is_wanted).filter_map(row).collect::<Vec<_>>()
        });
        return part.of_completed(api, rows.await?).await;
    }
    // Only the connections that are shown are read.
    let chosen = with_roster(api, caller, with_applications, move |mut members| {
        members.retain(is_wanted);
        let chosen = part.choose(&members)?;
        let rows: Vec<Listed> =
            pace::each(&chosen.places).filter_map(|at| row(members[*at])).collect();
        let are_complete = rows.iter().all(Listed::is_complete);
        Ok::<_, ApiError>((part, chosen, rows, are_complete))
    });
    let (part, chosen, rows, are_complete) = chosen.await??;
    part.answer_completed(api, chosen, rows, are_complete).await
}

async fn list(
    State(api): ApiState,
    caller: Caller,
    Query(filters): Query<Filters>,
    part: Part,
) -> Result<List<Connection>, ApiError> {
    listed(&api, caller, part, Of::All, filters).await
}

async fn list_of_vhost(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    Query(filters): Query<Filters>,
    part: Part,
) -> Result<List<Connection>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    listed(&api, caller, part, Of::Vhost(vhost), filters).await
}

async fn list_of_user(
    State(api): ApiState,
    caller: Caller,
    Path(user): Path<String>,
    Query(filters): Query<Filters>,
    part: Part,
) -> Result<List<Connection>, ApiError> {
    listed(&api, caller, part, Of::User(user), filters).await
}

async fn list_of_streams(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    Query(filters): Query<Filters>,
    part: Part,
) -> Result<List<Connection>, ApiError> {
    let filters = Filters { protocol: streams::protocol::PROTOCOL.to_owned(), ..filters };
    match vhost {
        Some(vhost) => list_of_vhost(State(api), caller, vhost, Query(filters), part).await,
        None => listed(&api, caller, part, Of::All, filters).await,
    }
}

/// As [`find`], among the connections of the stream protocol to `vhost`.
pub(crate) fn find_of_streams(
    api: &Api,
    caller: &Caller,
    vhost: &str,
    wanted: &str,
) -> Result<ConnectionStatus, ApiError> {
    let found = find(api, caller, wanted)?;
    let is_it =
        found.protocol == streams::protocol::PROTOCOL && found.vhost.as_deref() == Some(vhost);
    is_it.then_some(found).ok_or(ApiError::NotFound)
}

async fn get_of_streams(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, wanted)): Path<(String, String)>,
) -> Result<Json<Connection>, ApiError> {
    find_of_streams(&api, &caller, &vhost, &wanted)?;
    get(State(api), caller, Path(wanted)).await
}

async fn close_of_streams(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, wanted)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    find_of_streams(&api, &caller, &vhost, &wanted)?;
    close(State(api), caller, Path(wanted)).await
}

/// The connection of this name, if `caller` may see it.
fn find(api: &Api, caller: &Caller, wanted: &str) -> Result<ConnectionStatus, ApiError> {
    let id = wanted.rsplit_once('-').and_then(|(_, id)| id.parse().ok()).map(SessionId);
    let found = api.broker()?.connection(id.ok_or(ApiError::NotFound)?);
    let sees = caller.sees_clients(api);
    let is_it =
        |one: &ConnectionStatus| sees(one.user.as_ref(), one.vhost.as_ref()) && name(one) == wanted;
    found.filter(is_it).ok_or(ApiError::NotFound)
}

async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(wanted): Path<String>,
) -> Result<Json<Connection>, ApiError> {
    let connection = find(&api, &caller, &wanted)?;
    let mut rows = [Listed { connection, application: None, shared: Shared::new(&api) }];
    Listed::complete(&api, &mut rows).await?;
    Ok(Json(rows[0].show()))
}

async fn close(
    State(api): ApiState,
    caller: Caller,
    Path(wanted): Path<String>,
) -> Result<StatusCode, ApiError> {
    let connection = find(&api, &caller, &wanted)?;
    // `monitoring` allows to see all connections, but only administrators may close those of
    // others.
    if !caller.is(Tag::Administrator) && connection.user.as_ref() != Some(caller.user.name()) {
        return Err(ApiError::NotFound);
    }
    let vhost = connection.vhost.as_deref().unwrap_or_default();
    // The name alone says little once the connection is gone.
    let of_user = connection.user.as_ref().map(|user| format!(" of user {user}"));
    let name = wanted + &of_user.unwrap_or_default();
    api.audit_intent(AUDITED, vhost, &name).await?;
    if !api.broker()?.close_connection(connection.id) {
        return Err(ApiError::NotFound);
    }
    audit_closing(&api, vhost, &name);
    Ok(StatusCode::NO_CONTENT)
}

async fn close_of_user(
    State(api): ApiState,
    caller: Caller,
    Path(user): Path<String>,
) -> Result<StatusCode, ApiError> {
    if **caller.user.name() != *user {
        caller.must_be(Tag::Administrator)?;
    }
    api.audit_intent(AUDITED, "", &format!("all connections of user {user}")).await?;
    let closed = close_all_of(api.broker()?, &user);
    if closed > 0 {
        audit_closing(&api, "", &format!("{} of user {user}", counted(closed, "connection")));
    }
    Ok(StatusCode::NO_CONTENT)
}

fn audit_closing(api: &Api, vhost: &str, name: &str) {
    let mut change = Changed::new(Action::Deleted, AUDITED, vhost, name);
    change.operation = Some("closed");
    api.audit_change(change);
}

/// Closes every connection of a user, and returns how many there were.
pub(crate) fn close_all_of(broker: &Broker, user: &str) -> u64 {
    let own = broker.connections().into_iter().filter(|it| it.user.as_deref() == Some(user));
    own.filter(|connection| broker.close_connection(connection.id)).count() as u64
}

/// A connection as other objects refer to it.
pub(crate) fn details(connection: &ConnectionStatus) -> ConnectionRef {
    let address = connection.peer.address;
    ConnectionRef {
        name: name(connection),
        peer_host: host_name(address),
        peer_port: address.port(),
    }
}
