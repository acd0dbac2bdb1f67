use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CrlDistributionPoint,
    CrlIssuingDistributionPoint, DnType, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    RevokedCertParams, SerialNumber,
};

use super::*;

struct Authority {
    der: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

/// A revocation list: the revoked serial numbers, how old it is, for how long it is valid from now,
/// and its distribution point.
struct Wanted<'w> {
    revoked: &'w [u64],
    age_hours: i64,
    left_hours: i64,
    point: Option<&'w str>,
}

const FRESH: Wanted<'static> = Wanted { revoked: &[], age_hours: 1, left_hours: 24, point: None };

impl Authority {
    /// All have the same name.
    fn new() -> Authority {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().expect("a key");
        let der = params.self_signed(&key).expect("a certificate").der().clone();
        Authority { der, issuer: Issuer::new(params, key) }
    }

    fn issue(&self, serial: u64, point: Option<&str>) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.serial_number = Some(SerialNumber::from(serial));
        let point = point.map(|uri| CrlDistributionPoint { uris: vec![uri.to_owned()] });
        params.crl_distribution_points = point.into_iter().collect();
        let key = KeyPair::generate().expect("a key");
        params.signed_by(&key, &self.issuer).expect("a certificate").der().clone()
    }

    fn list(&self, wanted: &Wanted<'_>) -> (PathBuf, CertificateRevocationListDer<'static>) {
        let now = SystemTime::now();
        let in_hours = |hours: i64| {
            let span = Duration::from_secs(hours.unsigned_abs() * 3600);
            if hours < 0 { now - span } else { now + span }
        };
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: in_hours(0).into(),
            reason_code: None,
            invalidity_date: None,
        };
        let point = wanted.point.map(|uri| CrlIssuingDistributionPoint {
            distribution_point: CrlDistributionPoint { uris: vec![uri.to_owned()] },
            scope: None,
        });
        let list = CertificateRevocationListParams {
            this_update: in_hours(-wanted.age_hours).into(),
            next_update: in_hours(wanted.left_hours).into(),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: point,
            revoked_certs: wanted.revoked.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).expect("a list");
        (PathBuf::from("crl.pem"), list.der().clone())
    }
}

fn revocations(
    lists: &[(PathBuf, CertificateRevocationListDer<'static>)],
    authorities: &[&Authority],
    expired: ExpiredCrls,
) -> Revocations {
    let authorities: Vec<_> = authorities.iter().map(|authority| authority.der.clone()).collect();
    Revocations::new(lists, &authorities, expired).expect("usable")
}

fn check(revocations: &Revocations, own: &CertificateDer<'_>) -> Result<(), CertificateError> {
    revocations.check(own, &[], UnixTime::now()).map(drop)
}

#[test]
fn the_newest_list_of_an_authority_counts() {
    let authority = Authority::new();
    let (first, second) = (authority.issue(1, None), authority.issue(2, None));
    let old = authority.list(&Wanted { revoked: &[1], age_hours: 9 * 24, ..FRESH });
    let new = authority.list(&Wanted { revoked: &[2], ..FRESH });
    for lists in [[old.clone(), new.clone()], [new, old]] {
        let revocations = revocations(&lists, &[&authority], ExpiredCrls::Accept);
        assert_eq!(check(&revocations, &first), Ok(()), "it was on hold");
        assert_eq!(check(&revocations, &second), Err(CertificateError::Revoked));
    }
}

#[test]
fn lists_of_all_distribution_points_count() {
    let authority = Authority::new();
    let lists = [("http://a.test/crl", [1]), ("http://b.test/crl", [2])];
    let lists = lists.map(|(uri, revoked)| {
        authority.list(&Wanted { revoked: &revoked, point: Some(uri), ..FRESH })
    });
    let revocations = revocations(&lists, &[&authority], ExpiredCrls::Accept);
    for serial in [1, 2] {
        let certificate = authority.issue(serial, Some("http://b.test/crl"));
        assert_eq!(check(&revocations, &certificate), Err(CertificateError::Revoked), "{serial}");
    }
    assert_eq!(check(&revocations, &authority.issue(3, None)), Ok(()));
}

#[test]
fn authorities_of_the_same_name_are_told_apart() {
    let (before, now) = (Authority::new(), Authority::new());
    let lists = [before.list(&Wanted { revoked: &[1], ..FRESH })];
    for authorities in [&[&before, &now][..], &[&now]] {
        let revocations = revocations(&lists, authorities, ExpiredCrls::Accept);
        assert_eq!(check(&revocations, &now.issue(1, None)), Ok(()));
    }
    let revocations = revocations(&lists, &[&before, &now], ExpiredCrls::Accept);
    assert_eq!(check(&revocations, &before.issue(1, None)), Err(CertificateError::Revoked));
}

#[test]
fn authority_whose_certificate_the_client_sends_has_a_list() {
    let (root, between) = (Authority::new(), Authority::new());
    let lists = [between.list(&Wanted { revoked: &[1], ..FRESH })];
    let revocations = revocations(&lists, &[&root], ExpiredCrls::Accept);
    let sent = [between.der.clone()];
    let ask = |serial| revocations.check(&between.issue(serial, None), &sent, UnixTime::now());
    assert_eq!(ask(1), Err(CertificateError::Revoked));
    assert_eq!(ask(2), Ok(sent.to_vec()));
}

#[test]
fn expired_lists_are_refused_if_they_are_to_be() {
    let authority = Authority::new();
    let expired = Wanted { age_hours: 9 * 24, left_hours: -24, ..FRESH };
    let certificate = authority.issue(1, None);
    let lists = [authority.list(&expired)];
    let ask = |policy| check(&revocations(&lists, &[&authority], policy), &certificate);
    assert_eq!(ask(ExpiredCrls::Accept), Ok(()));
    assert_eq!(ask(ExpiredCrls::Refuse), Err(CertificateError::ExpiredRevocationList));

    // A certificate of another distribution point does not need this list.
    let lists = [authority.list(&Wanted { point: Some("http://a.test/crl"), ..expired })];
    let revocations = revocations(&lists, &[&authority], ExpiredCrls::Refuse);
    let elsewhere = authority.issue(1, Some("http://b.test/crl"));
    assert_eq!(check(&revocations, &elsewhere), Ok(()));
    assert!(check(&revocations, &authority.issue(1, Some("http://a.test/crl"))).is_err());
}

#[test]
fn accepted_clients_are_found_by_their_identity() {
    let authority = Authority::new();
    let lists = [authority.list(&Wanted { revoked: &[0x80], ..FRESH })];
    let revocations = revocations(&lists, &[&authority], ExpiredCrls::Accept);
    let issuer = revocations.lists[0].issuer_text.clone();
    assert!(revocations.lists(&issuer, "", "80"));
    assert!(!revocations.lists(&issuer, "", "81"));
    assert!(!revocations.lists("CN=another", "", "80"));
    assert!(!revocations.lists(&issuer, "00", "80"), "another key");
}
