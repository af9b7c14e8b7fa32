//! A broker's certificate, checked against authorities that its owner made: with `--ca`.
//!
//! What rustls accepts is accepted. Beside that, three kinds of certificate are in use on many small
//! sites, which OpenSSL and `mosquitto_pub` take and rustls does not:
//!
//! | certificate | accepted if |
//! |---|---|
//! | the broker's own, given as its authority | it is byte for byte in the file |
//! | without a subjectAltName | its common name is the host |
//! | of X.509 version 1, as in mosquitto-tls(7) | signed by an authority in the file, and the same |
//!
//! Name, time and the proof that the broker holds the key are checked in each case. None of it holds for
//! an authority that the system trusts too: those issue no such certificates, so one that is shown did
//! not come from them.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use tokio_rustls::rustls::pki_types::{
    CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, InconsistentKeys, SignatureScheme,
};
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate, X509Version};

#[derive(Debug)]
pub(crate) struct OwnAuthorities {
    strict: Arc<WebPkiServerVerifier>,
    /// Those of the file.
    authorities: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl OwnAuthorities {
    /// Extends `strict`, which must trust exactly these authorities.
    pub(crate) fn new(
        strict: Arc<WebPkiServerVerifier>,
        authorities: Vec<CertificateDer<'static>>,
    ) -> Self {
        Self {
            strict,
            authorities,
            algorithms: crate::tls::provider().signature_verification_algorithms,
        }
    }

    /// Whether the certificate is trusted although rustls refused it for `refusal`. Its name is still to
    /// be checked.
    fn is_trusted(
        &self,
        certificate: &X509Certificate<'_>,
        der: &CertificateDer<'_>,
        refusal: &Error,
        now: ASN1Time,
    ) -> bool {
        if self.authorities.iter().any(|own| own == der) {
            return true;
        }
        match refusal {
            // The name is looked at last: the signatures were good.
            Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            ) => !self.is_public(),
            _ if certificate.version() == X509Version::V1 => {
                self.has_signed(certificate, now) && !self.is_public()
            }
            // OpenSSL marks what it signs as an authority unless it is told otherwise.
            _ if certificate.is_ca() => {
                is_for_servers(certificate)
                    && self.has_signed(certificate, now)
                    && !self.is_public()
            }
            _ => false,
        }
    }

    /// Whether one of the authorities has itself signed it.
    fn has_signed(&self, certificate: &X509Certificate<'_>, now: ASN1Time) -> bool {
        let algorithm = &certificate.signature_algorithm.algorithm;
        if [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(algorithm) {
            return false;
        }
        self.authorities.iter().any(|own| {
            X509Certificate::from_der(own).is_ok_and(|(_, authority)| {
                let may_sign = authority.version() == X509Version::V1 || authority.is_ca();
                // What these allow is not checked here.
                let is_bound = !matches!(authority.name_constraints(), Ok(None));
                may_sign
                    && !is_bound
                    && authority.subject() == certificate.issuer()
                    && authority.validity().is_valid_at(now)
                    && certificate
                        .verify_signature(Some(authority.public_key()))
                        .is_ok()
            })
        })
    }

    /// Whether the system trusts one of the authorities as well.
    fn is_public(&self) -> bool {
        static PUBLIC: OnceLock<HashSet<CertificateDer<'static>>> = OnceLock::new();
        let public = PUBLIC.get_or_init(|| {
            let native = rustls_native_certs::load_native_certs();
            native.certs.into_iter().collect()
        });
        self.authorities.iter().any(|own| public.contains(own))
    }
}

/// Whether a certificate may be a server's, as far as it says what it is for.
fn is_for_servers(certificate: &X509Certificate<'_>) -> bool {
    match certificate.extended_key_usage() {
        Ok(None) => true,
        Ok(Some(usage)) => usage.value.any || usage.value.server_auth,
        Err(_) => false,
    }
}

impl ServerCertVerifier for OwnAuthorities {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let refusal = match self.strict.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        ) {
            Ok(verified) => return Ok(verified),
            Err(refusal) => refusal,
        };
        let Ok((_, certificate)) = X509Certificate::from_der(end_entity) else {
            return Err(refusal);
        };
        let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let Ok(now) = ASN1Time::from_timestamp(seconds) else {
            return Err(refusal);
        };
        if !self.is_trusted(&certificate, end_entity, &refusal, now) {
            return Err(refusal);
        }
        let validity = certificate.validity();
        if now < validity.not_before {
            return Err(CertificateError::NotValidYet.into());
        }
        if now > validity.not_after {
            return Err(CertificateError::Expired.into());
        }
        match names(&certificate, end_entity, server_name) {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(CertificateError::NotValidForName.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(parsed) = version_1(certificate) else {
            return self
                .strict
                .verify_tls12_signature(message, certificate, signed);
        };
        let key = &parsed.public_key().subject_public_key.data;
        let mapping = self.algorithms.mapping.iter();
        let mut possible = mapping
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, algorithms)| *algorithms);
        let is_valid = possible.any(|algorithm| {
            let verified = algorithm.verify_signature(key, message, signed.signature());
            verified.is_ok()
        });
        match is_valid {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match version_1(certificate) {
            None => self
                .strict
                .verify_tls13_signature(message, certificate, signed),
            Some(parsed) => {
                let key = SubjectPublicKeyInfoDer::from(parsed.public_key().raw);
                verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
            }
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.strict.supported_verify_schemes()
    }
}

/// Checks that a client certificate belongs to its key. Unlike rustls, it also reads X.509 version 1, since it is the
/// broker that decides whether to accept the certificate.
pub(crate) fn keys_match(pair: &CertifiedKey) -> Result<(), Error> {
    match (version_1(&pair.cert[0]), pair.key.public_key()) {
        (Some(certificate), Some(key)) if certificate.public_key().raw != key.as_ref() => {
            Err(InconsistentKeys::KeyMismatch.into())
        }
        (Some(_), _) => Ok(()),
        (None, _) => pair.keys_match(),
    }
}

/// The certificate if it is of X.509 version 1, which rustls does not read.
fn version_1<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    (parsed.version() == X509Version::V1).then_some(parsed)
}

/// Whether the certificate is for this host: by its subjectAltName, and only without one by its common
/// name [RFC 6125, 6.4.4].
fn names(
    certificate: &X509Certificate<'_>,
    der: &CertificateDer<'_>,
    host: &ServerName<'_>,
) -> bool {
    match certificate.subject_alternative_name() {
        Ok(None) => {
            let host = host.to_str();
            let mut names = certificate.subject().iter_common_name();
            names.any(|name| {
                name.as_str()
                    .is_ok_and(|name| name.eq_ignore_ascii_case(&host))
            })
        }
        Ok(Some(_)) => ParsedCertificate::try_from(der)
            .is_ok_and(|parsed| verify_server_name(&parsed, host).is_ok()),
        Err(_) => false,
    }
}
