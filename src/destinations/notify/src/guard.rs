//! The addresses that web hooks and Firehose destinations may have. Whoever creates one makes the
//! broker send requests, and must not reach through it what only the broker can reach.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;

use ipnet::IpNet;
use isthmus_outbound::isolation::{self, unwrapped};
use parking_lot::RwLock;

/// Parses a network like `10.0.0.0/8`, or one address.
///
/// # Errors
/// If it is neither.
pub fn parse_network(text: &str) -> Result<IpNet, String> {
    let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    network.map_err(|_| format!("`{text}` is not a network; write \"10.0.0.0/8\" or an address"))
}

/// Decides on each address that a web hook resolves to.
#[derive(Debug)]
pub struct Guard {
    /// The section of the configuration with `targets` and `ports`.
    section: &'static str,
    /// Networks that the operator allows, with every port.
    networks: Vec<IpNet>,
    /// The ports of other addresses, which must be public.
    ports: Vec<u16>,
    /// The listeners of this node and the addresses of its peers.
    own: Arc<RwLock<Vec<SocketAddr>>>,
    is_local: fn(IpAddr) -> bool,
}

impl Guard {
    /// Allows `networks` on every port, and public addresses on `ports`.
    pub fn new(networks: Vec<IpNet>, ports: Vec<u16>) -> Guard {
        Guard { section: "aws.sns", networks, ports, own: Arc::default(), is_local }
    }

    /// A guard for another `section` of the configuration. It shares the broker's own addresses
    /// with this one.
    #[must_use]
    pub fn sibling(&self, section: &'static str, networks: Vec<IpNet>, ports: Vec<u16>) -> Guard {
        Guard { section, networks, ports, own: Arc::clone(&self.own), is_local: self.is_local }
    }

    /// Whether `address` is in one of the networks that the operator allows.
    pub fn is_listed(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|network| network.contains(&unwrapped(address)))
    }

    /// Sets the broker's own addresses, which are never allowed. Each closes its port on all
    /// addresses of this machine. Unless it is loopback, it also closes all ports of its address:
    /// a peer's other listeners are not known here.
    pub fn set_own(&self, addresses: Vec<SocketAddr>) {
        *self.own.write() = addresses;
    }

    /// Decides on a connection to `target`.
    ///
    /// # Errors
    /// Why a connection to `target` is not allowed.
    pub fn check(&self, target: SocketAddr) -> Result<(), String> {
        let (address, port) = (unwrapped(target.ip()), target.port());
        isolation::check(address)?;
        let is_local = (self.is_local)(address);
        let is_own = |own: &SocketAddr| {
            (is_local && own.port() == port)
                || (!address.is_loopback() && unwrapped(own.ip()) == address)
        };
        if self.own.read().iter().any(is_own) {
            return Err(format!("{target} belongs to the broker itself, and is never allowed"));
        }
        if self.is_listed(address) {
            return Ok(());
        }
        let section = self.section;
        if let Some(kind) = internal_kind(address) {
            return Err(format!(
                "{address} is a {kind} address; the operator can allow it in {section}.targets"
            ));
        }
        if !self.ports.contains(&port) {
            return Err(format!(
                "port {port} is closed; the operator can add it to {section}.ports"
            ));
        }
        Ok(())
    }
}

/// Whether this machine has the address: only then can a socket be bound to it. Where
/// `ip_nonlocal_bind` is set, that is true of every address.
fn is_local(address: IpAddr) -> bool {
    address.is_loopback() || address.is_unspecified() || UdpSocket::bind((address, 0)).is_ok()
}

/// What an address is, unless it is public.
fn internal_kind(address: IpAddr) -> Option<&'static str> {
    Some(match address {
        _ if address.is_loopback() => "loopback",
        _ if address.is_multicast() => "multicast",
        IpAddr::V4(v4) => match v4.octets() {
            _ if v4.is_link_local() => "link-local",
            _ if v4.is_private() => "private",
            _ if v4.is_documentation() => "reserved",
            [100, 64..=127, ..] => "shared",
            // The last is Azure's host agent, which only looks public.
            [0 | 240.., ..] | [192, 0, 0, _] | [198, 18 | 19, ..] | [168, 63, 129, 16] => {
                "reserved"
            }
            _ => return None,
        },
        IpAddr::V6(v6) => match v6.segments() {
            _ if v6.is_unicast_link_local() => "link-local",
            _ if v6.is_unique_local() => "private",
            // Teredo and other protocol assignments, and documentation.
            [0x2001, ..0x200 | 0xdb8, ..] => "reserved",
            [0x2000..0x3fff, ..] => return None,
            _ => "reserved",
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict on a machine with the address 10.0.0.1 and a peer at 10.0.0.2. It opens no socket.
    fn verdict(networks: &[&str], target: &str) -> String {
        let networks = networks.iter().map(|text| parse_network(text).expect(text)).collect();
        let is_local = |ip: IpAddr| {
            ip.is_loopback() || ip.is_unspecified() || ip == IpAddr::from([10, 0, 0, 1])
        };
        let guard = Guard { is_local, ..Guard::new(networks, vec![80, 443]) };
        guard.set_own(vec![([0; 4], 15672).into(), ([10, 0, 0, 2], 7000).into()]);
        guard.check(target.parse().expect(target)).err().unwrap_or_else(|| "ok".into())
    }

    #[test]
    fn only_public_addresses_are_allowed_by_default() {
        for (expected, addresses) in [
            ("loopback", "127.9.9.9 [::1] [::ffff:127.0.0.1] [64:ff9b::7f00:1] [2002:7f00:1::]"),
            ("link-local", "169.254.1.1 [fe80::1] [::ffff:169.254.1.1]"),
            (
                "private",
                "10.1.1.1 172.16.0.1 172.31.255.255 192.168.1.1 [fd00::1] [2002:a01:101::]",
            ),
            ("shared", "100.64.0.1 100.127.255.255"),
            ("multicast", "224.0.0.1 [ff02::1]"),
            ("reserved", "0.0.0.1 255.255.255.255 [::] [::10.1.1.1] [2001::1] [64:ff9b:1::1]"),
            ("ok", "172.32.0.1 100.128.0.1 [2600::1] [64:ff9b::ac20:1]"),
        ] {
            for address in addresses.split(' ') {
                let verdict = verdict(&[], &format!("{address}:443"));
                assert!(verdict.contains(expected), "{address}: {verdict}");
            }
        }
        assert!(verdict(&[], "172.32.0.1:25").contains("aws.sns.ports"));
    }

    #[test]
    fn operators_allow_networks_but_never_the_broker() {
        assert_eq!(verdict(&["10.0.0.0/24"], "10.0.0.3:15672"), "ok");
        assert_eq!(verdict(&["10.0.0.1"], "[::ffff:10.0.0.1]:8080"), "ok");
        assert!(verdict(&["10.0.0.0/24"], "10.0.1.3:80").contains("aws.sns.targets"));
        for own in ["127.0.0.2:15672", "[::]:15672", "10.0.0.1:15672", "[::ffff:10.0.0.2]:80"] {
            assert!(verdict(&["0.0.0.0/0", "::/0"], own).contains("broker itself"), "{own}");
        }
    }
}
