//! Which CAs in `tls.client_ca` are still trusted (ADR 42).
//!
//! webpki trusts every anchor unconditionally, so revoked and expired ones are left out here. A CA
//! is a subject and a key. It is trusted while one of its certificates has a valid path.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;

use isthmus_broker::ChainLink;
use rustls::pki_types::CertificateDer;
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::dates::{Dated, Kind};
use super::revocation::{Revocations, is_signed};
use super::{identity, name};

/// See [`ChainLink::ca`].
type CaId = [u8; 32];

/// The CA certificates of a client that are searched for its path.
const SENT_MAX: usize = 16;

/// The configured CA certificates.
#[derive(Debug, Default)]
pub(super) struct Authorities {
    entries: Vec<Entry>,
    /// Indices of `entries`, by encoded subject.
    by_subject: HashMap<Vec<u8>, Vec<usize>>,
    unrevoked: HashSet<CaId>,
}

#[derive(Debug)]
struct Entry {
    path: PathBuf,
    der: CertificateDer<'static>,
    ca: CaId,
    /// In seconds since 1970.
    not_after: i64,
    /// The certificates of its issuer. Empty for a root, and if the issuer is not configured.
    issuers: Vec<usize>,
    /// When the last of its unrevoked paths expires; `None` if it has none.
    trusted_until: Option<i64>,
    /// The chain of a client that it has issued. Connections share it.
    chain: Arc<[ChainLink]>,
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

fn ca_id(ca: &X509Certificate<'_>) -> CaId {
    Sha256::new_with_prefix(ca.subject().as_raw())
        .chain_update(ca.public_key().raw)
        .finalize()
        .into()
}

fn link(ca: &X509Certificate<'_>, is_direct: bool) -> ChainLink {
    ChainLink {
        ca: ca_id(ca),
        is_direct,
        is_configured: false,
        issuer: name::text(ca.issuer()),
        issuer_key: identity::issuer_key(ca.extensions()),
        serial: hex::encode(identity::serial(ca.raw_serial())),
    }
}

fn has_signed(ca: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    is_signed(&certificate.verify_signature(Some(ca.public_key())))
}

impl Authorities {
    /// Logs the CAs that are revoked.
    ///
    /// # Errors
    /// The file of a certificate that cannot be parsed.
    pub(super) fn new(
        certificates: &[(PathBuf, CertificateDer<'static>)],
        revocations: &Revocations,
    ) -> Result<Authorities, PathBuf> {
        let parsed = certificates.iter().map(|(path, der)| parse(der).ok_or_else(|| path.clone()));
        let parsed = parsed.collect::<Result<Vec<_>, _>>()?;
        let mut all = Authorities::default();
        for (at, ca) in parsed.iter().enumerate() {
            all.by_subject.entry(ca.subject().as_raw().to_vec()).or_default().push(at);
        }
        for ((path, der), ca) in certificates.iter().zip(&parsed) {
            let named = all.by_subject.get(ca.issuer().as_raw()).into_iter().flatten().copied();
            let mut issuers = Vec::from_iter(named.filter(|at| has_signed(&parsed[*at], ca)));
            let id = ca_id(ca);
            if issuers.iter().any(|at| ca_id(&parsed[*at]) == id) {
                issuers.clear();
            }
            let not_after = ca.validity().not_after.timestamp();
            all.entries.push(Entry {
                path: path.clone(),
                der: der.clone(),
                ca: id,
                not_after,
                issuers,
                trusted_until: (!revocations.lists_configured(ca)).then_some(not_after),
                chain: Arc::default(),
            });
        }
        all.limit_by_issuers();
        for (at, ca) in parsed.iter().enumerate() {
            let id = all.entries[at].ca;
            let links = all.ancestors(at).into_iter();
            let links = links.map(|each| link(&parsed[each], all.entries[each].ca == id));
            let links = links.map(|link| ChainLink { is_configured: true, ..link });
            all.entries[at].chain = links.collect();
            if all.entries[at].trusted_until.is_some() {
                all.unrevoked.insert(id);
            } else {
                tracing::info!(
                    path = %all.entries[at].path.display(),
                    ca = name::text(ca.subject()),
                    "this CA certificate or its issuer is revoked, so it admits no clients"
                );
            }
        }
        Ok(all)
    }

    /// Limits each certificate's trust to the best of its issuer's. Values only decrease, so this
    /// also ends for CAs that sign each other.
    fn limit_by_issuers(&mut self) {
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for at in 0..self.entries.len() {
                let issuers = self.entries[at].issuers.iter();
                if let Some(best) = issuers.map(|each| self.entries[*each].trusted_until).max()
                    && best < self.entries[at].trusted_until
                {
                    self.entries[at].trusted_until = best;
                    has_changed = true;
                }
            }
        }
    }

    /// The unrevoked certificates of the CA of entry `at`, and of the CAs above it.
    fn ancestors(&self, at: usize) -> Vec<usize> {
        let is_trusted = |each: &usize| self.entries[*each].trusted_until.is_some();
        let same =
            (0..self.entries.len()).filter(|each| self.entries[*each].ca == self.entries[at].ca);
        let (mut found, mut next) = (Vec::from_iter(same.filter(is_trusted)), 0);
        while let Some(&entry) = found.get(next) {
            for issuer in self.entries[entry].issuers.iter().copied().filter(is_trusted) {
                if !found.contains(&issuer) {
                    found.push(issuer);
                }
            }
            next += 1;
        }
        found
    }

    /// The unrevoked certificates that are valid at `time`, in seconds since 1970.
    pub(super) fn trusted_at(&self, time: i64) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.entries.iter().filter(move |it| it.trusted_until >= Some(time)).map(|it| &it.der)
    }

    pub(super) fn has_revoked(&self) -> bool {
        self.entries.iter().any(|entry| entry.trusted_until.is_none())
    }

    /// How many unrevoked certificates have expired at `time`.
    pub(super) fn expired_at(&self, time: i64) -> usize {
        self.entries.iter().filter(|it| it.trusted_until.is_some_and(|until| until < time)).count()
    }

    /// The file and subject of each unrevoked CA that has expired at `time`, and was not renewed.
    pub(super) fn expired(&self, time: i64) -> impl Iterator<Item = (PathBuf, String)> {
        let is_trusted =
            move |ca| self.entries.iter().any(|it| it.ca == ca && it.trusted_until >= Some(time));
        self.entries
            .iter()
            .filter(move |it| {
                it.trusted_until.is_some() && it.not_after < time && !is_trusted(it.ca)
            })
            .filter_map(|it| Some((it.path.clone(), name::text(parse(&it.der)?.subject()))))
    }

    /// When the first CA of each file expires. Renewed and revoked certificates do not count.
    pub(super) fn dates(&self) -> Vec<Dated> {
        let unrevoked = || self.entries.iter().filter(|entry| entry.trusted_until.is_some());
        let mut dates: Vec<Dated> = Vec::new();
        for entry in unrevoked() {
            let same = unrevoked().filter(|other| other.ca == entry.ca);
            let until = same.fold(entry.not_after, |until, other| until.max(other.not_after));
            match dates.iter_mut().find(|dated| dated.path == entry.path) {
                Some(dated) => dated.until = dated.until.min(until),
                None => {
                    dates.push(Dated {
                        kind: Kind::ClientAuthority,
                        path: entry.path.clone(),
                        until,
                    });
                }
            }
        }
        dates
    }

    /// The CA certificates that an accepted client may depend on. It includes all that the client
    /// has `sent`, so that extra ones cannot hide the real path.
    pub(super) fn chain_of(
        &self,
        leaf: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
    ) -> Arc<[ChainLink]> {
        let Some(leaf) = parse(leaf) else { return Arc::default() };
        let direct = self.issuers_of(&leaf);
        if let ([issuer], []) = (&direct[..], sent) {
            return Arc::clone(&issuer.chain);
        }
        let mut links = Vec::from_iter(direct.iter().flat_map(|it| it.chain.iter().cloned()));
        for ca in sent.iter().filter_map(|der| parse(der)) {
            let above = self.issuers_of(&ca).into_iter().flat_map(|it| it.chain.iter());
            let above = above.map(|link| ChainLink { is_direct: false, ..link.clone() });
            for link in above.chain([link(&ca, ca.subject().as_raw() == leaf.issuer().as_raw())]) {
                if !links.contains(&link) {
                    links.push(link);
                }
            }
        }
        links.into()
    }

    /// The CA among `sent` that `leaf` depends on and that expires first, if that is before the leaf.
    /// Configured CAs are left out: [`Authorities::dates`] has them.
    pub(super) fn expiring_sent<'c>(
        &self,
        leaf: &CertificateDer<'_>,
        sent: &'c [CertificateDer<'_>],
    ) -> Option<X509Certificate<'c>> {
        let until = |it: &X509Certificate<'_>| it.validity().not_after.timestamp();
        let mut left = Vec::from_iter(sent.iter().take(SENT_MAX).filter_map(|der| parse(der)));
        if left.is_empty() {
            return None;
        }
        let leaf = parse(leaf)?;
        let (mut issuer, mut path) = (leaf.issuer().as_raw().to_vec(), Vec::new());
        loop {
            let named = Vec::from_iter(left.extract_if(.., |ca| *ca.subject().as_raw() == *issuer));
            if named.iter().any(|ca| self.unrevoked.contains(&ca_id(ca))) {
                break;
            }
            // A client may send a CA's old and renewed certificates.
            let Some(ca) = named.into_iter().max_by_key(until) else { break };
            issuer = ca.issuer().as_raw().to_vec();
            path.push(ca);
        }
        path.into_iter().min_by_key(until).filter(|ca| until(ca) < until(&leaf))
    }

    /// One entry for each configured CA that may have issued `certificate`. Signatures are verified
    /// only if the name is ambiguous.
    fn issuers_of(&self, certificate: &X509Certificate<'_>) -> Vec<&Entry> {
        let mut named: Vec<&Entry> = Vec::new();
        for at in self.by_subject.get(certificate.issuer().as_raw()).into_iter().flatten() {
            if named.iter().all(|known| known.ca != self.entries[*at].ca) {
                named.push(&self.entries[*at]);
            }
        }
        if named.len() > 1 {
            named.retain(|it| parse(&it.der).is_some_and(|ca| has_signed(&ca, certificate)));
        }
        named
    }

    /// Identifies the set of CAs that are not revoked.
    pub(super) fn digest(&self) -> u64 {
        let start = |ca: &CaId| u64::from_le_bytes(std::array::from_fn(|at| ca[at]));
        self.unrevoked.iter().map(start).fold(0, u64::wrapping_add)
    }

    /// Whether a client that was accepted with `chain` has lost it, because a CA was removed or is in
    /// `revocations`.
    pub(super) fn is_revoked(&self, chain: &[ChainLink], revocations: &Revocations) -> bool {
        let lost = || chain.iter().filter(|link| !self.unrevoked.contains(&link.ca));
        let has_issuer = chain.iter().any(|it| it.is_direct) && !lost().any(|it| it.is_direct);
        let is_listed = |it: &ChainLink| revocations.lists(&it.issuer, &it.issuer_key, &it.serial);
        !has_issuer && lost().any(|it| it.is_configured || is_listed(it))
    }
}
