//! Lets an import define bridges and upstreams.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use isthmus_broker::{Broker, Client, User};
use isthmus_definitions::Links;
use isthmus_definitions::objects::parameter::BRIDGE_COMPONENT;
use isthmus_model::{CommandError, SettingKey, Value};

use crate::resources::federation::upstreams;
use crate::{Api, BridgeAction, Bridges, Federation};

struct Services(Arc<dyn Bridges>, Arc<dyn Federation>, Broker);

pub(super) fn of(api: &Api) -> Option<Arc<dyn Links>> {
    let (bridges, federation) = (Arc::clone(api.bridges.get()?), Arc::clone(api.federation.get()?));
    Some(Arc::new(Services(bridges, federation, api.broker.get()?.clone())))
}

impl Links for Services {
    fn define<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        key: &'a SettingKey,
        value: Value,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        let Services(bridges, federation, broker) = self;
        let (component, name) = key.component_and_name().unwrap_or_default();
        Box::pin(async move {
            if component == BRIDGE_COMPONENT {
                let action = BridgeAction::Define(value);
                return bridges.act(user, operator, (&key.vhost, name), action).await.map(drop);
            }
            let before = broker.settings().borrow().get(key).cloned();
            let table = upstreams::defined(broker, &**federation, user, key, &value, before)?;
            operator.set(key.clone(), Some(table)).await
        })
    }
}
