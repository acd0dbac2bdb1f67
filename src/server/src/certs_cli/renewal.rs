//! The names that a renewed certificate takes over from the one that it replaces.

use std::net::IpAddr;
use std::path::Path;

use rcgen::{CertificateParams, DnType, SanType};
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::CertsError;
use super::authority::reason;
use crate::tls::pem_file::first_in_pem;

/// Adds the subject and the alternative names of the certificate in `path`, if there is one. Peers
/// check these, so a certificate that lacks one of them would lock somebody out.
pub(super) fn keep_names(path: &Path, params: &mut CertificateParams) -> Result<(), CertsError> {
    if !path.exists() {
        return Ok(());
    }
    let failed = |why: &dyn std::fmt::Display| {
        CertsError::read(
            path,
            &format!("its names cannot be kept ({why}); remove it to start anew"),
        )
    };
    let der: CertificateDer<'_> = first_in_pem(path).map_err(|error| failed(&reason(&error)))?;
    let (_, old) = X509Certificate::from_der(&der).map_err(|error| failed(&error))?;
    let mut subject = rcgen::DistinguishedName::new();
    for attribute in old.subject().iter_attributes() {
        let kind =
            DnType::from_oid(&Vec::from_iter(attribute.attr_type().iter().into_iter().flatten()));
        if subject.get(&kind).is_some() {
            return Err(failed(&"its subject repeats an attribute"));
        }
        subject.push(kind, attribute.as_str().map_err(|error| failed(&error))?);
    }
    params.distinguished_name = subject;
    let extension = old.subject_alternative_name().map_err(|error| failed(&error))?;
    for name in extension.iter().flat_map(|it| &it.value.general_names) {
        let name = alternative_name(name).ok_or_else(|| failed(&format!("it has {name}")))?;
        if !params.subject_alt_names.contains(&name) {
            params.subject_alt_names.push(name);
        }
    }
    Ok(())
}

fn alternative_name(name: &GeneralName<'_>) -> Option<SanType> {
    Some(match *name {
        GeneralName::DNSName(name) => SanType::DnsName(name.try_into().ok()?),
        GeneralName::RFC822Name(name) => SanType::Rfc822Name(name.try_into().ok()?),
        GeneralName::URI(name) => SanType::URI(name.try_into().ok()?),
        GeneralName::IPAddress(bytes) => SanType::IpAddress(match <[u8; 4]>::try_from(bytes) {
            Ok(v4) => IpAddr::from(v4),
            Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
        }),
        _ => return None,
    })
}
