//! The place of continuous SQL in the server: its settings, its users and its local worker.

mod local_worker;

use std::sync::Arc;

use isthmus_admin::Api;
use isthmus_broker::{Broker, ServiceRunner};
use isthmus_mqtt::codec::topic::check_filter;
use isthmus_queries::Queries;
use tokio::sync::watch;

use self::local_worker::LocalWorker;
use crate::config::Config;
use crate::users::Users;

/// Runs the queries of `broker` while this node leads and `is_ready` is true. `api` manages them.
pub(crate) fn start(
    config: &Config,
    (broker, users, api): (&Broker, &Users, &Arc<Api>),
    runner: &mut ServiceRunner,
    is_ready: watch::Receiver<bool>,
) {
    let directory = Arc::clone(&users.directory);
    let users = Box::new(move |name: &str| isthmus_auth::Internal::without_login(&directory, name));
    let topics = crate::protocols::mqtt_mapping(config);
    let settings = isthmus_queries::Config {
        memory_limit_bytes: config.sql.memory_limit.0,
        memory_limit_bytes_max: config.sql.max_memory_limit.0,
        local_queries_max: config.sql.max_queries,
        firehose_backlog_bytes: config.aws.firehose.backlog_limit(),
        topic_exchange: topics.exchange,
        swap_topic: topics.swap,
        is_topic_filter: |filter| check_filter(filter).is_ok(),
    };
    let queries = Queries::new(broker.clone(), broker.environment(), settings, users);
    api.set_queries(queries.clone());
    if config.sql.local_worker {
        let (name, api) = (crate::run::node_name(config), Arc::clone(api));
        runner.start(LocalWorker {
            config: config.sql.clone(),
            name,
            api,
            queries: queries.clone(),
        });
    } else {
        let why = "no SQL worker is connected, and sql.local_worker is false; start isthmus-sql \
                   with the broker's URL and a user with the tag sql-worker";
        queries.set_local_problem(Some(why.to_owned()));
    }
    runner.start_when(is_ready, queries);
}
