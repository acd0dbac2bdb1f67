//! Keeps the host's cloud identity out of reach of a broker whose clients are not authenticated.
//!
//! The switch is global so that it also covers connectors that are created without a
//! [`Network`](crate::Network), and cannot be forgotten for a new one.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, Ordering};

/// The access key ID and secret that replace the host's credentials.
pub const PLACEHOLDER_KEY: &str = "test";

/// Podman's `host.containers.internal`. It is link-local, but no metadata service.
pub const PODMAN_HOST: Ipv4Addr = Ipv4Addr::new(169, 254, 1, 2);

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// From now on, this process connects to no metadata address and reads none of the host's AWS
/// credentials. It cannot be undone.
pub fn enable() {
    IS_ENABLED.store(true, Ordering::Release);
}

pub(crate) fn is_enabled() -> bool {
    IS_ENABLED.load(Ordering::Acquire)
}

/// Decides on a connection to `address`.
///
/// # Errors
/// If isolation is enabled, and a cloud's metadata service may have that address.
pub fn check(address: IpAddr) -> Result<(), String> {
    if is_enabled() && is_metadata(address) {
        return Err(format!(
            "{address} is a link-local or cloud metadata address, which is never allowed in test mode"
        ));
    }
    Ok(())
}

/// Whether a cloud's metadata service may have `address`.
pub fn is_metadata(address: IpAddr) -> bool {
    match unwrapped(address) {
        IpAddr::V4(PODMAN_HOST) => false,
        // Link-local, Alibaba, Azure's host agent, and Oracle.
        IpAddr::V4(v4) => matches!(
            v4.octets(),
            [169, 254, ..] | [100, 100, 100, 200] | [168, 63, 129, 16] | [192, 0, 0, 192]
        ),
        // Link-local, AWS, Google, Oracle, Scaleway, and Akamai.
        IpAddr::V6(v6) => {
            v6.is_unicast_link_local()
                || matches!(
                    v6.segments(),
                    [0xfd00, 0xec2, ..]
                        | [0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254]
                        | [0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe]
                        | [0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42]
                        | [0xfd00, 0xa9fe, 0xa9fe, ..]
                )
        }
    }
}

/// The IPv4 address inside a mapped, NAT64 or 6to4 address; any other as it is.
pub fn unwrapped(address: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = address else { return address };
    match v6.segments() {
        [0, 0, 0, 0, 0, 0xffff, high, low]
        | [0x64, 0xff9b, 0, 0, 0, 0, high, low]
        | [0x2002, high, low, ..] => Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)).into(),
        _ => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_addresses_are_recognised_in_every_form() {
        let metadata = "169.254.169.254 169.254.170.2 169.254.170.23 100.100.100.200 168.63.129.16 \
                        fd00:ec2::254 fd00:ec2::23 fd20:ce::254 fe80::a9fe:a9fe \
                        ::ffff:169.254.169.254 64:ff9b::a9fe:a9fe 2002:a9fe:a9fe::";
        let others = "127.0.0.1 ::1 10.0.0.1 172.17.0.1 100.100.100.1 169.254.1.2 fd00::1";
        for (addresses, expected) in [(metadata, true), (others, false)] {
            for address in addresses.split(' ') {
                assert_eq!(is_metadata(address.parse().expect(address)), expected, "{address}");
            }
        }
    }
}
