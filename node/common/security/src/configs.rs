//! The settings of rustls. They are replaced as a whole, so that no session of an earlier CA can be resumed.

use std::sync::Arc;

use quartet_client::security::{CA, CERTIFICATE, KEY, PUBLIC_CERTIFICATE, PUBLIC_KEY};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig, SignatureScheme};

use crate::Pem;

const PROTOCOLS: [&[u8]; 3] = [b"http/1.1", b"http/1.0", b"postgresql"];

#[derive(Clone)]
pub(crate) struct Configs {
    pub(crate) for_clients: Arc<ServerConfig>,
    /// A certificate is optional in the handshake, because probes share some ports with members.
    pub(crate) for_members: Arc<ServerConfig>,
    pub(crate) to_members: Arc<ClientConfig>,
}

impl Configs {
    pub(crate) fn new(pem: &Pem) -> Result<Self, String> {
        let roots = Arc::new(roots(&pem.ca).map_err(|why| format!("{CA}: {why}"))?);
        let member = pair(&pem.member).map_err(|why| format!("{CERTIFICATE} and {KEY}: {why}"))?;
        let public =
            pair(&pem.public).map_err(|why| format!("{PUBLIC_CERTIFICATE} and {PUBLIC_KEY}: {why}"))?;
        let own = Arc::new(SingleCertAndKey::from(Arc::clone(&member)));
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
        let clients = clients.allow_unauthenticated().build().map_err(|error| format!("{CA}: {error}"))?;
        let server = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let server = server.map_err(|error| error.to_string())?;
        let mut for_clients =
            server.clone().with_no_client_auth().with_cert_resolver(Arc::new(ByName { public, member }));
        for_clients.alpn_protocols = PROTOCOLS.map(Vec::from).into();
        let for_members = server.with_client_cert_verifier(clients).with_cert_resolver(own.clone());
        let to_members = client()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyMember { roots, provider: provider() }))
            .with_client_cert_resolver(own);
        Ok(Self {
            for_clients: for_clients.into(),
            for_members: for_members.into(),
            to_members: to_members.into(),
        })
    }
}

pub(crate) fn client() -> Result<rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier>, String> {
    let builder = ClientConfig::builder_with_provider(provider());
    builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())
}

#[expect(deprecated, reason = "the other provider would add a second library of cryptography")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

pub(crate) fn roots(pem: &str) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem)? {
        roots.add(certificate).map_err(|error| error.to_string())?;
    }
    Ok(roots)
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    all.ok().filter(|all| !all.is_empty()).ok_or_else(|| "there is no certificate in PEM format".to_owned())
}

/// Checks that a server can use this certificate with this key.
pub fn check_pair(certificate: &str, key: &str) -> Result<(), String> {
    pair(&format!("{certificate}\n{key}")).map(drop)
}

fn pair(pem: &str) -> Result<Arc<CertifiedKey>, String> {
    let chain = certificates(pem)?;
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes());
    let key = key.map_err(|_| "there is no private key in PEM format, or it has a password")?;
    CertifiedKey::from_der(chain, key, &provider()).map(Arc::new).map_err(|error| match error {
        Error::InconsistentKeys(_) => "the key does not belong to the first certificate".to_owned(),
        other => {
            format!("{other}; use X.509 version 3 with RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519")
        }
    })
}

/// Shows the public certificate, unless only that of the members has the name that the client asks for.
#[derive(Debug)]
struct ByName {
    public: Arc<CertifiedKey>,
    member: Arc<CertifiedKey>,
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let has_name = |pair: &CertifiedKey| {
            let parsed = ParsedCertificate::try_from(pair.cert.first()?).ok()?;
            verify_server_name(&parsed, &ServerName::try_from(hello.server_name()?).ok()?).ok()
        };
        let is_inside = has_name(&self.public).is_none() && has_name(&self.member).is_some();
        Some(Arc::clone(if is_inside { &self.member } else { &self.public }))
    }
}

/// Accepts every certificate of the CA, whatever its names: members are also reached by the addresses of their pods.
#[derive(Debug)]
struct AnyMember {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for AnyMember {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (parsed, algorithms) = (certificate.try_into()?, self.provider.signature_verification_algorithms);
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, chain, now, algorithms.all)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
