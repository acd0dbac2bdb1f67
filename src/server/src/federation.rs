//! Federation's place in the server: its users, and its routes in the management API.

use std::sync::Arc;

use isthmus_admin::{Api, Mesh};
use isthmus_api::federation::FederationLink;
use isthmus_bridge::remote::AmqpUri;
use isthmus_broker::{Broker, User};
use isthmus_federation::{Federation, Options};
use isthmus_model::{CommandError, Table, Value};

use crate::config::Config;
use crate::users::Users;

/// The federation links of `broker`, which `api` manages from now on. They do not run yet.
pub(crate) fn prepare(
    config: &Config,
    broker: &Broker,
    users: &Users,
    api: &Api,
) -> Arc<Federation> {
    let directory = Arc::clone(&users.directory);
    let users = Box::new(move |name: &str| isthmus_auth::Internal::without_login(&directory, name));
    let federation = Arc::new(Federation::new(Options {
        broker: broker.clone(),
        env: broker.environment(),
        bridges: config.bridges.clone(),
        network: Box::new(config.outgoing.network().expect("the broker has started with it")),
        users,
        message_bytes_max: config.limits.message_bytes_max.0,
        mesh: config.mesh.settings(),
    }));
    let member = |(name, uris): (&String, &Vec<String>)| {
        (name.clone(), uris.iter().filter_map(|uri| without_credentials(uri)).collect())
    };
    let mesh = federation.mesh().map(|mesh| Mesh {
        name: mesh.name.clone(),
        members: mesh.peers().map(member).collect(),
        vhosts: mesh.vhosts.clone(),
        queues: mesh.queues.clone(),
        exchanges: mesh.exchanges.clone(),
    });
    api.set_federation(Arc::new(Managed { federation: Arc::clone(&federation), mesh }));
    federation
}

/// Logs the mesh members whose secret cannot be read on this machine.
pub(crate) fn warn_of_logins(config: &Config) {
    let Some(mesh) = config.mesh.settings() else { return };
    let Some(vhost) = mesh.vhosts.first() else { return };
    for (member, uris) in mesh.peers() {
        let mut uris = uris.iter().filter_map(|uri| AmqpUri::parse(uri).ok());
        if let Some(failure) = uris.find_map(|uri| config.bridges.login(vhost, &uri).err()) {
            let reason = failure.text();
            tracing::warn!(
                "mesh.members: {member}: {reason}; links to this member cannot start until that is fixed"
            );
        }
    }
}

fn without_credentials(uri: &str) -> Option<String> {
    AmqpUri::parse(uri).ok().map(|uri| uri.to_string())
}

/// Joins the two crates, so that neither waits for the other in a build.
struct Managed {
    federation: Arc<Federation>,
    mesh: Option<Mesh>,
}

impl isthmus_admin::Federation for Managed {
    fn mesh(&self) -> Option<&Mesh> {
        self.mesh.as_ref()
    }

    fn links(&self) -> Vec<FederationLink> {
        self.federation.links()
    }

    fn dropped_replies(&self) -> u64 {
        self.federation.dropped_replies()
    }

    fn restart(&self, vhost: &str, id: &str) -> bool {
        self.federation.restart(vhost, id)
    }

    fn parameter(
        &self,
        user: &dyn User,
        vhost: &str,
        component: &str,
        value: Value,
    ) -> Result<Table, CommandError> {
        self.federation.parameter(user, vhost, component, value)
    }

    fn without_credentials(&self, uri: &str) -> Option<String> {
        without_credentials(uri)
    }
}
