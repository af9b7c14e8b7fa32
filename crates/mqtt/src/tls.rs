//! TLS: files into a client configuration, failures into words.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{
    self, AlertDescription, CertificateError, ClientConfig, InconsistentKeys, RootCertStore,
};

use crate::input::{self, InputError, shown};
#[cfg(feature = "lenient-certificates")]
use crate::verifier::{self, OwnAuthorities};

/// Whether this build accepts the certificates that `verifier.rs` lists.
const IS_LENIENT: bool = cfg!(feature = "lenient-certificates");

/// PEM files for TLS. All `None` means the authorities that the operating system trusts and no
/// client certificate. Each may be the PEM text itself in place of a path, which no message shows.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The authority that signed the broker's certificate; only it is trusted then.
    pub ca: Option<PathBuf>,
    /// Our certificate, followed by its intermediates; needs `key`.
    pub certificate: Option<PathBuf>,
    /// Our private key: PKCS#8, PKCS#1 or SEC1, not encrypted; needs `certificate`.
    pub key: Option<PathBuf>,
}

impl fmt::Debug for TlsFiles {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("TlsFiles")
            .field("ca", &self.ca.as_deref().map(shown))
            .field("certificate", &self.certificate.as_deref().map(shown))
            .field("key", &self.key.as_deref().map(shown))
            .finish()
    }
}

/// An error in loading a TLS file. Its message names the file and suggests a fix.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The file cannot be read.
    #[error(transparent)]
    Unreadable(#[from] InputError),
    /// The file holds no certificate.
    #[error("{} holds no PEM certificate; it needs a `BEGIN CERTIFICATE` section", path.display())]
    NotACertificate {
        /// The file.
        path: PathBuf,
    },
    /// The file contains a truncated or malformed PEM section.
    #[error(
        "{} holds a damaged PEM section: {detail}; copy the file again, with its `BEGIN` and `END` lines",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        detail: &'static str,
    },
    /// The certificate is in OpenSSL's own format with trust settings, which is not supported.
    #[error(
        "{} holds a `BEGIN TRUSTED CERTIFICATE` section, which only OpenSSL reads; \
         write it anew: openssl x509 -in OLD -out NEW",
        path.display()
    )]
    OpensslTrust {
        /// The file.
        path: PathBuf,
    },
    /// The file holds no private key that we can use.
    #[error(
        "{} holds no PEM private key; it needs an unencrypted `BEGIN PRIVATE KEY` section \
         (for an encrypted one: openssl pkey -in KEY -out PLAIN)",
        path.display()
    )]
    NotAKey {
        /// The file.
        path: PathBuf,
    },
    /// Certificate and key belong to different pairs.
    #[error(
        "the key {} does not belong to the certificate {}; give the pair that was issued together",
        key.display(), certificate.display()
    )]
    KeyMismatch {
        /// The certificate's file.
        certificate: PathBuf,
        /// The key's file.
        key: PathBuf,
    },
    /// The client certificate needs the Cargo feature `lenient-certificates`, which this build lacks.
    #[error(
        "{} is an X.509 version 1 certificate, which this build cannot read; enable the Cargo feature \
         `lenient-certificates` of raft-over-mqtt, or issue it anew with a subjectAltName",
        path.display()
    )]
    LenientCertificatesDisabled {
        /// The certificate's file.
        path: PathBuf,
    },
    /// An argument is an empty string.
    #[error("`{0}` is empty: give the path of a PEM file, or its content, or leave it out")]
    Empty(&'static str),
    /// A certificate was given without its key, or a key without its certificate.
    #[error("a client certificate needs both files: the certificate and its key")]
    Incomplete,
    /// No CA file was given, and the system has no trusted certificate authorities.
    #[error("this system has no trusted certificate authorities; name the broker's CA file")]
    NoAuthorities,
    /// The TLS library rejected the certificate or key.
    #[error("cannot use {}: {source}", path.display())]
    Unusable {
        /// The file at fault, as far as can be told.
        path: PathBuf,
        /// The error from the TLS library.
        source: rustls::Error,
    },
}

/// Why a TLS connection to the broker failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsFault {
    /// The broker's certificate is for another host.
    #[error(
        "the broker's certificate is not valid for the host name {host}; \
         connect by a name that stands in the certificate"
    )]
    WrongHostName {
        /// The name we connected to.
        host: String,
    },
    /// The broker's certificate has no subject alternative name.
    #[error(
        "the broker's certificate has no subjectAltName; give the authority that signed it (--ca, or the option `ca`), or issue it \
         anew: openssl x509 -req -in server.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 365 \
         -out server.crt -extfile <(echo subjectAltName=DNS:{host})"
    )]
    NoAlternativeName {
        /// The name we connected to.
        host: String,
    },
    /// The broker presented a CA certificate or a self-signed one.
    #[error(
        "the broker's certificate is one that signed itself; give that very certificate as the authority (--ca, or the option `ca`)"
    )]
    OwnAuthority,
    /// The broker's certificate needs the Cargo feature `lenient-certificates`, which this build lacks.
    #[error(
        "the broker's certificate has X.509 version 1, has no subjectAltName or is marked as a CA, which this \
         build refuses; enable the Cargo feature `lenient-certificates` of raft-over-mqtt and give the option \
         `ca`, or issue it anew with a subjectAltName"
    )]
    LenientCertificatesDisabled,
    /// The broker's certificate is signed by an unknown authority.
    #[error(
        "the broker's certificate is signed by an unknown authority; \
         give the certificate of that authority (--ca, or the option `ca`)"
    )]
    UnknownIssuer,
    /// The broker's certificate is expired.
    #[error(
        "the broker's certificate is expired by this machine's clock; renew it or set the clock"
    )]
    Expired,
    /// The broker's certificate is not valid yet. This machine's clock may be behind.
    #[error(
        "the broker's certificate is not yet valid by this machine's clock; set the clock if it does not \
         become right by itself"
    )]
    NotYetValid,
    /// The broker's certificate is refused for another reason.
    #[error("the broker's certificate was refused: {detail}")]
    BadCertificate {
        /// The error from the TLS library.
        detail: String,
    },
    /// The broker rejected the client certificate, or requires one and got none.
    #[error(
        "the broker refused our client certificate ({alert}); \
         give a certificate and key signed by the authority that the broker trusts"
    )]
    RefusedByBroker {
        /// The TLS alert.
        alert: String,
    },
    /// The server does not use TLS, or supports no TLS version that this client does.
    #[error("the TLS handshake failed: {detail}; check that the port is the broker's TLS port")]
    Handshake {
        /// The error from the TLS library.
        detail: String,
    },
}

/// The cryptography of all TLS connections.
#[allow(
    deprecated,
    reason = "newer rustls prefers post-quantum providers, but frames need ring anyway"
)]
pub(crate) fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// Reads the files and checks them against each other. `alpn` is the application protocol to name.
pub(crate) fn client_config(
    files: &TlsFiles,
    alpn: Option<&str>,
) -> Result<Arc<ClientConfig>, TlsError> {
    for (name, path) in [
        ("ca", &files.ca),
        ("certificate", &files.certificate),
        ("key", &files.key),
    ] {
        if path.as_ref().is_some_and(|it| it.as_os_str().is_empty()) {
            return Err(TlsError::Empty(name));
        }
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .map_err(|source| TlsError::Unusable {
            path: PathBuf::new(),
            source,
        })?;
    let builder = match &files.ca {
        None => builder.with_root_certificates(system_authorities()?),
        Some(path) => builder
            .dangerous()
            .with_custom_certificate_verifier(own_authorities(path)?),
    };
    let mut config = match (&files.certificate, &files.key) {
        (None, None) => builder.with_no_client_auth(),
        (Some(certificate), Some(key)) => {
            builder.with_client_cert_resolver(Arc::new(key_pair(certificate, key)?))
        }
        _ => return Err(TlsError::Incomplete),
    };
    config.alpn_protocols = alpn
        .map(|name| name.as_bytes().to_vec())
        .into_iter()
        .collect();
    Ok(Arc::new(config))
}

/// The fault in the TLS set-up that an I/O error shows, if any.
pub(crate) fn fault(error: &io::Error, host: &str) -> Option<TlsFault> {
    let error = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    Some(match error {
        // The other side is in trouble or shutting down, or bytes were damaged on the way.
        rustls::Error::DecryptError
        | rustls::Error::AlertReceived(
            AlertDescription::InternalError
            | AlertDescription::CloseNotify
            | AlertDescription::UserCanceled
            | AlertDescription::BadRecordMac,
        ) => return None,
        rustls::Error::InvalidCertificate(error) => match certificate_fault(error, host) {
            // Their remedy, the option `ca`, works only with the lenient verifier.
            TlsFault::NoAlternativeName { .. } | TlsFault::OwnAuthority if !IS_LENIENT => {
                TlsFault::LenientCertificatesDisabled
            }
            fault => fault,
        },
        rustls::Error::AlertReceived(alert) if is_about_our_certificate(*alert) => {
            TlsFault::RefusedByBroker {
                alert: in_words(&format!("{alert:?}")),
            }
        }
        other => TlsFault::Handshake {
            detail: in_words(&other.to_string()),
        },
    })
}

/// The library's names of things, as in `received fatal alert: HandshakeFailure`, as people write them.
fn in_words(text: &str) -> String {
    let mut words = String::new();
    let mut before = ' ';
    for letter in text.chars() {
        let begins_word = before.is_lowercase() && letter.is_uppercase();
        if begins_word {
            words.push(' ');
        }
        words.extend(letter.to_lowercase());
        before = letter;
    }
    words
}

fn certificate_fault(error: &CertificateError, host: &str) -> TlsFault {
    match error {
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            let host = host.to_owned();
            TlsFault::NoAlternativeName { host }
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            TlsFault::WrongHostName {
                host: host.to_owned(),
            }
        }
        CertificateError::UnknownIssuer => TlsFault::UnknownIssuer,
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => TlsFault::Expired,
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            TlsFault::NotYetValid
        }
        // A CA of the same name but another key.
        CertificateError::BadSignature => TlsFault::UnknownIssuer,
        CertificateError::Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::UnsupportedCertVersion) => TlsFault::NoAlternativeName {
                host: host.to_owned(),
            },
            Some(webpki::Error::CaUsedAsEndEntity) => TlsFault::OwnAuthority,
            _ => TlsFault::BadCertificate {
                detail: in_words(&other.to_string()),
            },
        },
        other => TlsFault::BadCertificate {
            detail: in_words(&other.to_string()),
        },
    }
}

/// OpenSSL answers a missing certificate with `handshake_failure` under TLS 1.2.
fn is_about_our_certificate(alert: AlertDescription) -> bool {
    matches!(
        alert,
        AlertDescription::CertificateRequired
            | AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA
            | AlertDescription::AccessDenied
            | AlertDescription::HandshakeFailure
    )
}

fn system_authorities() -> Result<RootCertStore, TlsError> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    match store.is_empty() {
        true => Err(TlsError::NoAuthorities),
        false => Ok(store),
    }
}

fn own_authorities(path: &Path) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    let unusable = |source| TlsError::Unusable {
        path: shown(path),
        source,
    };
    let authorities = certificates(path)?;
    let mut store = RootCertStore::empty();
    for certificate in &authorities {
        store.add(certificate.clone()).map_err(unusable)?;
    }
    let strict = WebPkiServerVerifier::builder_with_provider(store.into(), provider().into())
        .build()
        .map_err(|error| unusable(rustls::Error::General(error.to_string())))?;
    Ok(cfg_select! {
        feature = "lenient-certificates" => Arc::new(OwnAuthorities::new(strict, authorities)),
        _ => strict,
    })
}

/// Loads the client certificate and its private key, and checks that they belong together.
fn key_pair(certificate: &Path, key: &Path) -> Result<SingleCertAndKey, TlsError> {
    let failed = |error| pair_error(certificate, key, error);
    let provider = provider();
    let signing_key = provider.key_provider.load_private_key(private_key(key)?);
    let signing_key = signing_key.map_err(failed)?;
    let pair = CertifiedKey::new(certificates(certificate)?, signing_key);
    let matches = cfg_select! {
        feature = "lenient-certificates" => verifier::keys_match(&pair),
        _ => pair.keys_match(),
    };
    match matches {
        Ok(()) | Err(rustls::Error::InconsistentKeys(InconsistentKeys::Unknown)) => Ok(pair.into()),
        Err(error) => Err(failed(error)),
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let pem = input::read_pem(path)?;
    // Left out without a word, it would be missed when a broker comes with it.
    if pem.contains("-----BEGIN TRUSTED CERTIFICATE-----") {
        return Err(TlsError::OpensslTrust { path: shown(path) });
    }
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<_, pem::Error>>()
        .map_err(|error| damaged(path, &error))?;
    if certificates.is_empty() {
        return Err(TlsError::NotACertificate { path: shown(path) });
    }
    Ok(certificates)
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let pem = input::read_pem(path)?;
    PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| match error {
        // An encrypted one has lines of its own in its section.
        pem::Error::MissingSectionEnd { .. } => damaged(path, &error),
        _ => TlsError::NotAKey { path: shown(path) },
    })
}

/// What the library says of a section holds a part of it, which may be a key.
fn damaged(path: &Path, error: &pem::Error) -> TlsError {
    TlsError::Damaged {
        path: shown(path),
        detail: match error {
            pem::Error::MissingSectionEnd { .. } => "its end is missing",
            pem::Error::IllegalSectionStart { .. } => "its first line is cut off",
            _ => "it holds what is no base64",
        },
    }
}

fn pair_error(certificate: &Path, key: &Path, error: rustls::Error) -> TlsError {
    match error {
        rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => TlsError::KeyMismatch {
            certificate: shown(certificate),
            key: shown(key),
        },
        rustls::Error::InvalidCertificate(CertificateError::Other(other))
            if !IS_LENIENT
                && let Some(webpki::Error::UnsupportedCertVersion) = other.0.downcast_ref() =>
        {
            TlsError::LenientCertificatesDisabled {
                path: shown(certificate),
            }
        }
        rustls::Error::InvalidCertificate(_) => TlsError::NotACertificate {
            path: shown(certificate),
        },
        source => TlsError::Unusable {
            path: shown(key),
            source,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::Certificates;

    /// Each form that hides one of two authorities from a reader of lines.
    #[test]
    fn no_authority_of_a_bundle_is_left_out() {
        let dir = testkit::temp_dir();
        let [one, two] = ["one", "two"].map(|name| {
            let own = dir.path().join(name);
            std::fs::create_dir(&own).unwrap();
            std::fs::read_to_string(Certificates::generate(&own).ca).unwrap()
        });
        let plain = format!("{one}{two}");
        let bundle = dir.path().join("bundle.pem");
        for form in [
            plain.clone(),
            format!("\u{feff}{plain}"),
            format!("{one}\u{feff}{two}"),
            format!("{}{two}", one.trim_end()),
            plain.replace('\n', "\r\n"),
            plain.replace("-----BEGIN", "  -----BEGIN"),
        ] {
            std::fs::write(&bundle, &form).unwrap();
            assert_eq!(certificates(&bundle).unwrap().len(), 2, "{form:?}");
        }
        let trusted = format!("{one}{}", two.replace("CERTIFICATE", "TRUSTED CERTIFICATE"));
        let cut = &plain[..plain.len() - 40];
        for (text, word) in [
            (trusted.as_bytes(), "openssl x509"),
            (cut.as_bytes(), "its end is missing"),
            (b"\x30\x82\x01\x0a\x02\x82", "-inform der"),
        ] {
            std::fs::write(&bundle, text).unwrap();
            let message = own_authorities(&bundle).unwrap_err().to_string();
            assert!(
                message.contains(word) && message.contains("bundle.pem"),
                "{message}"
            );
        }
    }

    #[test]
    fn pem_text_is_taken_in_place_of_a_path_and_never_shown() {
        let dir = testkit::temp_dir();
        let certificates = Certificates::generate(dir.path());
        let (good, other) = (certificates.client("good"), certificates.client("other"));
        let [ca, certificate, key, wrong] =
            [certificates.ca, good.certificate, good.key, other.key]
                .map(|path| std::fs::read_to_string(path).unwrap());
        let files = |ca: &str, certificate: &str, key: &str| TlsFiles {
            ca: Some(ca.into()),
            certificate: Some(certificate.into()),
            key: Some(key.into()),
        };
        assert!(client_config(&files(&ca, &certificate, &key), None).is_ok());
        let without_first_line = key.split_once('\n').unwrap().1;
        for (files, why) in [
            (files(&ca, &certificate, &wrong), "does not belong"),
            (files(&key, &certificate, &key), "holds no PEM certificate"),
            (files(&ca, &key, &key), "holds no PEM certificate"),
            (files(&ca, &certificate, &key[..150]), "its end is missing"),
            (
                files(&ca, &certificate, without_first_line),
                "in place of its path",
            ),
        ] {
            let error = client_config(&files, None).unwrap_err();
            let said = format!("{error} {error:?} {files:?}");
            assert!(said.contains(why), "{said}");
            for line in key
                .lines()
                .chain(wrong.lines())
                .filter(|line| !line.starts_with('-'))
            {
                assert!(!said.contains(line), "{said}");
            }
        }
    }

    #[test]
    fn each_bad_file_is_named_with_what_is_wrong_with_it() {
        let dir = testkit::temp_dir();
        let certificates = Certificates::generate(dir.path());
        let (good, other) = (certificates.client("good"), certificates.client("other"));
        let text = dir.path().join("notes.txt");
        std::fs::write(&text, "not PEM").unwrap();
        let files = |ca: &Path, certificate: &Path, key: &Path| TlsFiles {
            ca: Some(ca.to_owned()),
            certificate: Some(certificate.to_owned()),
            key: Some(key.to_owned()),
        };
        let missing = dir.path().join("missing.pem");
        let (ca, pair) = (&certificates.ca, (&good.certificate, &good.key));
        assert!(client_config(&files(ca, pair.0, pair.1), None).is_ok());
        let table = [
            (
                files(&missing, pair.0, pair.1),
                "missing.pem",
                "check the path",
            ),
            (
                files(&text, pair.0, pair.1),
                "notes.txt",
                "BEGIN CERTIFICATE",
            ),
            (files(ca, &text, pair.1), "notes.txt", "BEGIN CERTIFICATE"),
            (files(ca, pair.0, &text), "notes.txt", "BEGIN PRIVATE KEY"),
            (files(ca, pair.0, pair.0), "good.pem", "BEGIN PRIVATE KEY"),
            (
                files(ca, pair.0, &other.key),
                "other.key.pem",
                "does not belong",
            ),
            (
                files(ca, pair.1, pair.1),
                "good.key.pem",
                "BEGIN CERTIFICATE",
            ),
            (
                files(dir.path(), pair.0, pair.1),
                "cannot read",
                "check the path",
            ),
        ];
        for (files, file, advice) in table {
            let message = client_config(&files, None).unwrap_err().to_string();
            assert!(
                message.contains(file) && message.contains(advice),
                "{message}"
            );
        }
        let half = TlsFiles {
            certificate: Some(good.certificate.clone()),
            ca: Some(ca.clone()),
            key: None,
        };
        assert!(matches!(
            client_config(&half, None),
            Err(TlsError::Incomplete)
        ));
    }
}
