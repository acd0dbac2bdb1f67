//! Lets an import define bridges, upstreams and queries, and find out what they use.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_api::queries::{PutQuery, QueryConnector, QueryEndpoint};
use isthmus_auth::SharedDirectory;
use isthmus_broker::{Broker, Client, User};
use isthmus_definitions::objects::parameter::{BRIDGE_COMPONENT, value_of};
use isthmus_definitions::objects::query::{self, Query};
use isthmus_definitions::{LinkUses, Links};
use isthmus_model::{CommandError, Destination, SettingKey, Value, json};
use isthmus_queries::{Action, Error as QueryError, Queries};

use crate::resources::federation::upstreams;
use crate::{Api, BridgeAction, Bridges, Federation};

struct Services {
    bridges: Arc<dyn Bridges>,
    federation: Arc<dyn Federation>,
    queries: Option<Queries>,
    broker: Broker,
    directory: SharedDirectory,
}

pub(super) fn of(api: &Api) -> Option<Arc<dyn Links>> {
    Some(Arc::new(Services {
        bridges: Arc::clone(api.bridges.get()?),
        federation: Arc::clone(api.federation.get()?),
        queries: api.queries.get().cloned(),
        broker: api.broker.get()?.clone(),
        directory: Arc::clone(&api.directory),
    }))
}

fn command_error(error: QueryError) -> CommandError {
    match error {
        QueryError::Broker(error) => error,
        other => CommandError::Invalid(other.to_string()),
    }
}

fn destination(QueryEndpoint { connector, name, .. }: QueryEndpoint) -> Option<Destination> {
    match connector {
        QueryConnector::Stream | QueryConnector::Queue => Some(Destination::Queue(name.into())),
        QueryConnector::Exchange => Some(Destination::Exchange(name.into())),
        QueryConnector::Topic | QueryConnector::Firehose => None,
    }
}

impl Services {
    async fn put_query(
        &self,
        user: &Arc<dyn User>,
        operator: &Client,
        (vhost, name): (&str, &str),
        value: &Value,
    ) -> Result<(), CommandError> {
        let invalid = |error: isthmus_definitions::Error| CommandError::Invalid(error.to_string());
        let Query { sql, owner, paused, memory_limit_bytes, .. } =
            Query::read(name, &json::json(value)).map_err(invalid)?;
        let put = PutQuery {
            sql,
            owner,
            paused: Some(paused),
            memory_limit_bytes,
            ..PutQuery::default()
        };
        let queries = self.queries.as_ref().ok_or(CommandError::NotLeader)?;
        let putting =
            queries.act(Arc::clone(user), operator.clone(), (vhost, name), Action::Put(put));
        putting.await.map(drop).map_err(command_error)
    }
}

impl Links for Services {
    fn define<'a>(
        &'a self,
        user: &'a Arc<dyn User>,
        operator: &'a Client,
        key: &'a SettingKey,
        value: Value,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        let Services { bridges, federation, broker, .. } = self;
        let (component, name) = key.component_and_name().unwrap_or_default();
        Box::pin(async move {
            if component == BRIDGE_COMPONENT {
                let action = BridgeAction::Define(value);
                return bridges.act(&**user, operator, (&key.vhost, name), action).await.map(drop);
            }
            if component == query::COMPONENT {
                return self.put_query(user, operator, (&key.vhost, name), &value).await;
            }
            let before = broker.settings().borrow().get(key).cloned();
            upstreams::check_user(&self.directory, &**user, before.as_deref())?;
            let table = upstreams::defined(broker, &**federation, &**user, key, &value, before)?;
            operator.set(key.clone(), Some(table)).await
        })
    }

    fn check_change(&self, user: &dyn User, key: &SettingKey) -> Result<(), CommandError> {
        let stored = self.broker.settings().borrow().get(key).cloned();
        match key.component_and_name().unwrap_or_default() {
            (BRIDGE_COMPONENT, name) => self.bridges.check_change(user, (&key.vhost, name)),
            (query::COMPONENT, name) => {
                let query = stored.and_then(|table| Query::read(name, &value_of(&table)).ok());
                query.map_or(Ok(()), |query| query.check_user(name, user))
            }
            _ => upstreams::check_user(&self.directory, user, stored.as_deref()),
        }
    }

    fn uses(&self) -> BoxFuture<'_, Result<LinkUses, CommandError>> {
        Box::pin(async {
            let bridges = Arc::clone(&self.bridges);
            let reading = tokio::task::spawn_blocking(move || uses_of_bridges(&*bridges));
            let mut uses = reading.await.map_err(|_| CommandError::NotLeader)?;
            let Some(queries) = &self.queries else { return Ok(uses) };
            for query in queries.list(None, None).await.map_err(command_error)? {
                let key = SettingKey::parameter(&query.vhost, query::COMPONENT, &query.name);
                let sources = query.inputs.into_iter().map(|it| it.input.source);
                let ends = sources.chain(query.outputs.into_iter().filter_map(|it| it.target));
                let used = |end| (key.clone(), Arc::clone(&key.vhost), end);
                uses.ends.extend(ends.filter_map(destination).map(used));
            }
            Ok(uses)
        })
    }
}

fn uses_of_bridges(bridges: &dyn Bridges) -> LinkUses {
    let mut uses = LinkUses::default();
    for bridge in bridges.readings() {
        let (vhost, name) = (&*bridge.vhost, &*bridge.name);
        let key = SettingKey::parameter(vhost, BRIDGE_COMPONENT, name);
        let ends = bridges.ends(vhost, name).into_iter().flatten().filter_map(|end| end.local);
        uses.ends.extend(ends.map(|(vhost, end)| (key.clone(), vhost.into(), end)));
        let buffer = bridges.buffer((vhost, name));
        uses.buffers.extend(buffer.map(|(vhost, queue)| (key, vhost.into(), queue.into())));
    }
    uses
}
