//! What a proxy that terminates TLS reports in a PROXY header of version 2 (`PP2_TYPE_SSL`).

use crate::proxy::Wrong;
use crate::records::take_field;

const TYPE_SSL: u8 = 0x20;
const SUBTYPE_VERSION: u8 = 0x21;
const SUBTYPE_COMMON_NAME: u8 = 0x22;
const SUBTYPE_CIPHER: u8 = 0x23;

const CLIENT_SSL: u8 = 0x01;
/// A certificate was presented on this connection, or in the session that it resumes.
const CLIENT_CERTIFICATE: u8 = 0x02 | 0x04;

/// The TLS connection between a client and the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProxyTls<'h> {
    /// Empty if the proxy does not report it.
    pub version: &'h str,
    /// Empty if the proxy does not report it.
    pub cipher: &'h str,
    /// `None` if the client presented none.
    pub certificate: Option<ProxyCertificate<'h>>,
}

/// A certificate that a client presented to the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProxyCertificate<'h> {
    /// Empty if the proxy does not report it.
    pub common_name: &'h str,
    /// Whether the proxy's verification succeeded.
    pub is_verified: bool,
}

impl ProxyTls<'_> {
    /// Reads the TLVs of a header; `None` if the client did not use TLS.
    ///
    /// # Errors
    /// If they are malformed or ambiguous.
    pub fn read(tlvs: &[u8]) -> Result<Option<ProxyTls<'_>>, Wrong> {
        let Some(ssl) = find(tlvs, TYPE_SSL)? else { return Ok(None) };
        let (&[client, verify @ ..], details) = ssl.split_first_chunk::<5>().ok_or(Wrong::Tlv)?;
        if client & CLIENT_SSL == 0 {
            return Ok(None);
        }
        let text = |kind| {
            let text = str::from_utf8(find(details, kind)?.unwrap_or_default()).ok();
            text.filter(|text| !text.contains('\0')).ok_or(Wrong::Tlv)
        };
        let certificate = ProxyCertificate {
            common_name: text(SUBTYPE_COMMON_NAME)?,
            is_verified: verify == [0; 4],
        };
        Ok(Some(ProxyTls {
            version: text(SUBTYPE_VERSION)?,
            cipher: text(SUBTYPE_CIPHER)?,
            certificate: (client & CLIENT_CERTIFICATE != 0).then_some(certificate),
        }))
    }
}

fn find(mut tlvs: &[u8], wanted: u8) -> Result<Option<&[u8]>, Wrong> {
    let mut found = None;
    while let Some(&kind) = tlvs.split_off_first() {
        let value = take_field(&mut tlvs, 2).ok_or(Wrong::Tlv)?;
        if kind == wanted && found.replace(value).is_some() {
            return Err(Wrong::Tlv);
        }
    }
    Ok(found)
}
