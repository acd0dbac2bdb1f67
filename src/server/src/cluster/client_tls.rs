//! The TLS session of a forwarded client, as a standby describes it to the leader.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use isthmus_broker::{CertificateIdentity, ChainLink, Peer, Template, TlsPeer};
use serde::{Deserialize, Serialize};

/// What TLS says of a client, as it is sent to the leader.
#[derive(Serialize, Deserialize)]
struct Tls {
    version: String,
    cipher: String,
    server_name: Option<Box<str>>,
    certificate: Option<Certificate>,
    /// Replaces `certificate` if a template may apply.
    device: Option<Certificate>,
}

#[derive(Serialize, Deserialize)]
struct Certificate {
    subject: String,
    common_name: Option<String>,
    dns_names: Vec<String>,
    emails: Vec<String>,
    uris: Vec<String>,
    subject_in_ascii: Option<String>,
    issuer: String,
    issuer_key: String,
    serial: String,
    /// The template's user, or empty for a CA without one; `None` if that is not established.
    template: Option<String>,
    pin: Option<[u8; 32]>,
    validity: Option<(i64, i64)>,
    expiring_ca: Option<Box<str>>,
    chain: Vec<Link>,
    /// [`ChainLink::is_configured`] of each link. Release 0.5 does not send it.
    #[serde(default)]
    configured: Vec<bool>,
    verified_with: Option<u64>,
}

/// The other fields of a [`ChainLink`], in order.
type Link = ([u8; 32], bool, String, String, String);

impl From<CertificateIdentity> for Certificate {
    fn from(identity: CertificateIdentity) -> Certificate {
        Certificate {
            subject: identity.subject,
            common_name: identity.common_name,
            dns_names: identity.dns_names,
            emails: identity.emails,
            uris: identity.uris,
            subject_in_ascii: identity.subject_in_ascii,
            issuer: identity.issuer,
            issuer_key: identity.issuer_key,
            serial: identity.serial,
            pin: identity.pin,
            validity: identity.validity,
            expiring_ca: identity.expiring_ca,
            chain: Vec::from_iter(
                identity
                    .chain
                    .iter()
                    .cloned()
                    .map(|it| (it.ca, it.is_direct, it.issuer, it.issuer_key, it.serial)),
            ),
            configured: identity.chain.iter().map(|it| it.is_configured).collect(),
            verified_with: identity.verified_with,
            template: match identity.template {
                Template::Unknown | Template::Unverified => None,
                Template::None => Some(String::new()),
                Template::User(user) => Some(user.to_string()),
            },
        }
    }
}

impl From<Certificate> for CertificateIdentity {
    fn from(sent: Certificate) -> CertificateIdentity {
        let mut configured = sent.configured.into_iter();
        let link = |(ca, is_direct, issuer, issuer_key, serial)| ChainLink {
            ca,
            is_direct,
            is_configured: configured.next().unwrap_or(false),
            issuer,
            issuer_key,
            serial,
        };
        CertificateIdentity {
            subject: sent.subject,
            subject_in_ascii: sent.subject_in_ascii,
            common_name: sent.common_name,
            dns_names: sent.dns_names,
            emails: sent.emails,
            uris: sent.uris,
            issuer: sent.issuer,
            issuer_key: sent.issuer_key,
            serial: sent.serial,
            pin: sent.pin,
            validity: sent.validity,
            expiring_ca: sent.expiring_ca,
            chain: sent.chain.into_iter().map(link).collect(),
            verified_with: sent.verified_with,
            template: match sent.template.as_deref() {
                None => Template::Unknown,
                Some("") => Template::None,
                Some(user) => Template::User(user.into()),
            },
        }
    }
}

pub(super) fn encode_tls(tls: Option<&TlsPeer>) -> Bytes {
    let Some(tls) = tls else { return Bytes::new() };
    let mut certificate = tls.certificate.clone();
    let device =
        certificate.take_if(|it| matches!(it.template, Template::User(_) | Template::Unverified));
    let tls = Tls {
        version: tls.version.clone(),
        cipher: tls.cipher.clone(),
        server_name: tls.server_name.clone(),
        certificate: certificate.map(Certificate::from),
        device: device.map(Certificate::from),
    };
    // Plain strings can always be serialized.
    serde_json::to_vec(&tls).unwrap_or_default().into()
}

/// A client that a peer has passed through. The peer is trusted with its address and certificate:
/// it has authenticated as a member of the cluster.
pub(super) fn peer_of(address: SocketAddr, tls: &[u8]) -> Peer {
    let tls = serde_json::from_slice::<Tls>(tls).ok().map(|tls| {
        let device = tls.device.map(CertificateIdentity::from).map(|mut device| {
            if device.template == Template::Unknown {
                device.template = Template::Unverified;
            }
            device
        });
        let certificate = device.or(tls.certificate.map(CertificateIdentity::from));
        Arc::new(TlsPeer {
            version: tls.version,
            cipher: tls.cipher,
            server_name: tls.server_name,
            certificate,
        })
    });
    Peer { tls, ..Peer::plain(address) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_identity_of_a_client_reaches_the_leader() {
        let identity = CertificateIdentity {
            subject: "CN=a".to_owned(),
            common_name: Some("a".to_owned()),
            dns_names: vec!["a.example".to_owned()],
            ..CertificateIdentity::default()
        };
        let tls = TlsPeer {
            version: "TLSv1.3".to_owned(),
            cipher: "TLS_AES_128_GCM_SHA256".to_owned(),
            server_name: Some("broker.example".into()),
            certificate: Some(identity),
        };
        let address = SocketAddr::from(([192, 0, 2, 1], 5));
        let peer = peer_of(address, &encode_tls(Some(&tls)));
        assert_eq!((peer.address, peer.tls.as_deref()), (address, Some(&tls)));
        assert_eq!(peer_of(address, &encode_tls(None)).tls, None);
    }

    #[test]
    fn old_leaders_see_no_certificate_of_a_device() {
        for (template, is_hidden) in [
            (Template::User("devices".into()), true),
            (Template::Unverified, true),
            (Template::Unknown, false),
            (Template::None, false),
        ] {
            let identity = CertificateIdentity {
                template,
                pin: Some([7; 32]),
                ..CertificateIdentity::default()
            };
            let tls = TlsPeer {
                version: String::new(),
                cipher: String::new(),
                server_name: None,
                certificate: Some(identity),
            };
            let sent = encode_tls(Some(&tls));
            let json: serde_json::Value = serde_json::from_slice(&sent).expect("JSON");
            assert_eq!(json["certificate"].is_null(), is_hidden);
            assert_eq!(peer_of(([192, 0, 2, 1], 5).into(), &sent).tls.as_deref(), Some(&tls));
        }
    }
}
