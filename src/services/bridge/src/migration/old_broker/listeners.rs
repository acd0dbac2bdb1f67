//! What the start of a migration must know: the old broker's listeners, and who could not be relayed.

use isthmus_api::migrations::cutover::RelayProtocol::{self, *};
use isthmus_api::migrations::cutover::RelayRoute;
use serde::Deserialize;
use serde_json::Value as Json;

use super::OldBroker;
use super::contents::list;
use crate::definition::{AMQP, MQTT, OPENWIRE, Scheme, Uri};
use crate::migration::compare::OldConnection;
use crate::migration::survey::Management;
use crate::migration::survey::activemq::{self, beans, read_all};

/// The schemes by which an operator names a listener, and the protocols that it serves.
const SCHEMES: [(Scheme, &[RelayProtocol]); 5] = [
    (AMQP, &[Amqp091, Amqp10]),
    (OPENWIRE, &[OpenWire]),
    (MQTT, &[Mqtt]),
    ([("stomp", 61613), ("stomp+ssl", 61614)], &[Stomp]),
    ([("stream", 5552), ("stream+ssl", 5551)], &[Stream]),
];

/// How the old broker serves its clients.
#[derive(Default)]
pub struct Listeners {
    /// Those that are known to be the old broker's.
    pub routes: Vec<RelayRoute>,
    /// The others, in words.
    pub warnings: Vec<String>,
    /// Why clients would bypass a relay, or could not log in through it.
    pub unrelayable: Vec<String>,
}

/// The protocols of a listener, its port, and whether it has TLS.
type Reported = (&'static [RelayProtocol], u16, bool);

#[derive(Deserialize)]
struct Overview {
    cluster_name: Option<String>,
    #[serde(default)]
    listeners: Vec<Listener>,
}

#[derive(Deserialize)]
struct Listener {
    protocol: String,
    port: u16,
}

/// Without statistics, RabbitMQ reports only the name and the user.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Client {
    /// `ADDRESS:PORT -> ADDRESS:PORT`
    name: String,
    user: String,
    auth_mechanism: Option<String>,
    peer_cert_subject: Option<String>,
}

fn routes_at(server: &Uri, (protocols, port, tls): Reported) -> impl Iterator<Item = RelayRoute> {
    protocols.iter().map(move |it| RelayRoute {
        protocol: *it,
        host: server.host.clone(),
        port,
        tls,
    })
}

fn named_routes(text: &str) -> Result<Vec<RelayRoute>, String> {
    let name = text.split_once("://").map(|it| it.0);
    let found = SCHEMES.iter().find(|(scheme, _)| scheme.iter().any(|it| Some(it.0) == name));
    let (scheme, protocols) = found.ok_or(
        "a listener (--relay) must begin with amqp(s)://, tcp://, ssl://, mqtt(s)://, stomp(+ssl):// \
         or stream(+ssl)://",
    )?;
    let uri =
        Uri::parse_remote(text, *scheme).map_err(|it| format!("a listener (--relay) {it}"))?;
    if uri.user.is_some() || !uri.path.is_empty() || text.contains('?') {
        return Err("a listener (--relay) has only a scheme, a host and a port".to_owned());
    }
    Ok(routes_at(&uri, (protocols, uri.port, uri.tls)).collect())
}

fn of_rabbitmq(Listener { protocol, port }: &Listener) -> Option<Reported> {
    let protocols: &[_] = match protocol.trim_end_matches("/ssl") {
        "amqp" => &[Amqp091, Amqp10],
        "mqtt" => &[Mqtt],
        "stomp" => &[Stomp],
        "stream" => &[Stream],
        _ => return None,
    };
    Some((protocols, *port, protocol.ends_with("/ssl")))
}

fn of_activemq(uri: &str) -> Option<Reported> {
    let (scheme, rest) = uri.split_once("://")?;
    let protocols: &[_] = match scheme.split('+').next()? {
        "tcp" | "nio" | "ssl" => &[OpenWire],
        "amqp" => &[Amqp10],
        "mqtt" => &[Mqtt],
        "stomp" => &[Stomp],
        "auto" => &[OpenWire, Amqp10, Mqtt, Stomp],
        _ => return None,
    };
    let port = rest.split(['?', '/']).next()?.rsplit_once(':')?.1.parse().ok()?;
    Some((protocols, port, scheme.ends_with("ssl")))
}

fn other_broker(reason: &str) -> String {
    format!("it belongs to another broker than --from: {reason}; correct --management")
}

async fn read_rabbitmq(
    api: &Management<'_>,
    cluster: Option<String>,
    unrelayable: &mut Vec<String>,
) -> Result<Vec<Reported>, String> {
    let path = "connections?columns=name,user,auth_mechanism,peer_cert_subject";
    let (overview, clients) =
        tokio::try_join!(api.ask("api", "overview", None), list::<Client>(api, path))?;
    let overview: Overview = serde_json::from_value(overview).map_err(|it| it.to_string())?;
    if let Some((listed, reached)) = overview.cluster_name.zip(cluster).filter(|it| it.0 != it.1) {
        return Err(other_broker(&format!("its cluster is '{listed}', and not '{reached}'")));
    }
    let reported = Vec::from_iter(overview.listeners.iter().filter_map(of_rabbitmq));
    for Client { name, user, auth_mechanism, peer_cert_subject } in clients {
        let is_at = |it: &Reported| it.0 == [Stream] && name.ends_with(&format!(":{}", it.1));
        let has_certificate = peer_cert_subject.is_some_and(|it| !it.is_empty());
        let reason = if reported.iter().any(is_at) {
            "uses the stream protocol, which tells it the old broker's address"
        } else if auth_mechanism.map_or(has_certificate, |it| it == "EXTERNAL") {
            "logs in with its certificate"
        } else {
            continue;
        };
        unrelayable.push(format!("user '{user}' ({name}) {reason}"));
    }
    Ok(reported)
}

async fn read_activemq(
    api: &Management<'_>,
    unrelayable: &mut Vec<String>,
) -> Result<Vec<Reported>, String> {
    if !activemq::survey(api).await?.has_bridge {
        return Err(other_broker("it does not list the connection to that"));
    }
    let reads = [
        ("", "TransportConnectors"),
        ("connector=clientConnectors,connectorName=*", "UpdateClusterClients"),
    ];
    let responses = read_all(api, &reads).await?;
    if beans(&responses[1])?.iter().any(|it| it["UpdateClusterClients"] == true) {
        unrelayable.push("updateClusterClients tells clients the old broker's address".to_owned());
    }
    let brokers = beans(&responses[0])?.into_iter();
    let uris = brokers.filter_map(|it| it["TransportConnectors"].as_object()).flatten();
    Ok(uris.filter_map(|(_, uri)| of_activemq(Json::as_str(uri)?)).collect())
}

impl OldBroker {
    /// Checks the logins and the options in `vhosts`, and finds the listeners. Those that an operator
    /// has `named` replace the reported ones of their kind.
    ///
    /// # Errors
    /// If an address, a login or an option is wrong.
    pub async fn listeners(
        &self,
        vhosts: &[String],
        named: &[String],
    ) -> Result<Listeners, String> {
        let (api, mut found, mut reported) = (self.api()?, Listeners::default(), Vec::new());
        for vhost in vhosts {
            self.check_options(vhost)?;
            let opened = OldConnection::open(&self.template(vhost).await?).await;
            let connection =
                opened.map_err(|it| format!("vhost '{vhost}': the old broker: {}", it.text))?;
            let read = match &connection {
                _ if *vhost != vhosts[0] => Ok(reported),
                OldConnection::RabbitMq(it) => {
                    read_rabbitmq(&api, it.cluster_name(), &mut found.unrelayable).await
                }
                OldConnection::ActiveMq(_) => read_activemq(&api, &mut found.unrelayable).await,
            };
            connection.close().await;
            reported = self.of_api(read)?;
        }
        for text in named {
            found.routes.extend(named_routes(text)?);
        }
        let own: &[_] = if self.address.is_activemq { &[OpenWire] } else { &[Amqp091, Amqp10] };
        let servers = Vec::from_iter(self.address.servers());
        let given = servers.iter().flat_map(|it| routes_at(it, (own, it.port, it.tls)));
        // Behind a port mapping, a reported port can belong to any other program.
        let is_mapped = !servers.iter().any(|uri| reported.iter().any(|it| it.1 == uri.port));
        let others =
            servers.iter().flat_map(|uri| reported.iter().flat_map(|it| routes_at(uri, *it)));
        for (is_trusted, routes) in [(true, Vec::from_iter(given)), (!is_mapped, others.collect())]
        {
            let known = Vec::from_iter(found.routes.iter().map(|it| (it.protocol, it.tls)));
            for route in routes.into_iter().filter(|it| !known.contains(&(it.protocol, it.tls))) {
                let warning = format!(
                    "{} clients are not relayed to port {}, because the old broker seems to be behind \
                     a port mapping; name that listener with --relay",
                    route.protocol.name(),
                    route.port
                );
                match is_trusted {
                    true if !found.routes.contains(&route) => found.routes.push(route),
                    false if !found.warnings.contains(&warning) => found.warnings.push(warning),
                    _ => {}
                }
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connectors_are_read_by_their_schemes() {
        let read = |uri| of_activemq(uri).map(|(all, port, tls)| (all[0], all.len(), port, tls));
        assert_eq!(
            read("nio+ssl://host:61617?needClientAuth=false"),
            Some((OpenWire, 1, 61617, true))
        );
        assert_eq!(read("auto+nio://[::1]:5671"), Some((OpenWire, 4, 5671, false)));
        assert_eq!(read("ws://host:61614"), None);
    }

    #[test]
    fn a_named_listener_has_no_login() {
        let route = RelayRoute { protocol: Stomp, host: "old".into(), port: 61614, tls: true };
        assert_eq!(named_routes("stomp+ssl://old"), Ok(vec![route]));
        assert!(
            ["mqtt://user@old", "http://old", "old:1883"]
                .iter()
                .all(|it| named_routes(it).is_err())
        );
    }
}
