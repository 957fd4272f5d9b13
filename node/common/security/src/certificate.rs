//! Creates a CA and the members' certificate, and reads certificates. All are in PEM format, with keys on P-256.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::SystemTime;

use jiff::{SignedDuration, Timestamp};
pub use rcgen::Error;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use x509_parser::extensions::GeneralName;

/// Certificates are valid from so long ago, because clocks differ.
const SKEW: SignedDuration = SignedDuration::from_hours(1);

#[derive(Clone, PartialEq, Eq)]
pub struct Pair {
    pub certificate: String,
    pub key: String,
}

impl Pair {
    /// A new CA. `name` must differ from those of earlier ones, because OpenSSL finds issuers by name.
    pub fn authority(name: &str, now: Timestamp, lifetime: SignedDuration) -> Result<Self, Error> {
        let mut params = params(Vec::new(), name, now, lifetime)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        Ok(Self { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() })
    }

    /// A certificate of this CA for servers and clients. `names`: DNS names and addresses.
    pub fn issue(
        &self,
        names: &BTreeSet<String>,
        now: Timestamp,
        lifetime: SignedDuration,
    ) -> Result<Self, Error> {
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&self.key)?)?;
        let mut params = params(names.iter().cloned().collect(), "Quartet member", now, lifetime)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        // Python 3.13 refuses certificates without it.
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        Ok(Self { certificate: params.signed_by(&key, &issuer)?.pem(), key: key.serialize_pem() })
    }
}

fn params(
    names: Vec<String>,
    subject: &str,
    now: Timestamp,
    lifetime: SignedDuration,
) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, subject);
    let after = |duration| SystemTime::from(now.checked_add(duration).unwrap_or(now)).into();
    (params.not_before, params.not_after) = (after(-SKEW), after(lifetime));
    Ok(params)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    pub subject: String,
    pub issuer: String,
    pub names: BTreeSet<String>,
    pub expires: Timestamp,
}

/// Reads the first certificate.
pub fn read(pem: &str) -> Option<Facts> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let names = certificate.subject_alternative_name().ok()?;
    let names = names.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => Some(IpAddr::from(<[u8; 4]>::try_from(*bytes).ok()?).to_string()),
        _ => None,
    });
    Some(Facts {
        subject: certificate.subject().to_string(),
        issuer: certificate.issuer().to_string(),
        names: names.collect(),
        expires: Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()?,
    })
}
