//! Verifies the server certificates that libpq accepts and webpki does not: X.509 version 1, CA certificates, and those
//! with the host in the Common Name only. Plain `openssl req -x509` and `openssl x509 -req` produce them.
//!
//! Only simple chains pass. Name constraints and unknown critical extensions cause rejection.

use std::net::IpAddr;

use rustls::CertificateError;
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use x509_cert::der::oid::AssociatedOid as _;
use x509_cert::der::oid::db::{rfc4519, rfc5280};
use x509_cert::der::{Decode as _, Encode as _, EncodeValue as _};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName};
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_cert::{Certificate, Version};

use crate::tls::check_validity;

const INTERMEDIATES_MAX: u8 = 6;

type Algorithms<'a> = &'a [&'a dyn SignatureVerificationAlgorithm];

pub(super) fn parse(der: &[u8]) -> Result<Certificate, CertificateError> {
    Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)
}

pub(super) fn public_key(der: &[u8]) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    let key = parse(der)?.tbs_certificate.subject_public_key_info.to_der();
    key.map(Into::into).map_err(|_| CertificateError::BadEncoding)
}

/// Whether webpki rejects this server certificate for its form alone.
pub(super) fn is_outside_web_pki(leaf: &Certificate) -> bool {
    leaf.tbs_certificate.version == Version::V1 || is_authority(leaf, 0)
}

/// Checks that `leaf` is one of `roots`, or that a chain of valid authorities leads from it to one.
pub(super) fn verify(
    leaf: &Certificate,
    intermediates: &[CertificateDer<'_>],
    roots: &[CertificateDer<'_>],
    now: UnixTime,
    algorithms: Algorithms<'_>,
) -> Result<(), CertificateError> {
    check_usable(leaf, now)?;
    let usable = |der: &CertificateDer<'_>| parse(der).ok().filter(|parsed| check_usable(parsed, now).is_ok());
    let roots: Vec<Certificate> = roots.iter().filter_map(usable).collect();
    let intermediates: Vec<Certificate> =
        intermediates.iter().take(INTERMEDIATES_MAX.into()).filter_map(usable).collect();
    if roots.contains(leaf) {
        return Ok(());
    }
    let mut current = leaf;
    for depth in 0..=INTERMEDIATES_MAX {
        let may_issue = |root: &Certificate| is_authority(root, depth) || is_version_1_root(root);
        if roots.iter().any(|root| may_issue(root) && has_issued(root, current, algorithms)) {
            return Ok(());
        }
        let issuer =
            intermediates.iter().find(|next| is_authority(next, depth) && has_issued(next, current, algorithms));
        current = issuer.ok_or(CertificateError::UnknownIssuer)?;
    }
    Err(CertificateError::UnknownIssuer)
}

/// Matches the host as libpq does. The Common Name counts only if no alternative name has the host's type.
pub(super) fn has_name(leaf: &Certificate, name: &ServerName<'_>) -> bool {
    let host = name.to_str();
    let address = host.parse().ok().map(|address| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    });
    let Ok(alternatives) = leaf.tbs_certificate.get::<SubjectAltName>() else { return false };
    let mut uses_common_name = true;
    for alternative in alternatives.iter().flat_map(|(_, names)| &names.0) {
        match alternative {
            GeneralName::DnsName(pattern) if matches_host(pattern.as_bytes(), &host) => return true,
            GeneralName::IpAddress(octets) if address.as_deref() == Some(octets.as_bytes()) => return true,
            GeneralName::DnsName(_) if address.is_none() => uses_common_name = false,
            GeneralName::IpAddress(_) if address.is_some() => uses_common_name = false,
            _ => {}
        }
    }
    let mut attributes = leaf.tbs_certificate.subject.0.iter().flat_map(|part| part.0.iter());
    let common_name = attributes.find(|attribute| attribute.oid == rfc4519::CN);
    uses_common_name && common_name.is_some_and(|attribute| matches_host(attribute.value.value(), &host))
}

pub(super) fn has_signed(
    signer: &Certificate,
    algorithm: &dyn SignatureVerificationAlgorithm,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = &signer.tbs_certificate.subject_public_key_info;
    is_algorithm(&key.algorithm, &algorithm.public_key_alg_id())
        && algorithm.verify_signature(key.subject_public_key.raw_bytes(), message, signature).is_ok()
}

fn matches_host(pattern: &[u8], host: &str) -> bool {
    match (pattern.strip_prefix(b"*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => !domain.is_empty() && domain.eq_ignore_ascii_case(rest.as_bytes()),
        _ => pattern.eq_ignore_ascii_case(host.as_bytes()),
    }
}

fn check_usable(certificate: &Certificate, now: UnixTime) -> Result<(), CertificateError> {
    let fields = &certificate.tbs_certificate;
    check_validity(certificate, now)?;
    let handled = [BasicConstraints::OID, KeyUsage::OID, ExtendedKeyUsage::OID, SubjectAltName::OID];
    for extension in fields.extensions.iter().flatten() {
        if extension.extn_id == NameConstraints::OID || (extension.critical && !handled.contains(&extension.extn_id)) {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
    }
    match fields.get::<ExtendedKeyUsage>() {
        Ok(None) => Ok(()),
        Ok(Some((_, purposes))) if purposes.0.contains(&rfc5280::ID_KP_SERVER_AUTH) => Ok(()),
        _ => Err(CertificateError::InvalidPurpose),
    }
}

/// Whether it is a CA that allows `depth` intermediates below it.
fn is_authority(certificate: &Certificate, depth: u8) -> bool {
    let Ok(Some((_, constraints))) = certificate.tbs_certificate.get::<BasicConstraints>() else { return false };
    constraints.ca && constraints.path_len_constraint.is_none_or(|limit| depth <= limit)
}

/// Version 1 has no extensions with which a root could declare itself a CA.
fn is_version_1_root(certificate: &Certificate) -> bool {
    let fields = &certificate.tbs_certificate;
    fields.version == Version::V1 && fields.subject == fields.issuer
}

fn has_issued(issuer: &Certificate, certificate: &Certificate, algorithms: Algorithms<'_>) -> bool {
    let fields = &certificate.tbs_certificate;
    let (Ok(message), Ok(usage)) = (fields.to_der(), issuer.tbs_certificate.get::<KeyUsage>()) else { return false };
    issuer.tbs_certificate.subject == fields.issuer
        && usage.is_none_or(|(_, usage)| usage.key_cert_sign())
        && algorithms.iter().any(|algorithm| {
            is_algorithm(&fields.signature, &algorithm.signature_alg_id())
                && has_signed(issuer, *algorithm, &message, certificate.signature.raw_bytes())
        })
}

fn is_algorithm(identifier: &AlgorithmIdentifierOwned, encoded: &[u8]) -> bool {
    let mut bytes = Vec::new();
    identifier.encode_value(&mut bytes).is_ok() && bytes == encoded
}
