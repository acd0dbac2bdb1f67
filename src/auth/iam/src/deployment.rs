//! What the broker stands for at AWS: an organization, and VPC endpoints.

use std::net::IpAddr;
use std::str::FromStr;

/// The values of the organization and VPC keys. Without them, requests lack those keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deployment {
    /// The organization that all accounts belong to.
    pub organization: Option<Organization>,
    /// A client uses the first one whose network has its address.
    pub vpc_endpoints: Vec<VpcEndpoint>,
}

/// An organization, written like `o-a1b2c3d4e5` or `o-a1b2c3d4e5/r-ab12/ou-ab12-11111111`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Organization {
    pub(crate) id: String,
    /// Ends with a slash, as at AWS.
    pub(crate) path: String,
}

impl FromStr for Organization {
    type Err = String;

    fn from_str(text: &str) -> Result<Organization, String> {
        let path = text.strip_suffix('/').unwrap_or(text);
        let prefixes = ["o-", "r-"].into_iter().chain(std::iter::repeat("ou-"));
        if !path.split('/').zip(prefixes).all(|(part, prefix)| is_id(part, prefix)) {
            return Err(format!(
                "`{text}`: write an id like \"o-a1b2c3d4e5\", or a path like \
                 \"o-a1b2c3d4e5/r-ab12/ou-ab12-11111111\""
            ));
        }
        let id = path.split('/').next().unwrap_or_default().to_owned();
        Ok(Organization { id, path: format!("{path}/") })
    }
}

/// The clients of a network, written like `10.0.0.0/8=vpc-111bbb22/vpce-1a2b3c4d`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VpcEndpoint {
    pub(crate) network: Network,
    pub(crate) vpc: String,
    pub(crate) id: String,
}

impl FromStr for VpcEndpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<VpcEndpoint, String> {
        let read = || {
            let (network, ids) = text.split_once('=')?;
            let (network, (vpc, id)) = (Network::parse(network)?, ids.split_once('/')?);
            let is_valid = is_id(vpc, "vpc-") && is_id(id, "vpce-");
            is_valid.then(|| VpcEndpoint { network, vpc: vpc.to_owned(), id: id.to_owned() })
        };
        read().ok_or_else(|| {
            format!(
                "`{text}`: write a network, a VPC and an endpoint, like \
                 \"10.0.0.0/8=vpc-111bbb22/vpce-1a2b3c4d\""
            )
        })
    }
}

fn is_id(text: &str, prefix: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    text.strip_prefix(prefix).is_some_and(|rest| !rest.is_empty() && rest.bytes().all(is_plain))
}

/// An address with the length of its prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Network(IpAddr, u32);

impl Network {
    /// Reads an address, or a network like `10.0.0.0/8`.
    pub(crate) fn parse(text: &str) -> Option<Network> {
        let (address, prefix) = text.split_once('/').map_or((text, None), |(a, p)| (a, Some(p)));
        let address: IpAddr = address.parse().ok()?;
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.map_or(Some(bits), |prefix| prefix.parse().ok())?;
        (prefix <= bits).then_some(Network(address, prefix))
    }

    pub(crate) fn contains(self, address: IpAddr) -> bool {
        match (self.0, address) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros() >= self.1,
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros() >= self.1,
            _ => false,
        }
    }
}
