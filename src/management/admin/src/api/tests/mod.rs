//! The API over a broker whose disk is simulated.
#![allow(clippy::unwrap_used)] // a failed test may panic

mod lists;
mod monitoring;

use std::collections::BTreeSet;
use std::future::{Future, poll_fn};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use axum::http::{HeaderMap, Method, Request, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_auth::{Directory, HashCost, KeyRing};
use isthmus_broker::storage::SimStorage;
use isthmus_broker::{BrokerOptions, Closing, Combining, Peer, Stream, Unrestricted};
use isthmus_contract::{
    ChannelDescription, Credentials, Description, Event, Input, Outbox, Secret, Session,
};
use isthmus_model::{Time, Token};
use isthmus_test_users::{AcceptAll, broker_options};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::*;
use crate::Role;

/// Lets everybody in, as an administrator.
const EVERYBODY: AcceptAll =
    AcceptAll { tags: &["administrator"], access: || Box::new(Unrestricted) };

/// A client that logs in with the first byte and does nothing else. It has one channel.
struct Idle {
    user: String,
    command: Option<Command>,
    outbox: Outbox,
    closed: bool,
}

impl Session for Idle {
    fn handle_bytes(&mut self, _: Time, input: &mut Input) {
        input.skip(input.len());
        let credentials =
            Credentials::Password { user: self.user.clone(), password: Secret(String::new()) };
        self.command = Some(Command::Authenticate { token: Token(1), credentials });
    }

    fn handle_eof(&mut self, _: Time) {
        self.closed = true;
    }

    fn handle_event(&mut self, _: Time, event: Event) {
        self.closed |= matches!(event, Event::Closed(_));
    }

    fn handle_timeout(&mut self, _: Time) {}

    fn poll_command(&mut self) -> Option<Command> {
        self.command.take()
    }

    fn outbox(&mut self) -> &mut Outbox {
        &mut self.outbox
    }

    fn poll_timeout(&self) -> Time {
        Time::NEVER
    }

    fn is_closed(&self) -> bool {
        self.closed
    }

    fn describe(&self) -> Description {
        Description { channels: vec![ChannelDescription::default()], ..Description::default() }
    }

    fn protocol(&self) -> &'static str {
        "idle"
    }
}

/// The response to a request.
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) json: Value,
}

pub(crate) struct World {
    pub(crate) api: Arc<Api>,
    broker: Broker,
    /// How often the log was synced.
    pub(crate) syncs: Arc<AtomicUsize>,
}

/// Lets administrators in who are called root, and the internal users.
struct RootOr(isthmus_auth::Logins);

impl Authenticate for RootOr {
    fn login(&self, credentials: Credentials, peer: &Peer) -> isthmus_broker::Login {
        match &credentials {
            Credentials::Password { user, .. } if user == "root" => {
                EVERYBODY.login(credentials, peer)
            }
            _ => self.0.login(credentials, peer),
        }
    }
}

impl World {
    /// A world whose internal users log in with their passwords.
    pub(crate) fn with_users() -> World {
        let World { api, broker, syncs } = World::start();
        let (directory, hashing) = (Arc::clone(&api.directory), api.hashing.clone());
        let users = isthmus_auth::Authenticator::new(Arc::clone(&directory), hashing.clone());
        let name = isthmus_auth::CertificateName::CommonName;
        let users =
            isthmus_auth::Internal::new(Arc::new(users.unwrap()), Arc::clone(&directory), name);
        let logins = isthmus_auth::Logins::new(vec![Box::new(users)], Duration::from_secs(20))
            .for_management();
        let status = Arc::clone(&api.status);
        let keys = api.access_keys.clone();
        let api = Arc::new(Api::new(Arc::new(RootOr(logins)), directory, hashing, keys, status));
        api.set_broker(broker.clone());
        World { api, broker, syncs }
    }

    pub(crate) fn start() -> World {
        let storage = SimStorage::new(1);
        let syncs = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&syncs);
        // Slow enough for requests to overlap.
        storage.ignore_syncs(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            std::thread::sleep(Duration::from_millis(2));
            false
        });
        let directory = SharedDirectory::default();
        let key_ring = KeyRing::new(b"secret", &[], true);
        let (followed, following) = (Arc::clone(&directory), key_ring.clone());
        let options = BrokerOptions {
            encodings: monitoring::ENCODINGS,
            authenticate: Arc::new(EVERYBODY),
            on_settings: Box::new(move |ledger| {
                let settings = ledger.settings().iter();
                let directory = Directory::new(settings, |key, error| {
                    panic!("{key}: {error}");
                });
                followed.store(Arc::new(directory));
                following.follow(ledger.settings().get(&KeyRing::setting()));
            }),
            ..broker_options(storage)
        };
        let broker = Broker::start(options, Combining::start).unwrap();
        let cost = HashCost {
            memory_kib: 8,
            iterations: 1,
            lanes: 1,
            password_bytes_max: 100,
            give_back: || {},
        };
        let status = Arc::new(Status::new(Role::Single, "1.2.3"));
        let hashing = Hashing::new(cost).unwrap();
        let keys = AccessKeys::new(Arc::clone(&directory), key_ring, hashing.clone());
        let api = Arc::new(Api::new(Arc::new(EVERYBODY), directory, hashing, keys, status));
        api.set_broker(broker.clone());
        World { api, broker, syncs }
    }

    /// Sends a request for a path below `/api/`.
    pub(crate) fn ask(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> impl Future<Output = Answer> + use<> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.ask_with(method, path, "application/json", body.into_bytes())
    }

    pub(crate) fn ask_with(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Vec<u8>,
    ) -> impl Future<Output = Answer> + use<> {
        let login = format!("Basic {}", STANDARD.encode("root:secret"));
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, login.parse().unwrap());
        headers.insert(header::CONTENT_TYPE, content_type.parse().unwrap());
        self.ask_as(method, path, headers, body)
    }

    pub(crate) fn ask_as(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Vec<u8>,
    ) -> impl Future<Output = Answer> + use<> {
        let request = Request::builder()
            .method(method)
            .uri(format!("/api/{path}"))
            .extension(Peer::plain(([127, 0, 0, 1], 1).into()));
        let mut request = request.body(axum::body::Body::from(body)).unwrap();
        *request.headers_mut() = headers;
        let answering = TowerToHyperService::new(router(Arc::clone(&self.api))).call(request);
        async move {
            let (head, body) = answering.await.unwrap().into_parts();
            let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            let json = serde_json::from_slice(&body).unwrap_or_default();
            Answer { status: head.status.as_u16(), headers: head.headers, json }
        }
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        self.ask(Method::GET, path, &Value::Null).await
    }

    pub(crate) async fn put(&self, path: &str, body: &Value) -> u16 {
        self.ask(Method::PUT, path, body).await.status
    }

    pub(crate) async fn create_queue(&self, path: &str) {
        assert_eq!(self.put(path, &json!({ "durable": true })).await, 201);
    }

    async fn add_user(&self, name: &str) {
        let user = json!({ "password_hash": "", "tags": "" });
        assert_eq!(self.put(&format!("users/{name}"), &user).await, 201);
    }

    /// A connection on which `user` has logged in.
    async fn connect(&self, user: &str) -> DuplexStream {
        let (mut client, served) = tokio::io::duplex(100);
        let peer = Peer::plain(([127, 0, 0, 1], 2).into());
        let user = user.to_owned();
        let is_his = Some(Arc::from(&*user));
        let session = |_, _| -> Box<dyn Session> {
            Box::new(Idle { user, command: None, outbox: Outbox::default(), closed: false })
        };
        let closing = Closing::default().requested();
        let serving = self.broker.serve(Stream::new(served), peer, session, closing);
        tokio::spawn(serving);
        client.write_all(b"!").await.unwrap();
        while !self.broker.connections().iter().any(|connection| connection.user == is_his) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        client
    }
}

#[tokio::test]
async fn concurrent_changes_of_one_setting_all_take_effect() {
    let world = World::start();
    world.add_user("anna").await;
    let limits = ["max-connections", "max-channels", "max-publishes-per-second"];
    let mut asked = tokio::task::JoinSet::new();
    for limit in limits {
        let path = format!("user-limits/anna/{limit}");
        asked.spawn(world.ask(Method::PUT, &path, &json!({ "value": 7 })));
    }
    let exchanges: BTreeSet<String> = (0..10).map(|n| format!("exchange-{n}")).collect();
    for exchange in &exchanges {
        let body = json!({ "exchange": exchange, "write": "a", "read": "b" });
        asked.spawn(world.ask(Method::PUT, "topic-permissions/%2F/anna", &body));
    }
    assert!(asked.join_all().await.iter().all(|answer| answer.status == 204));
    let set = world.get("user-limits/anna").await.json;
    assert!(limits.iter().all(|limit| set[0]["value"][limit] == 7), "{set}");
    let set = world.get("topic-permissions/%2F/anna").await.json;
    let of = |set: &Value| set["exchange"].as_str().unwrap().to_owned();
    assert_eq!(set.as_array().unwrap().iter().map(of).collect::<BTreeSet<_>>(), exchanges);

    // So do deletions.
    let mut asked = tokio::task::JoinSet::new();
    for exchange in exchanges.iter().skip(1) {
        let path = format!("topic-permissions/%2F/anna?exchange={exchange}");
        asked.spawn(world.ask(Method::DELETE, &path, &Value::Null));
    }
    assert!(asked.join_all().await.iter().all(|answer| answer.status == 204));
    let left = world.get("topic-permissions/%2F/anna").await.json;
    assert_eq!(left.as_array().unwrap().len(), 1, "{left}");
}

#[tokio::test]
async fn deleting_a_user_completes_if_the_client_disconnects() {
    let world = World::start();
    world.add_user("anna").await;
    let mut client = world.connect("anna").await;
    let mut others = world.connect("bert").await;
    let mut deletion = Box::pin(world.ask(Method::DELETE, "users/anna", &Value::Null));
    // Looked after only as long as the user is there.
    while world.api.directory.load().user("anna").is_some() {
        // The commit may come between the check and this poll.
        if poll_fn(|cx| Poll::Ready(deletion.as_mut().poll(cx))).await.is_ready() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    drop(deletion);
    let closed = tokio::time::timeout(Duration::from_secs(20), client.read_u8()).await;
    assert!(closed.expect("his connection is closed").is_err());
    let open = tokio::time::timeout(Duration::from_millis(20), others.read_u8()).await;
    assert!(open.is_err(), "others stay");
}

#[tokio::test]
async fn the_location_of_a_new_binding_leads_to_it() {
    let world = World::start();
    world.create_queue("queues/%2F/q%2F1").await;
    let between = "bindings/%2F/e/amq.topic/q/q%2F1";
    let keys = [
        ("", "~"),
        ("a.b_c-d", "a.b_c-d"),
        ("a/b", "a%2Fb"),
        ("a%2Fb", "a%252Fb"),
        ("~", "%7E"),
        ("a b.#", "a+b.%23"),
        ("ä", "%C3%A4"),
    ];
    for (key, properties) in keys {
        for arguments in [json!({}), json!({ "x": 1 })] {
            let binding = json!({ "routing_key": key, "arguments": arguments });
            let answer = world.ask(Method::POST, between, &binding).await;
            assert_eq!(answer.status, 201, "{key}");
            let location = answer.headers[header::LOCATION].to_str().unwrap();
            let location = location.strip_prefix("q%2F1/").unwrap();
            let found = world.get(&format!("{between}/{location}")).await.json;
            assert_eq!((&found["routing_key"], &found["arguments"]), (&json!(key), &arguments));
            // As Terraform's provider compares them.
            let listed = found["properties_key"].as_str().unwrap();
            assert_eq!(location.replace("%25", "%").replace("%2B", "+"), listed);
            if arguments == json!({}) {
                assert_eq!(listed, properties);
            } else {
                assert!(listed.starts_with(&format!("{}~", properties.trim_start_matches('~'))));
            }
        }
    }
}

#[tokio::test]
async fn bindings_are_found_by_plain_key_unless_ambiguous() {
    let world = World::start();
    world.create_queue("queues/%2F/q").await;
    let between = "bindings/%2F/e/amq.topic/q/q";
    for key in ["a/b", "a%2Fb", "a.#"] {
        let binding = json!({ "routing_key": key });
        assert_eq!(world.ask(Method::POST, between, &binding).await.status, 201);
    }
    let delete = async |key| {
        world.ask(Method::DELETE, &format!("{between}/{key}"), &Value::Null).await.status
    };
    assert_eq!(delete("a.%23").await, 204);
    assert_eq!(delete("a%2Fb").await, 204);
    // Said again in RabbitMQ's way: the other one stays.
    assert_eq!(delete("a%252Fb").await, 404);
    let left = world.get(between).await.json;
    assert_eq!(left.as_array().map(Vec::len), Some(1), "{left}");
    assert_eq!(left[0]["routing_key"], "a%2Fb");
}

#[tokio::test]
async fn trailing_slashes_are_ignored() {
    let world = World::start();
    world.add_user("anna").await;
    let all = json!({ "configure": ".*", "write": ".*", "read": ".*" });
    assert_eq!(world.put("permissions/%2F/anna", &all).await, 201);
    let topics = json!({ "exchange": "amq.topic", "write": "a", "read": "b" });
    assert_eq!(world.put("topic-permissions/%2F/anna", &topics).await, 204);
    for path in [
        "users",
        "permissions",
        "topic-permissions",
        "users/anna/permissions",
        "users/anna/topic-permissions",
        "vhosts/%2F/topic-permissions",
        "exchanges/%2F",
    ] {
        let list = world.get(path).await;
        assert_eq!(list.status, 200, "{path}");
        assert_ne!(list.json, json!([]), "{path}");
        assert_eq!(world.get(&format!("{path}/")).await.json, list.json, "{path}");
        let asked = world.get(&format!("{path}/?a=b")).await;
        assert_eq!(asked.json, list.json, "{path}");
    }
    assert_eq!(world.get("users/nobody/").await.status, 404);
    assert_eq!(world.get("nothing/").await.status, 404);
}

#[tokio::test]
async fn lists_support_pagination() {
    let world = World::start();
    for name in ["orders-1", "orders-2", "bills"] {
        world.create_queue(&format!("queues/%2F/{name}")).await;
    }
    let _client = world.connect("anna").await;
    // As KEDA's scaler asks.
    let page = "page=1&use_regex=true&pagination=false&name=%5Eorders&page_size=100";
    for path in ["queues", "queues/%2F"] {
        let answer = world.get(&format!("{path}?{page}")).await.json;
        let messages = |item: &Value| item["messages"].as_u64();
        let items = answer["items"].as_array().unwrap();
        assert_eq!(items.iter().map(messages).collect::<Vec<_>>(), [Some(0); 2], "{answer}");
        assert_eq!(answer["total_count"], 3, "{answer}");
    }
    for path in ["exchanges", "exchanges/%2F", "connections", "vhosts/%2F/connections"] {
        let all = world.get(path).await.json;
        let answer = world.get(&format!("{path}?page=1")).await.json;
        assert_eq!(answer["total_count"], all.as_array().unwrap().len(), "{path}: {answer}");
        assert_eq!(world.get(&format!("{path}?page=0")).await.status, 400, "{path}");
    }
}

impl World {
    /// The same broker behind an API that lets everybody in with `tags`.
    fn with_tags(&self, tags: &'static [&'static str]) -> World {
        let logins = AcceptAll { tags, access: || Box::new(Unrestricted) };
        let directory = Arc::clone(&self.api.directory);
        let (hashing, status) = (self.api.hashing.clone(), Arc::clone(&self.api.status));
        let keys = self.api.access_keys.clone();
        let api = Arc::new(Api::new(Arc::new(logins), directory, hashing, keys, status));
        api.set_broker(self.broker.clone());
        World { api, broker: self.broker.clone(), syncs: Arc::clone(&self.syncs) }
    }

    /// The same broker behind an API with other keys.
    pub(crate) fn with_access_keys(&self, keys: AccessKeys) -> World {
        let (directory, status) = (Arc::clone(&self.api.directory), Arc::clone(&self.api.status));
        let hashing = self.api.hashing.clone();
        let api = Arc::new(Api::new(Arc::new(EVERYBODY), directory, hashing, keys, status));
        api.set_broker(self.broker.clone());
        World { api, broker: self.broker.clone(), syncs: Arc::clone(&self.syncs) }
    }

    /// Asks without a login.
    async fn knock(&self, method: Method, path: &str) -> u16 {
        let peer = Peer::plain(([127, 0, 0, 1], 1).into());
        let request = Request::builder().method(method).uri(path).extension(peer);
        let request = request.body(axum::body::Body::empty()).unwrap();
        let service = TowerToHyperService::new(router(Arc::clone(&self.api)));
        service.call(request).await.unwrap().status().as_u16()
    }
}

#[tokio::test]
async fn the_openapi_document_tells_which_routes_there_are_and_who_may_use_them() {
    let world = World::start();
    let document = world.get("openapi.json").await.json;
    let ranks = ["", "management", "policymaker", "monitoring", "administrator"];
    let lower = [
        ("management", world.with_tags(&["other"])),
        ("policymaker", world.with_tags(&["management"])),
        ("monitoring", world.with_tags(&["management", "policymaker"])),
        ("administrator", world.with_tags(&["monitoring", "policymaker"])),
    ];
    let mut count = 0;
    for (path, operations) in document["paths"].as_object().unwrap() {
        // Any name will do: who is refused learns nothing of what is there.
        let path = path.replace(['{', '}'], "");
        for (method, operation) in operations.as_object().unwrap() {
            let Ok(method) = Method::from_bytes(method.to_uppercase().as_bytes()) else { continue };
            if method.as_str() == "PARAMETERS" {
                continue;
            }
            count += 1;
            assert_ne!(operation["summary"], "", "{path}");
            let tag = operation[openapi::TAG_FIELD].as_str().unwrap_or_default();
            assert!(ranks.contains(&tag), "{path}: {tag}");
            let without_login = world.knock(method.clone(), &format!("/api{path}")).await;
            assert_eq!(without_login == 401, !tag.is_empty(), "{method} {path}: {without_login}");
            if let Some((_, world)) = lower.iter().find(|(needed, _)| *needed == tag) {
                let refused = world.ask(method.clone(), &path[1..], &Value::Null).await;
                assert_eq!(refused.status, 403, "{method} {path} needs {tag}");
            }
        }
    }
    assert_eq!(count, routes::all().count());
    assert_eq!(world.knock(Method::GET, "/api/nothing").await, 404);
}

#[tokio::test]
async fn nobody_is_refused_while_the_broker_starts() {
    let World { api, broker, syncs } = World::start();
    let (directory, hashing) = (Arc::clone(&api.directory), api.hashing.clone());
    let (keys, status) = (api.access_keys.clone(), Arc::clone(&api.status));
    let api = Arc::new(Api::new(Arc::new(EVERYBODY), directory, hashing, keys, status));
    let world = World { api, broker, syncs };
    let form = json!({ "username": "anna", "password": "right" });
    for expected in [503, 200] {
        assert_eq!(world.get("whoami").await.status, expected);
        assert_eq!(world.ask(Method::POST, "login", &form).await.status, expected);
        world.api.set_broker(world.broker.clone());
    }
}

#[tokio::test]
async fn vhosts_keep_what_operators_say_of_them() {
    let world = World::start();
    let said =
        json!({ "description": "of the shop", "tags": "a,b", "protected_from_deletion": true });
    assert_eq!(world.put("vhosts/v", &said).await, 201);
    assert_eq!(world.get("permissions").await.json, json!([]), "root is not among the users");
    assert_eq!(world.put("vhosts/v", &json!({ "default_queue_type": "quorum" })).await, 204);
    let shown = world.get("vhosts/v").await.json;
    assert_eq!(shown["description"], "of the shop");
    assert_eq!(shown["tags"], json!(["a", "b"]));
    assert_eq!(shown["default_queue_type"], "quorum");
    assert_eq!(world.put("vhosts/v", &json!({ "default_queue_type": "other" })).await, 400);
    assert_eq!(world.put("vhosts/w", &json!({ "tags": 1 })).await, 400);
    assert_eq!(world.get("vhosts/w").await.status, 404, "nothing was created");

    let refused = world.ask(Method::DELETE, "vhosts/v", &Value::Null).await;
    assert_eq!(refused.status, 412, "{}", refused.json);
    let unprotected = world.ask(Method::DELETE, "vhosts/v/deletion/protection", &Value::Null);
    assert_eq!(unprotected.await.status, 204);
    assert_eq!(world.ask(Method::DELETE, "vhosts/v", &Value::Null).await.status, 204);
    // A namesake begins anew.
    assert_eq!(world.put("vhosts/v", &Value::Null).await, 201);
    assert_eq!(world.get("vhosts/v").await.json["description"], "");
}

#[tokio::test]
async fn who_sees_every_vhost_sets_policies_only_where_he_may_enter() {
    let world = World::with_users();
    let user = json!({ "password": "secret", "tags": "monitoring,policymaker" });
    assert_eq!(world.put("users/anna", &user).await, 201);
    let ask = async |method: Method, path: &str, body: &Value| {
        let login = format!("Basic {}", STANDARD.encode("anna:secret"));
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, login.parse().unwrap());
        world.ask_as(method, path, headers, body.to_string().into_bytes()).await.status
    };
    let policy = json!({ "pattern": "x", "definition": { "stream-filter-size-bytes": 16 } });
    assert_eq!(world.put("policies/%2F/other", &policy).await, 201);
    assert_eq!(ask(Method::GET, "policies/%2F/other", &Value::Null).await, 200);
    assert_eq!(ask(Method::DELETE, "policies/%2F/other", &Value::Null).await, 403);
    let parameter = json!({ "value": 1 });
    for (path, body) in [("policies/%2F/own", &policy), ("parameters/shovel/%2F/own", &parameter)] {
        assert_eq!(ask(Method::PUT, path, body).await, 403, "{path}");
    }
    let none = json!({ "configure": "", "write": "", "read": "" });
    assert_eq!(world.put("permissions/%2F/anna", &none).await, 201);
    assert_eq!(ask(Method::PUT, "policies/%2F/own", &policy).await, 201);
}

#[tokio::test]
async fn parameters_are_given_back_as_they_came() {
    let world = World::start();
    let value = json!({ "src-uri": "amqp://", "n": [1, -2, 0.5, null, { "deep": true }], "": "" });
    for path in ["parameters/any/%2F/mine", "global-parameters/mine"] {
        assert_eq!(world.put(path, &json!({})).await, 400, "no value");
        assert_eq!(world.get(path).await.status, 404);
        assert_eq!(world.put(path, &json!({ "value": value, "name": "mine" })).await, 201);
        assert_eq!(world.get(path).await.json["value"], value);
        assert_eq!(world.put(path, &json!({ "value": null })).await, 204);
        assert_eq!(world.get(path).await.json["value"], Value::Null);
        let list = path.strip_suffix("/mine").unwrap();
        let listed = world.get(list).await.json;
        assert_eq!(listed.as_array().unwrap().iter().filter(|it| it["name"] == "mine").count(), 1);
        assert_eq!(world.ask(Method::DELETE, path, &Value::Null).await.status, 204);
        assert_eq!(world.ask(Method::DELETE, path, &Value::Null).await.status, 404);
    }
    let limits = json!({ "value": { "max-queues": 1 } });
    assert_eq!(world.put("parameters/vhost-limits/%2F/limits", &limits).await, 400);
}
