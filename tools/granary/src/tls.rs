//! TLS: a host's certificate, and the roots that the command line and the trace exporter trust.

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use clap::Args;
use granary_host::http::TlsFiles;
use granary_host::text_file;
use rustls::CertificateError::{BadSignature, UnknownIssuer};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::Deserialize;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

/// Read only for an https:// URL, because it takes some milliseconds.
static SYSTEM_ROOTS: LazyLock<Vec<CertificateDer<'static>>> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs);

/// TLS
#[derive(Args, Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct Tls {
    /// Serve HTTPS with this PEM certificate chain; it is read again on SIGHUP
    #[arg(id = "tls-cert", long, env = "GRANARY_TLS_CERT", value_name = "FILE")]
    cert: Option<PathBuf>,
    /// PEM private key of --tls-cert
    #[arg(id = "tls-key", long, env = "GRANARY_TLS_KEY", value_name = "FILE")]
    key: Option<PathBuf>,
}

impl Tls {
    /// The files that the flags name, or else the settings of the file.
    pub(crate) fn files(self, file: Tls) -> Result<Option<TlsFiles>, String> {
        match (self.cert.or(file.cert), self.key.or(file.key)) {
            (Some(certificate), Some(key)) => Ok(Some(TlsFiles { certificate, key })),
            (Some(_), None) => Err("--tls-cert requires --tls-key, which may name the same file".to_owned()),
            (None, Some(_)) => Err("--tls-key requires --tls-cert".to_owned()),
            (None, None) => Ok(None),
        }
    }
}

/// The TLS settings for requests to `url`: the system's roots and those in `ca_file`.
pub(crate) fn client_config(url: &str, ca_file: Option<&Path>) -> Result<TlsConfig, String> {
    let mut roots = Vec::new();
    if url.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:")) {
        roots = ca_file.map_or(Ok(roots), read_roots)?;
        roots.extend_from_slice(&SYSTEM_ROOTS);
    }
    let roots = roots.iter().map(|root| Certificate::from_der(root).to_owned());
    Ok(TlsConfig::builder()
        .unversioned_rustls_crypto_provider(Arc::new(granary_host::tls::provider()))
        .root_certs(RootCerts::Specific(Arc::new(roots.collect())))
        .build())
}

/// Reads the certificates of `--ca-file`.
pub(crate) fn read_roots(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let invalid = |why: &dyn std::fmt::Display| format!("invalid --ca-file {}: {why}", path.display());
    let text = text_file::read_pem(path).map_err(|error| invalid(&error))?;
    let roots: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match roots {
        Ok(roots) if roots.is_empty() => Err(invalid(&"it has no `-----BEGIN CERTIFICATE-----` block")),
        Ok(roots) => Ok(roots),
        Err(_) => Err(invalid(&"a PEM block is truncated or is not valid base64")),
    }
}

/// What to do about a failed request, if it failed in the TLS handshake.
pub(crate) fn advice(error: &ureq::Error) -> Option<&'static str> {
    let cause = match error {
        ureq::Error::Rustls(cause) => cause,
        ureq::Error::Io(error) => error.get_ref()?.downcast_ref()?,
        _ => return None,
    };
    Some(match cause {
        // The second is what a trusted root of the same name gives, such as a system's own `localhost`.
        rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            "Pass the certificate of the authority that signed it with --ca-file"
        }
        rustls::Error::InvalidCertificate(why) if why.to_string().contains("CaUsedAsEndEntity") => {
            "The host presents an authority's certificate as its own; a self-signed one needs basicConstraints=CA:FALSE"
        }
        rustls::Error::InvalidCertificate(_) => "Check the name in --host, and the host's certificate",
        rustls::Error::InvalidMessage(_) => "The host does not seem to speak TLS: use http://",
        _ => "Check the host's TLS settings",
    })
}
