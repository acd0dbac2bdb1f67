//! Opens a connection to an upstream.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use isthmus_amqp091::client::method::{self, MethodId};
use isthmus_amqp091::client::{self, HEARTBEAT, Incoming, Limits};
use isthmus_amqp091::codec::{frame, table};
use isthmus_bridge::Failure;
use isthmus_bridge::remote::{AmqpUri, Wire};
use isthmus_model::federation::MESH_CONSUMER;
use isthmus_model::{Table, Value};

use super::decode::{Decoder, closed};
use crate::service::Options;
use crate::upstream::Upstream;

const CHANNELS_MAX: u16 = 2_047;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);
const CAPABILITIES: [&str; 3] =
    ["consumer_cancel_notify", "authentication_failure_close", "exchange_exchange_bindings"];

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
) -> Result<(Wire, Server), Failure> {
    let (trust, mut uris) = (upstream.trust.clone()?, upstream.settings.parsed_uris());
    let first = usize::from(u16::from_le_bytes(options.env.random())) % uris.len().max(1);
    uris.rotate_left(first);
    let mut last = Failure::refused("there is no URI");
    for uri in &uris {
        let attempt = async {
            let mut login = Login {
                wire: Wire::new(options.network.dial(trust, uri).await?),
                received: VecDeque::new(),
            };
            let server = login
                .run(options, upstream, uri, cluster)
                .await
                .map_err(|failure| failure.at(&uri.to_string()))?;
            Ok((login.wire, server))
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

struct Login {
    wire: Wire,
    received: VecDeque<Incoming>,
}

impl Login {
    async fn run(
        &mut self,
        options: &Options,
        upstream: &Upstream,
        uri: &AmqpUri,
        cluster: &str,
    ) -> Result<Server, Failure> {
        self.wire.output.extend_from_slice(&frame::PROTOCOL_HEADER);
        let start = self.expect(method::START).await?;
        let properties = table::read(client::server_properties(&start)?)?;
        let name = properties.get("cluster_name").and_then(Value::as_str).unwrap_or_default();
        let vhost = upstream.remote_vhost(uri);
        check_peer(upstream, &properties, name)?;
        if name == cluster && *vhost == *upstream.vhost {
            return Err(Failure::refused(format!(
                "it is called '{name}' like this cluster, so loops could not be detected; give each cluster \
                 its own name with `isthmus cluster-name`"
            )));
        }
        let (mechanism, response) = options.bridges.login(&upstream.vhost, uri)?;
        let login = client::Login {
            product: "Isthmus",
            connection_name: &connection_name(upstream, cluster),
            capabilities: &CAPABILITIES,
            mechanism,
            response: &response,
        };
        login.write(&mut self.wire.output);
        let limits = Limits::read(&self.expect(method::TUNE).await?)?.negotiate(CHANNELS_MAX);
        client::write_open(&mut self.wire.output, limits, uri.heartbeat_s(), vhost);
        self.wire.keep_alive(&HEARTBEAT, Duration::from_secs(uri.heartbeat_s().into()));
        self.expect(method::OPEN_OK).await?;
        Ok(Server {
            uri: uri.to_string().into(),
            vhost: vhost.into(),
            cluster: name.into(),
            channels_max: limits.channels_max,
        })
    }

    /// Waits for `wanted`, and returns its arguments.
    async fn expect(&mut self, wanted: MethodId) -> Result<Bytes, Failure> {
        loop {
            match self.received.pop_front() {
                Some(Incoming::Method(method, arguments)) if method == wanted => {
                    return Ok(arguments);
                }
                Some(Incoming::Method(method::CLOSE, arguments)) => {
                    return Err(closed(&arguments).1);
                }
                Some(_) => {}
                None => {
                    self.wire.exchange(true).await?;
                    Decoder::new(0).decode(&mut self.wire.input, |_, incoming| {
                        self.received.push_back(incoming)
                    })?;
                }
            }
        }
    }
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
