//! The routes under `/api`: one table, from which the router and the OpenAPI document are made.
//!
//! A new route is one row, in the section it belongs to: method, path, the tag that its user needs
//! (`open`: no login), handler, and one line for the documentation.

use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use axum::extract::{FromRequestParts, Request, State};
use axum::handler::Handler;
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::MethodRouter;

use super::caller::{Caller, Tag};
use super::{
    Api, ApiError, access_keys, act, activity, backup, behaviours, bindings, bridges, channels,
    checks, cluster_name, columns, connection_groups, connections, consumers, data_streams,
    definitions, delivery_streams, encryption, exchanges, federation, fetch, findings, fixed, flow,
    global_search, history, iam, jms, jobs, keys, limits, login, matches, may, messages, mobile,
    mqtt, nodes, openapi, overview, parameters, permissions, policies, publish, queries, queues,
    retained, route, scheduled, sessions, sqs, streams, topics, trace, transactions, users, vhosts,
};

/// A row of the table.
pub(super) struct Route {
    /// In lower case, as OpenAPI has it.
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    /// The tag that the user needs; `None` if no login is needed.
    pub(super) tag: Option<Tag>,
    pub(super) about: &'static str,
    /// Registers the handler for the method.
    on: fn(Erased) -> MethodRouter<Arc<Api>>,
    handler: Erased,
}

/// The answer that a handler makes.
type Answering = Pin<Box<dyn Future<Output = Response> + Send>>;

/// A handler, whichever its arguments. Otherwise all that axum has around a handler would be compiled for
/// each of this table.
#[derive(Clone, Copy)]
struct Erased(fn(Request, Arc<Api>) -> Answering);

impl Handler<(), Arc<Api>> for Erased {
    type Future = Answering;

    fn call(self, request: Request, api: Arc<Api>) -> Answering {
        (self.0)(request, api)
    }
}

macro_rules! table {
    ($($method:ident $path:literal $tag:ident $($handler:ident)::+ $about:literal;)*) => {
        &[$(Route {
            method: stringify!($method),
            path: $path,
            tag: table!(@tag $tag),
            about: $about,
            on: axum::routing::$method,
            handler: Erased(|request, api| Handler::call($($handler)::+, request, api)),
        }),*]
    };
    (@tag open) => { None };
    (@tag management) => { Some(Tag::Management) };
    (@tag policymaker) => { Some(Tag::Policymaker) };
    (@tag monitoring) => { Some(Tag::Monitoring) };
    (@tag administrator) => { Some(Tag::Administrator) };
}

pub(super) const ROUTES: &[Route] = table! {
    // The API itself, and who uses it.
    get    "/api/openapi.json" open openapi::document "This document";
    get    "/api/whoami" management overview::whoami "The authenticated user";
    get    "/api/version" open fixed::version "The version of Isthmus";
    get    "/api/auth" open login::oidc::settings "The console's login methods";

    post   "/api/login" open login::post "Log in and set a session cookie";
    delete "/api/login" open login::delete "Log out and clear the session cookie";
    post   "/api/oidc-login" open login::oidc::start "Start single sign-on; returns the provider's URL";
    post   "/api/oidc-callback" open login::oidc::callback "Complete single sign-on with the provider's response";
    post   "/api/oidc-refresh" open login::oidc::refresh "Extend the single sign-on session in the cookie";
    get    "/api/auth/attempts/{node}" monitoring login::attempts::list "Logins that succeeded and failed, by protocol";
    delete "/api/auth/attempts/{node}" administrator login::attempts::reset "Reset login statistics";
    get    "/api/auth/attempts/{node}/source" monitoring login::attempts::list_sources "Failed logins, by address and name";
    delete "/api/auth/attempts/{node}/source" administrator login::attempts::reset "Reset login statistics";
    get    "/api/activity" administrator activity::list "The audit log: recent changes of definitions, newest first";
    post   "/api/activity/{id}/undo" administrator activity::undo "Restore the definitions that a change has deleted";

    // The broker as a whole.
    get    "/api/overview" management overview::overview "Totals of all objects and messages";
    get    "/api/findings" management findings::list "Health findings, optionally about one object: ?kind=&vhost=&name=";
    get    "/api/search" management global_search::search "Find queues, clients, topics, users and more by the text `q`";
    get    "/api/history" monitoring history::of_totals "Totals per second for 10 minutes, or per minute for a day";
    get    "/api/traffic" management history::traffic "Connections, messages and rates by protocol";
    get    "/api/traffic/history" management history::of_traffic "Messages by protocol, per second for 10 minutes or per minute for a day";
    get    "/api/flow/{vhost}" management flow::get "The flow map: producers, exchanges, topics, queues and consumers, with rates";
    get    "/api/nodes" monitoring nodes::list "The nodes, with memory, disk and alarms";
    get    "/api/nodes/{name}" monitoring nodes::get "A node";
    get    "/api/cluster-name" management cluster_name::get "The name of the cluster";
    put    "/api/cluster-name" administrator cluster_name::put "Rename the cluster";

    // Health checks: 200 if all is well, 503 if not.
    get    "/api/health/checks/alarms" management checks::alarms "No alarm blocks publishers";
    get    "/api/health/checks/local-alarms" management checks::local_alarms "This node has no alarm";
    get    "/api/health/checks/virtual-hosts" management checks::core "All virtual hosts are served";
    get    "/api/aliveness-test/{vhost}" management checks::aliveness "A queue can be declared";
    get    "/api/health/checks/port-listener/{port}" management checks::port "A listener is active on the port";
    get    "/api/health/checks/protocol-listener/{protocol}" management checks::protocol "A protocol has a listener";
    get    "/api/health/checks/certificate-expiration/{within}/{unit}" management checks::certificates "No certificate expires within the given number of days, weeks, months or years";
    get    "/api/health/checks/ready-to-serve-clients" management checks::ready "This node is serving clients";
    get    "/api/health/checks/is-in-service" management checks::ready "This node is serving clients";
    get    "/api/health/checks/node-is-quorum-critical" management checks::quorum "The cluster would have a majority without this node";
    get    "/api/health/checks/node-is-mirror-sync-critical" management checks::core "The node responds: there are no mirrored queues that could be out of sync";
    get    "/api/health/checks/reached-target-cluster-size" management checks::core "There is a leader";
    get    "/api/health/checks/below-node-connection-limit" management checks::connection_limit "The node is below its connection limit";
    get    "/api/health/checks/metadata-store/initialized" management checks::core "Definitions can be read";
    get    "/api/health/checks/metadata-store/initialized/with-data" management checks::has_data "There are users and virtual hosts";
    get    "/api/health/checks/quorum-queues-without-elected-leaders/all-vhosts" management checks::core "Every queue has a leader";
    get    "/api/health/checks/quorum-queues-without-elected-leaders/vhost/{vhost}" management checks::core "Every queue of a virtual host has a leader";
    get    "/api/health/checks/quorum-queues-without-elected-leaders/all-vhosts/pattern/{pattern}" management checks::core "Every queue whose name matches has a leader";
    get    "/api/health/checks/quorum-queues-without-elected-leaders/vhost/{vhost}/pattern/{pattern}" management checks::core "Every queue of a virtual host whose name matches has a leader";
    get    "/api/healthchecks/node" management checks::core "The node answers";
    get    "/api/healthchecks/node/{node}" management checks::core "The node answers";

    // Connections, channels and consumers.
    get    "/api/connections" management connections::list "All connections; `name` also matches client IDs and users, and `protocol` filters by protocol";
    get    "/api/connections/{name}" management connections::get "A connection";
    delete "/api/connections/{name}" management connections::close "Close a connection";
    get    "/api/connections/{name}/channels" management channels::list_of_connection "The channels of a connection";
    get    "/api/connections/username/{user}" management connections::list_of_user "The connections of a user";
    delete "/api/connections/username/{user}" management connections::close_of_user "Close all connections of a user";
    get    "/api/connection-groups/{by}" management connection_groups::list "The largest groups of connections by application, user or address";
    get    "/api/connection-groups/{by}/connections" management connection_groups::connections "The names of the connections in the group `name`";
    get    "/api/vhosts/{vhost}/connections" management connections::list_of_vhost "The connections to a virtual host";
    get    "/api/vhosts/{vhost}/channels" management channels::list_of_vhost "The channels in a virtual host";
    get    "/api/channels" management channels::list "All channels";
    get    "/api/channels/{channel}" management channels::get "A channel";
    get    "/api/consumers" management consumers::list "All consumers, or those of the `connection`";
    get    "/api/consumers/{vhost}" management consumers::list_of_vhost "The consumers in a virtual host, or those of the `queue` or `connection`";

    // Scheduled messages.
    get    "/api/scheduled/{vhost}" management scheduled::list "Scheduled messages, paginated";
    delete "/api/scheduled/{vhost}" management scheduled::remove_all "Delete scheduled messages";
    delete "/api/scheduled/{vhost}/{id}" management scheduled::remove "Delete a scheduled message";

    // Two-phase transactions.
    get    "/api/transactions" management transactions::list "Prepared XA transactions";
    post   "/api/transactions/{vhost}/{user}/{xid}/commit" administrator transactions::commit "Commit a prepared transaction";
    post   "/api/transactions/{vhost}/{user}/{xid}/rollback" administrator transactions::rollback "Roll back a prepared transaction";
    delete "/api/transactions/{vhost}/{user}/{xid}" administrator transactions::forget "Forget a transaction that an operator has completed";

    // MQTT clients and retained messages, and JMS subscriptions.
    get    "/api/mqtt/clients" management mqtt::clients::list "All MQTT clients, connected or offline";
    get    "/api/mqtt/clients/{vhost}" management mqtt::clients::list "The MQTT clients of a virtual host";
    get    "/api/mqtt/clients/{vhost}/{client}" management mqtt::clients::get "An MQTT client";
    get    "/api/mqtt/clients/{vhost}/{client}/subscriptions" management mqtt::clients::subscriptions "The subscriptions of an MQTT client";
    get    "/api/mqtt/retained" management mqtt::retained::list "All retained messages; `name` is a text or a topic filter";
    get    "/api/mqtt/retained/{vhost}" management mqtt::retained::list "The retained messages of a virtual host";
    get    "/api/mqtt/retained/{vhost}/{topic}" management mqtt::retained::get "The retained message of a topic, with its payload";
    delete "/api/mqtt/retained/{vhost}/{topic}" management mqtt::retained::delete "Delete the retained message of a topic";
    get    "/api/jms/subscriptions" management jms::list "All durable and shared JMS subscriptions";
    get    "/api/jms/subscriptions/{vhost}" management jms::list "The durable and shared JMS subscriptions of a virtual host";

    // Sessions of MQTT and JMS clients.
    get    "/api/sessions" management sessions::list "All persistent and clean sessions";
    get    "/api/sessions/{vhost}" management sessions::list "The sessions of a virtual host";
    get    "/api/sessions/{vhost}/{client}" management sessions::get "A session";
    delete "/api/sessions/{vhost}/{client}" management sessions::end "End a session, and delete its queues";

    // Queues.
    get    "/api/queues" management queues::list "All queues";
    get    "/api/queues/detailed" management queues::list "All queues";
    get    "/api/queues/{vhost}" management queues::list_of_vhost "The queues of a virtual host";
    get    "/api/queues/{vhost}/{name}" management queues::get "A queue";
    put    "/api/queues/{vhost}/{name}" management queues::put "Declare a queue, with SQS attributes and tags; a new one whose name ends in .fifo is a FIFO queue";
    put    "/api/queues/{vhost}/{name}/settings" management sqs::update "Change the SQS attributes and tags of a queue";
    delete "/api/queues/{vhost}/{name}" management queues::delete "Delete a queue";
    delete "/api/queues/{vhost}/{name}/contents" management queues::purge "Delete all ready messages of a queue";
    get    "/api/queues/{vhost}/{name}/bindings" management bindings::list_of_queue "The bindings of a queue";

    get    "/api/queues/{vhost}/{name}/history" management history::of_queue "The last 10 minutes of a queue";

    // Messages of a queue.
    get    "/api/queues/{vhost}/{name}/messages" management messages::list "Browse messages without changing them";
    post   "/api/queues/{vhost}/{name}/messages/act" management act::act "Delete, move or copy messages, or redrive dead letters to their source queues";
    post   "/api/queues/{vhost}/{name}/get" management fetch::post "Get messages, and requeue or remove them";
    post   "/api/queues/{vhost}/{name}/send" management sqs::send "Send a message, as SQS's SendMessage does";
    post   "/api/queues/{vhost}/{name}/receive" management sqs::receive "Receive messages with a visibility timeout, as SQS's ReceiveMessage does";
    post   "/api/queues/{vhost}/{name}/delete-message" management sqs::delete_message "Delete a received message by its receipt handle";

    // Streams. They are declared, bound and deleted as queues.
    get    "/api/streams" management streams::list "All streams, with offsets, retention and lag";
    get    "/api/streams/{vhost}" management streams::list "The streams of a virtual host";
    get    "/api/streams/{vhost}/{name}" management streams::get "A stream";
    get    "/api/streams/{vhost}/{name}/messages" management streams::browse::list "Browse messages, starting at the offset or time `from`";
    get    "/api/streams/{vhost}/{name}/offsets" management streams::tracking::list_offsets "The stored offsets of a stream, with their lag";
    put    "/api/streams/{vhost}/{name}/offsets/{consumer}" management streams::tracking::reset_offset "Set the offset that is read next under a name";
    delete "/api/streams/{vhost}/{name}/offsets/{consumer}" management streams::tracking::delete_offset "Delete a stored offset";
    get    "/api/streams/{vhost}/{name}/publishers" management streams::tracking::list_publishers "The named publishers of a stream, with their highest publishing ids";
    delete "/api/streams/{vhost}/{name}/publishers/{publisher}" management streams::tracking::forget_publisher "Forget the highest publishing id of a publisher";
    get    "/api/stream/{vhost}/{name}/tracking" management streams::tracking::get "The stored offsets and publishing ids of a stream, in RabbitMQ's form";
    get    "/api/stream/super-streams" management streams::super_streams::list "All super streams, with their partitions";
    get    "/api/stream/super-streams/{vhost}" management streams::super_streams::list "The super streams of a virtual host";
    get    "/api/stream/super-streams/{vhost}/{name}" management streams::super_streams::get "A super stream";
    put    "/api/stream/super-streams/{vhost}/{name}" management streams::super_streams::put "Create a super stream";
    delete "/api/stream/super-streams/{vhost}/{name}" management streams::super_streams::delete "Delete a super stream with its partitions";

    // Data streams of Kinesis. Every super stream is one.
    get    "/api/data-streams" management data_streams::list "All data streams, with their size, rates and lag";
    get    "/api/data-streams/{vhost}" management data_streams::list "The data streams of a virtual host";
    get    "/api/data-streams/{vhost}/{name}" management data_streams::get "A data stream, with its attributes, hash key ranges and hot keys";
    put    "/api/data-streams/{vhost}/{name}" management data_streams::create "Create a data stream";
    delete "/api/data-streams/{vhost}/{name}" management data_streams::delete "Delete a data stream with its shards and registered consumers";
    put    "/api/data-streams/{vhost}/{name}/settings" management data_streams::update "Set the retention, capacity mode, record size, tags or resource policy";
    get    "/api/data-streams/{vhost}/{name}/history" management history::of_data_stream "The last 10 minutes of Kinesis traffic of a data stream";
    get    "/api/data-streams/{vhost}/{name}/shards" management data_streams::list_shards "The shards of a data stream, open and closed";
    post   "/api/data-streams/{vhost}/{name}/split" management data_streams::split "Split a shard";
    post   "/api/data-streams/{vhost}/{name}/merge" management data_streams::merge "Merge two adjacent shards";
    post   "/api/data-streams/{vhost}/{name}/scale" management data_streams::scale "Change the number of open shards";
    post   "/api/data-streams/{vhost}/{name}/records" management data_streams::put "Put a record";
    get    "/api/data-streams/{vhost}/{name}/consumers" management data_streams::list_consumers "The consumers of a data stream in all protocols, with their lag";
    delete "/api/data-streams/{vhost}/{name}/consumers/{consumer}" management data_streams::deregister "Deregister an enhanced fan-out consumer";

    // Delivery streams of Firehose.
    get    "/api/delivery-streams" management delivery_streams::list "All delivery streams, with their state, lag and last error";
    get    "/api/delivery-streams/{vhost}" management delivery_streams::list "The delivery streams of a virtual host";
    get    "/api/delivery-streams/{vhost}/{name}" management delivery_streams::get "A delivery stream";
    put    "/api/delivery-streams/{vhost}/{name}" management delivery_streams::create "Create a delivery stream";
    delete "/api/delivery-streams/{vhost}/{name}" management delivery_streams::delete "Delete a delivery stream";
    get    "/api/delivery-streams/{vhost}/{name}/configuration" management delivery_streams::describe "The configuration and tags of a delivery stream, without secrets";
    put    "/api/delivery-streams/{vhost}/{name}/destination" management delivery_streams::update "Update the destination of a delivery stream";
    put    "/api/delivery-streams/{vhost}/{name}/tags" management delivery_streams::tag "Set or remove tags of a delivery stream";
    get    "/api/delivery-streams/{vhost}/{name}/history" management history::of_delivery_stream "The last 10 minutes of a delivery stream";
    post   "/api/delivery-streams/{vhost}/{name}/records" management delivery_streams::put "Put a record into a delivery stream";
    get    "/api/table-schemas" management delivery_streams::list_schemas "All table schemas, for Parquet files";
    get    "/api/table-schemas/{vhost}" management delivery_streams::list_schemas "The table schemas of a virtual host";
    get    "/api/table-schemas/{vhost}/{name}" management delivery_streams::get_schema "The table schema named DATABASE.TABLE";
    put    "/api/table-schemas/{vhost}/{name}" policymaker delivery_streams::put_schema "Store a table schema";
    delete "/api/table-schemas/{vhost}/{name}" policymaker delivery_streams::delete_schema "Delete a table schema";

    // Clients of the stream protocol.
    get    "/api/stream/connections" management connections::list_of_streams "The connections of the stream protocol";
    get    "/api/stream/connections/{vhost}" management connections::list_of_streams "The stream connections to a virtual host";
    get    "/api/stream/connections/{vhost}/{name}" management connections::get_of_streams "A stream connection";
    delete "/api/stream/connections/{vhost}/{name}" management connections::close_of_streams "Close a stream connection";
    get    "/api/stream/connections/{vhost}/{name}/publishers" management streams::protocol::publishers "The publishers of a stream connection";
    get    "/api/stream/connections/{vhost}/{name}/consumers" management streams::protocol::consumers "The consumers of a stream connection";
    get    "/api/stream/publishers" management streams::protocol::publishers "The publishers of the stream protocol";
    get    "/api/stream/publishers/{vhost}" management streams::protocol::publishers "The stream publishers in a virtual host";
    get    "/api/stream/publishers/{vhost}/{stream}" management streams::protocol::publishers "The publishers that are connected to a stream";
    get    "/api/stream/consumers" management streams::protocol::consumers "The consumers of the stream protocol";
    get    "/api/stream/consumers/{vhost}" management streams::protocol::consumers "The stream consumers in a virtual host";

    // Exchanges.
    get    "/api/exchanges" management exchanges::list "All exchanges";
    get    "/api/exchanges/{vhost}" management exchanges::list_of_vhost "The exchanges of a virtual host";
    get    "/api/exchanges/{vhost}/{name}" management exchanges::get "An exchange";
    get    "/api/exchanges/{vhost}/{name}/history" management history::of_exchange "The last 10 minutes of an exchange";
    put    "/api/exchanges/{vhost}/{name}" management exchanges::put "Declare an exchange";
    delete "/api/exchanges/{vhost}/{name}" management exchanges::delete "Delete an exchange";
    post   "/api/exchanges/{vhost}/{name}/publish" management publish::post "Publish a message";
    get    "/api/exchanges/{vhost}/{name}/bindings/source" management bindings::list_from "The bindings from an exchange";
    get    "/api/exchanges/{vhost}/{name}/bindings/destination" management bindings::list_to "The bindings to an exchange";
    post   "/api/exchanges/{vhost}/{name}/route" management route::route "Where a message would go, and why";
    get    "/api/retained/{vhost}/{exchange}" management retained::list "The retained messages of an exchange";
    delete "/api/retained/{vhost}/{exchange}/{routing_key}" management retained::delete "Delete a retained message";

    // Bindings. The kind is `q` for a queue, `e` for an exchange.
    get    "/api/bindings" management bindings::list "All bindings";
    get    "/api/bindings/{vhost}" management bindings::list_of_vhost "The bindings of a virtual host";
    get    "/api/bindings/{vhost}/e/{source}/{kind}/{destination}" management bindings::list_between "The bindings between an exchange and a queue or exchange";
    post   "/api/bindings/{vhost}/e/{source}/{kind}/{destination}" management bindings::post "Bind a queue or exchange to an exchange";
    get    "/api/bindings/{vhost}/e/{source}/{kind}/{destination}/{properties}" management bindings::get "A binding";
    delete "/api/bindings/{vhost}/e/{source}/{kind}/{destination}/{properties}" management bindings::delete "Remove a binding";

    // Topics of SNS.
    get    "/api/topics" management topics::list "All topics";
    get    "/api/topics/{vhost}" management topics::list "The topics of a virtual host";
    get    "/api/topics/{vhost}/{name}" management topics::get "A topic, with its first 1,000 subscriptions unless `subscriptions=false`";
    get    "/api/topics/{vhost}/{name}/history" management history::of_topic "The last 10 minutes of a topic";
    put    "/api/topics/{vhost}/{name}" management topics::put "Create a topic, or set its attributes and tags";
    delete "/api/topics/{vhost}/{name}" management topics::delete "Delete a topic, with its subscriptions";
    post   "/api/topics/{vhost}/{name}/publish" management topics::publish "Publish a message, as SNS's Publish does";
    post   "/api/topics/{vhost}/{name}/test" management topics::test "Which subscriptions a message would match, and which are blocked";
    get    "/api/topics/{vhost}/{name}/subscriptions" management topics::list_subscriptions "The subscriptions of a topic";
    post   "/api/topics/{vhost}/{name}/subscriptions" management topics::subscribe "Subscribe an endpoint";
    get    "/api/topics/{vhost}/{name}/subscriptions/{id}" management topics::get_subscription "A subscription, with its delivery statistics";
    put    "/api/topics/{vhost}/{name}/subscriptions/{id}" management topics::change "Set attributes of a subscription";
    delete "/api/topics/{vhost}/{name}/subscriptions/{id}" management topics::unsubscribe "Delete a subscription";
    post   "/api/topics/{vhost}/{name}/subscriptions/{id}/request-confirmation" management topics::request_confirmation "Send the confirmation request of a pending subscription again";
    get    "/api/topic-subscriptions" management topics::list_subscriptions "The subscriptions of all topics";
    get    "/api/topic-subscriptions/{vhost}" management topics::list_subscriptions "The subscriptions of the topics of a virtual host";

    // SMS and mobile push. Users other than administrators need a grant.
    get    "/api/sns/{vhost}/applications" management mobile::list_applications "Platform applications, by `page` or by the cursor `from`";
    get    "/api/sns/{vhost}/applications/{platform}/{name}" management mobile::get_application "A platform application";
    put    "/api/sns/{vhost}/applications/{platform}/{name}" management mobile::put_application "Create a platform application, or set its attributes";
    delete "/api/sns/{vhost}/applications/{platform}/{name}" management mobile::delete_application "Delete a platform application, with its endpoints";
    get    "/api/sns/{vhost}/applications/{platform}/{name}/endpoints" management mobile::list_endpoints "The endpoints of a platform application, by `page` or by the cursor `from`";
    post   "/api/sns/{vhost}/applications/{platform}/{name}/endpoints" management mobile::create_endpoint "Register a device token";
    put    "/api/sns/{vhost}/applications/{platform}/{name}/endpoints/{id}" management mobile::change_endpoint "Set attributes of a platform endpoint";
    delete "/api/sns/{vhost}/applications/{platform}/{name}/endpoints/{id}" management mobile::delete_endpoint "Delete a platform endpoint";
    get    "/api/sns/{vhost}/sms" management mobile::get_sms "The SMS attributes, the rate limit and the backlog";
    put    "/api/sns/{vhost}/sms" management mobile::put_sms "Set SMS attributes";
    get    "/api/sns/{vhost}/sms/opt-outs" management mobile::list_opt_outs "Phone numbers that have opted out, by `page` or by the cursor `from`";
    post   "/api/sns/{vhost}/sms/opt-outs" management mobile::set_opt_out "Record or remove an opt-out";
    get    "/api/sns/{vhost}/captured" management mobile::list_captured "Captured SMS, push notifications and mail, newest first";
    delete "/api/sns/{vhost}/captured" management mobile::purge_captured "Delete the captured messages";

    // Virtual hosts.
    get    "/api/vhosts" management vhosts::list "All virtual hosts";
    get    "/api/vhosts/{vhost}" management vhosts::get "A virtual host";
    put    "/api/vhosts/{vhost}" administrator vhosts::put "Create a virtual host";
    delete "/api/vhosts/{vhost}" administrator vhosts::delete "Delete a virtual host, with everything in it";
    post   "/api/vhosts/{vhost}/deletion/protection" administrator vhosts::protect "Protect a virtual host from deletion";
    delete "/api/vhosts/{vhost}/deletion/protection" administrator vhosts::unprotect "Allow the deletion of a virtual host";

    // Policies.
    get    "/api/policies" management policies::list "All policies";
    get    "/api/policies/{vhost}" management policies::list_of_vhost "The policies of a virtual host";
    get    "/api/policies/{vhost}/{name}" management matches::get "A policy; `matches?pattern=` previews what a new one would apply to";
    put    "/api/policies/{vhost}/{name}" policymaker policies::put "Create or replace a policy";
    delete "/api/policies/{vhost}/{name}" policymaker policies::delete "Delete a policy";
    get    "/api/operator-policies" management policies::list "All operator policies";
    get    "/api/operator-policies/{vhost}" management policies::list_of_vhost "The operator policies of a virtual host";
    get    "/api/operator-policies/{vhost}/{name}" management matches::get "An operator policy; `matches?pattern=` as for policies";
    put    "/api/operator-policies/{vhost}/{name}" administrator policies::put "Create or replace an operator policy";
    delete "/api/operator-policies/{vhost}/{name}" administrator policies::delete "Delete an operator policy";

    // Parameters: JSON that is kept for tools.
    get    "/api/parameters" policymaker parameters::list "All parameters of virtual hosts";
    get    "/api/parameters/{component}" policymaker parameters::list_of_component "The parameters of a component";
    get    "/api/parameters/{component}/{vhost}" policymaker parameters::list_of_vhost "The parameters of a component in a virtual host";
    get    "/api/parameters/{component}/{vhost}/{name}" policymaker parameters::get "A parameter";
    put    "/api/parameters/{component}/{vhost}/{name}" policymaker parameters::put "Set a parameter";
    delete "/api/parameters/{component}/{vhost}/{name}" policymaker parameters::delete "Delete a parameter";
    get    "/api/global-parameters" policymaker parameters::list_global "All global parameters";
    get    "/api/global-parameters/{name}" policymaker parameters::get_global "A global parameter";
    put    "/api/global-parameters/{name}" administrator parameters::put_global "Set a global parameter";
    delete "/api/global-parameters/{name}" administrator parameters::delete_global "Delete a global parameter";

    // Bridges. The parameter `shovel` defines them.
    get    "/api/bridges" management bridges::get "All bridges, with state, lag, rate and last error";
    get    "/api/bridges/{vhost}" management bridges::get "The bridges of a virtual host";
    get    "/api/bridges/{vhost}/{name}" management bridges::get "A bridge";
    get    "/api/bridges/{vhost}/{name}/history" management history::of_bridge "The last 10 minutes of a bridge";
    post   "/api/bridges/{vhost}/{name}/test" policymaker bridges::test "Test the connection to both ends of a bridge or definition without moving messages";
    post   "/api/bridges/{vhost}/{name}/{action}" policymaker bridges::post "Pause, resume, drain or restart a bridge";
    get    "/api/shovels" management bridges::get_shovels "All bridges, as RabbitMQ shows shovels";
    get    "/api/shovels/{vhost}" management bridges::get_shovels "The bridges of a virtual host, as shovels";
    get    "/api/shovels/vhost/{vhost}/{name}" management bridges::get_shovels "One of them";
    delete "/api/shovels/vhost/{vhost}/{name}" policymaker bridges::delete "Delete a bridge";
    delete "/api/shovels/vhost/{vhost}/{name}/restart" policymaker bridges::restart "Restart a bridge";

    // Continuous SQL. The binary protocol of its workers has a router of its own.
    get    "/api/queries" management queries::list "All queries, with state, lag and last error";
    get    "/api/queries/{vhost}" management queries::list "The queries of a virtual host";
    get    "/api/queries/{vhost}/{name}" management queries::get "A query";
    put    "/api/queries/{vhost}/{name}" policymaker queries::put "Create or replace a query";
    delete "/api/queries/{vhost}/{name}" policymaker queries::delete "Delete a query with its state";
    post   "/api/queries/{vhost}/{name}/pause" policymaker queries::pause "Pause a query";
    post   "/api/queries/{vhost}/{name}/resume" policymaker queries::resume "Resume a query, or retry a failed one now";
    post   "/api/query-checks/{vhost}" policymaker queries::check "Check SQL, and list what it reads and writes";
    post   "/api/query-previews/{vhost}" policymaker queries::start_preview "Run SQL without writing its results";
    get    "/api/query-previews/{vhost}/{id}" policymaker queries::get_preview "The rows of a preview, from the number `after` on";
    delete "/api/query-previews/{vhost}/{id}" policymaker queries::end_preview "End a preview";
    get    "/api/query-workers" management queries::workers::list "The connected SQL workers";

    // Moves from an old broker. Each is a bridge, and after a rollback two.
    get    "/api/migrations" monitoring bridges::migrations::get "All moves: what is left, who still uses the old broker, counts and checksums";
    get    "/api/migrations/{vhost}" monitoring bridges::migrations::get "The moves of a virtual host";
    post   "/api/migrations/{vhost}" administrator bridges::migrations::start "Start moving queues, subscriptions or topics from an old broker";
    post   "/api/migrations/{vhost}/{name}/{action}" administrator bridges::migrations::act "Roll back, resume or finish a move";

    // Federation. The parameters `federation-upstream` and `federation-upstream-set` define upstreams.
    get    "/api/mesh" management federation::summary::get "The mesh members, upstreams and downstream brokers, each with the totals of its links";
    get    "/api/federation-links" monitoring federation::links::list "All federation links; filter with `queue`, `exchange` or `upstream`";
    get    "/api/federation-links/state/down" monitoring federation::links::list_down "The federation links that are down";
    get    "/api/federation-links/{vhost}" monitoring federation::links::list "The federation links of a virtual host";
    get    "/api/federation-links/{vhost}/state/down" monitoring federation::links::list_down "The federation links of a virtual host that are down";
    delete "/api/federation-links/vhost/{vhost}/{id}/{node}/restart" policymaker federation::links::restart "Restart a federation link";
    post   "/api/federation-upstreams/{vhost}/{name}/resume" policymaker federation::upstreams::resume "Resume an imported upstream, and become its owner";

    // Limits.
    get    "/api/user-limits" monitoring limits::list_users "The limits of all users";
    get    "/api/user-limits/{name}" monitoring limits::list_user "The limits of a user";
    put    "/api/user-limits/{name}/{limit}" administrator limits::put_user "Set a limit of a user";
    delete "/api/user-limits/{name}/{limit}" administrator limits::delete_user "Remove a limit of a user";
    get    "/api/vhost-limits" monitoring limits::list_vhosts "The limits of all virtual hosts";
    get    "/api/vhost-limits/{name}" monitoring limits::list_vhost "The limits of a virtual host";
    put    "/api/vhost-limits/{name}/{limit}" administrator limits::put_vhost "Set a limit of a virtual host";
    delete "/api/vhost-limits/{name}/{limit}" administrator limits::delete_vhost "Remove a limit of a virtual host";

    // Users.
    get    "/api/users" administrator users::list "All users";
    get    "/api/users/{user}" administrator users::get "A user";
    put    "/api/users/{user}" administrator users::put "Create or replace a user; `if_absent=true` only creates, and `adopt=true` hands over what a deleted user of this name owned";
    put    "/api/users/{user}/tags" administrator users::put_tags "Replace the tags of a user, and keep the password";
    delete "/api/users/{user}" administrator users::delete "Delete a user";
    get    "/api/users/without-permissions" administrator users::list_without_permissions "Users without permissions in any virtual host";
    post   "/api/users/bulk-delete" administrator users::bulk_delete "Delete several users";
    get    "/api/users/{user}/may" administrator may::get "Check a user's permission, and show the rule that applies";
    get    "/api/auth/hash_password/{password}" administrator users::hash_password "The hash of a password";

    // Access keys, for programs that sign their requests as AWS' SDKs do.
    get    "/api/access-keys" management access_keys::list "The access keys of this user; for administrators, of all";
    post   "/api/access-keys" management access_keys::post "Create an access key; only this response has its secret";
    get    "/api/access-keys/{id}" management access_keys::get "An access key, without its secret";
    put    "/api/access-keys/{id}" management access_keys::put "Enable or disable an access key";
    delete "/api/access-keys/{id}" management access_keys::delete "Revoke an access key";

    // IAM policies and roles, for the same programs.
    get    "/api/iam/users" administrator iam::users "The users that IAM policies apply to";
    get    "/api/iam/users/{name}" administrator iam::get "The IAM policies of a user";
    put    "/api/iam/users/{name}" administrator iam::put "Replace all IAM policies of a user";
    delete "/api/iam/users/{name}" administrator iam::delete "Remove all IAM policies of a user, so that only permissions apply";
    put    "/api/iam/users/{name}/policies/{policy}" administrator iam::put "Add or replace an IAM policy of a user";
    delete "/api/iam/users/{name}/policies/{policy}" administrator iam::delete "Remove an IAM policy of a user";
    get    "/api/iam/roles" administrator iam::roles "All IAM roles";
    get    "/api/iam/roles/{vhost}/{name}" administrator iam::get "An IAM role";
    put    "/api/iam/roles/{vhost}/{name}" administrator iam::put "Create or replace an IAM role";
    delete "/api/iam/roles/{vhost}/{name}" administrator iam::delete "Delete an IAM role, and end its sessions";
    put    "/api/iam/roles/{vhost}/{name}/policies/{policy}" administrator iam::put "Add or replace a policy of an IAM role";
    delete "/api/iam/roles/{vhost}/{name}/policies/{policy}" administrator iam::delete "Remove a policy of an IAM role";

    // Permissions.
    get    "/api/permissions" administrator permissions::list "All permissions";
    get    "/api/permissions/{vhost}/{user}" administrator permissions::get "The permissions of a user in a virtual host";
    put    "/api/permissions/{vhost}/{user}" administrator permissions::put "Set the permissions of a user in a virtual host";
    delete "/api/permissions/{vhost}/{user}" administrator permissions::delete "Remove the permissions of a user in a virtual host";
    get    "/api/users/{user}/permissions" administrator permissions::list "The permissions of a user";
    get    "/api/vhosts/{vhost}/permissions" administrator permissions::list "The permissions in a virtual host";

    // Topic permissions.
    get    "/api/topic-permissions" administrator permissions::list_topics "All topic permissions";
    get    "/api/topic-permissions/{vhost}/{user}" administrator permissions::get_topics "The topic permissions of a user in a virtual host";
    put    "/api/topic-permissions/{vhost}/{user}" administrator permissions::put_topics "Set the topic permissions of a user for an exchange";
    delete "/api/topic-permissions/{vhost}/{user}" administrator permissions::delete_topics "Remove topic permissions of a user";
    get    "/api/users/{user}/topic-permissions" administrator permissions::list_topics "The topic permissions of a user";
    get    "/api/vhosts/{vhost}/topic-permissions" administrator permissions::list_topics "The topic permissions in a virtual host";
    get    "/api/topic-permissions/{vhost}/{user}/{exchange}" administrator permissions::get_topic "The topic permission of a user for an exchange";
    put    "/api/topic-permissions/{vhost}/{user}/{exchange}" administrator permissions::put_topic "Set the topic permission of a user for an exchange";
    delete "/api/topic-permissions/{vhost}/{user}/{exchange}" administrator permissions::delete_topic "Remove the topic permission of a user for an exchange";

    // Definitions.
    get    "/api/all-configuration" administrator definitions::export "Export all definitions";
    get    "/api/definitions" administrator definitions::export "Export all definitions";
    post   "/api/definitions" administrator definitions::import "Import definitions";
    get    "/api/definitions/{vhost}" administrator definitions::export_vhost "Export the definitions of a virtual host";
    post   "/api/definitions/{vhost}" administrator definitions::import_vhost "Import definitions into a virtual host";

    // What RabbitMQ's tools ask for and Isthmus does not need.
    get    "/api/extensions" management fixed::empty_list "Extensions of the console: none";
    get    "/api/feature-flags" management fixed::feature_flags "Feature flags that clients check for";
    put    "/api/feature-flags/{name}/enable" administrator fixed::enable_feature_flag "Enable a feature flag; all listed flags are always enabled";
    get    "/api/deprecated-features" management fixed::empty_list "Deprecated features: none";
    get    "/api/deprecated-features/used" management fixed::empty_list "Deprecated features in use: none";
    get    "/api/nodes/{name}/memory" monitoring fixed::no_memory_breakdown "A node's memory breakdown: not available";
    post   "/api/rebalance/queues" administrator fixed::nothing_to_do "Rebalance queue leaders: no effect, since one node leads all queues";
    post   "/api/queues/{vhost}/{name}/actions" management fixed::nothing_to_do "Synchronise a queue: no effect, since queues are always in sync";
    get    "/api/queues/quorum/{vhost}/{name}/status" monitoring fixed::empty_list "The replicas of a queue: they are the nodes of the cluster";

    // Work that goes on after its request was answered.
    get    "/api/jobs" management jobs::list "The jobs of this user; for administrators, of all";
    get    "/api/jobs/{id}" management jobs::get "The progress of a job";
    delete "/api/jobs/{id}" management jobs::stop "Stop a job; completed work is not undone";

    // Operating the broker.
    get    "/api/keys" administrator keys::get "The key ring, with which the nodes encrypt logins and access keys";
    post   "/api/keys/rotate" administrator keys::rotate "Rotate the key ring; the previous key still decrypts";
    get    "/api/encryption" monitoring encryption::get "Encryption at rest: each node's state, data keys and progress";
    post   "/api/encryption/rotate-data-key" administrator encryption::rotate_data_key "Create a new data key on all nodes or one, and re-encrypt existing files";
    post   "/api/encryption/rotate-master-key" administrator encryption::rotate_master_key "Re-encrypt the data keys of all nodes or one with the current master key";
    get    "/api/trace/{vhost}" monitoring trace::follow "Trace messages: one line of JSON per event";
    post   "/api/backup" administrator backup::post "Write a consistent copy of the data to a directory of the node";
    post   "/api/restore/resume" administrator backup::resume "Resume the bridges and outgoing deliveries that a restore has paused";
    get    "/api/behaviours" management behaviours::list "Behaviour flags: new defaults that are disabled after an upgrade";
    put    "/api/behaviours/{name}" administrator behaviours::put "Enable or disable a behaviour flag";
};

/// The router of the whole table.
pub(super) fn router(api: &Arc<Api>) -> Router<Arc<Api>> {
    let routes = ROUTES.iter().fold(Router::new(), |router, route| {
        let mut handler = (route.on)(route.handler);
        if let Some(tag) = route.tag {
            let needed = (Arc::clone(api), tag);
            handler = handler.route_layer(middleware::from_fn_with_state(needed, must_be));
        }
        router.route(route.path, handler)
    });
    let routes = routes.layer(middleware::from_fn_with_state(Arc::clone(api), topics::catch_up));
    routes.layer(middleware::from_fn(columns::filter))
}

/// Lets only users through who may do what needs the tag. The handler gets the same [`Caller`].
async fn must_be(
    State((api, tag)): State<(Arc<Api>, Tag)>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let caller = Caller::from_request_parts(&mut parts, &api).await?;
    caller.must_be(tag)?;
    parts.extensions.insert(caller);
    Ok(next.run(Request::from_parts(parts, body)).await)
}
