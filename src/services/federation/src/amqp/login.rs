//! Opens a connection to an upstream.

use std::sync::Arc;
use std::time::Duration;

use isthmus_amqp091::client::Decoder;
use isthmus_amqp091::codec::table;
use isthmus_bridge::Failure;
use isthmus_bridge::remote::{AmqpConnection, AmqpUri, OVERSIZED_BYTES_MAX, Wire};
use isthmus_model::federation::MESH_CONSUMER;
use isthmus_model::{Table, Value};

use crate::service::Options;
use crate::upstream::Upstream;

const CHANNELS_MAX: u16 = 2_047;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);

/// The broker at the other end of a connection.
pub(crate) struct Server {
    /// Without credentials.
    pub(crate) uri: Arc<str>,
    pub(crate) vhost: Arc<str>,
    /// Its cluster's name; empty if it tells none.
    pub(crate) cluster: Arc<str>,
    pub(crate) channels_max: u16,
}

/// Tries the URIs of `upstream`, from a random one on, until a login succeeds. `cluster` is this one's name.
pub(super) async fn connect(
    options: &Options,
    upstream: &Upstream,
    cluster: &str,
) -> Result<(AmqpConnection, Server), Failure> {
    let (trust, mut uris) = (upstream.trust.clone()?, upstream.settings.parsed_uris());
    let first = usize::from(u16::from_le_bytes(options.env.random())) % uris.len().max(1);
    uris.rotate_left(first);
    let mut last = Failure::refused("there is no URI");
    for uri in &uris {
        let attempt = async {
            let wire = Wire::new(options.network.dial(trust, uri).await?);
            let opened = log_in(wire, options, upstream, uri, cluster).await;
            opened.map_err(|failure| failure.at(&uri.to_string()))
        };
        last = match tokio::time::timeout(LOGIN_TIMEOUT, attempt).await {
            Ok(Ok(opened)) => return Ok(opened),
            Ok(Err(failure)) => failure,
            Err(_) => {
                Failure::temporary(format!("{uri}: no answer within {} s", LOGIN_TIMEOUT.as_secs()))
            }
        };
    }
    Err(last)
}

async fn log_in(
    wire: Wire,
    options: &Options,
    upstream: &Upstream,
    uri: &AmqpUri,
    cluster: &str,
) -> Result<(AmqpConnection, Server), Failure> {
    let decoder = Decoder::new(CHANNELS_MAX, options.message_bytes_max.max(OVERSIZED_BYTES_MAX));
    let mut client = AmqpConnection::start(wire, decoder.sharing_input()).await?;
    let properties = table::read(&client.server_properties)?;
    let name = properties.get("cluster_name").and_then(Value::as_str).unwrap_or_default();
    let vhost = upstream.remote_vhost(uri);
    check_peer(upstream, &properties, name)?;
    if name == cluster && *vhost == *upstream.vhost {
        return Err(Failure::refused(format!(
            "it is called '{name}' like this cluster, so loops could not be detected; give each cluster \
             its own name with `isthmus cluster-name`"
        )));
    }
    let own_name = connection_name(upstream, cluster);
    let channels_max =
        client.log_in((&options.bridges, &upstream.vhost), (uri, vhost), &own_name).await?;
    let uri = uri.to_string().into();
    Ok((client, Server { uri, vhost: vhost.into(), cluster: name.into(), channels_max }))
}

/// A member must be the one that the list names: otherwise it could get two links, and two copies.
fn check_peer(upstream: &Upstream, properties: &Table, name: &str) -> Result<(), Failure> {
    if !upstream.is_mesh {
        return Ok(());
    }
    if !matches!(properties.get("capabilities"), Some(Value::Map(all)) if all.get(MESH_CONSUMER).is_some())
    {
        let text = "it is not a release of Isthmus that has [mesh]; upgrade it, or link it with a federation upstream";
        return Err(Failure::refused(text));
    }
    if name != &*upstream.name {
        // It may be starting, and not have stored its name yet.
        return Err(Failure::temporary(format!(
            "it is called '{name}', not '{}'; check its mesh.name, and mesh.members here",
            upstream.name
        )));
    }
    Ok(())
}

fn connection_name(upstream: &Upstream, cluster: &str) -> String {
    match upstream.is_mesh {
        true => format!("Mesh links of {cluster}"),
        false => format!("Federation links of {cluster} (upstream: {})", upstream.name),
    }
}
