//! TLS on the host's port: the certificate, which can be replaced while the host serves, and the handshake.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use granary_base::text_file;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ParsedCertificate;
use rustls::{Error, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use x509_cert::Certificate;
use x509_cert::der::Decode;

use super::listener::Stream;

/// The first byte of every TLS connection.
const HANDSHAKE_RECORD: u8 = 0x16;
const HTTP_2: &[u8] = b"h2";

/// A certificate chain and its private key, as PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The host's certificate, followed by any intermediate ones.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// Which versions of HTTP a handshake offers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Offer {
    Both = 0,
    /// For a connection that gets one fixed response.
    Http1 = 1,
}

/// The outcome of a handshake.
pub(crate) enum Handshake<S> {
    Http1(Box<TlsStream<S>>),
    Http2(Box<TlsStream<S>>),
    /// The client speaks something else, most likely plain HTTP.
    Plain(S),
}

/// The certificate that is in force.
#[derive(Debug)]
pub(crate) struct Tls {
    files: TlsFiles,
    /// By [`Offer`].
    configs: RwLock<[Arc<ServerConfig>; 2]>,
    /// When a certificate of the chain first expires, in Unix seconds.
    pub(crate) expiry: AtomicU64,
}

impl Tls {
    /// Fails with a message that names the flag and the file at fault.
    pub(crate) fn open(files: &TlsFiles) -> Result<Tls, String> {
        let expiry = AtomicU64::new(0);
        Ok(Tls {
            configs: RwLock::new(files.load(&expiry)?),
            expiry,
            files: files.clone(),
        })
    }

    /// Reads the files again for new connections. If they are wrong, the previous certificate stays.
    pub(crate) fn reload(&self) -> Result<(), String> {
        let configs = self.files.load(&self.expiry)?;
        *self.configs.write().expect("no panic under this lock") = configs;
        Ok(())
    }

    /// Performs the handshake. The caller limits its time.
    pub(crate) async fn accept<S>(&self, mut stream: S, offer: Offer) -> io::Result<Handshake<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        if stream.read_u8().await? != HANDSHAKE_RECORD {
            return Ok(Handshake::Plain(stream));
        }
        let config = self.configs.read().expect("no panic under this lock")[offer as usize].clone();
        let acceptor = TlsAcceptor::from(config);
        let accept = acceptor.accept_with(stream, |tls| _ = tls.read_tls(&mut &[HANDSHAKE_RECORD][..]));
        let stream = Box::new(accept.await?);
        Ok(match stream.get_ref().1.alpn_protocol() {
            Some(HTTP_2) => Handshake::Http2(stream),
            _ => Handshake::Http1(stream),
        })
    }
}

impl TlsFiles {
    fn load(&self, expiry: &AtomicU64) -> Result<[Arc<ServerConfig>; 2], String> {
        let bad_key = |why: &str| format!("invalid --tls-key {}: {why}", self.key.display());
        let chain = read_chain(&self.certificate);
        let chain = chain.map_err(|why| format!("invalid --tls-cert {}: {why}", self.certificate.display()))?;
        let parsed = chain.iter().filter_map(|der| Certificate::from_der(der).ok());
        let ends = parsed
            .map(|it| it.tbs_certificate().validity().not_after.to_unix_duration().as_secs())
            .min();
        let key = read_key(&self.key).map_err(|why| bad_key(&why))?;
        let config = ServerConfig::builder_with_provider(Arc::new(granary_base::tls::provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports TLS 1.2 and 1.3")
            .with_no_client_auth()
            .with_single_cert(chain, key);
        let config = config.map_err(|error| match error {
            Error::InconsistentKeys(_) => bad_key(&format!(
                "it is not the key of the first certificate in {}, which must be the host's own",
                self.certificate.display()
            )),
            _ => bad_key("expected an RSA key of 2048 to 4096 bits, an ECDSA key on P-256 or P-384, or an Ed25519 key"),
        })?;
        expiry.store(ends.unwrap_or(0), Ordering::Relaxed);
        // Health checks of some balancers offer only HTTP/1.0.
        let protocols = [HTTP_2, b"http/1.1", b"http/1.0"];
        Ok([Offer::Both, Offer::Http1].map(|offer| {
            let mut config = config.clone();
            config.alpn_protocols = protocols[offer as usize..].iter().map(|name| name.to_vec()).collect();
            Arc::new(config)
        }))
    }
}

fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = text_file::read_pem(path).map_err(|error| error.to_string())?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let chain = chain.map_err(|_| "a PEM block is truncated or is not valid base64")?;
    let own = chain.first().ok_or("it has no `-----BEGIN CERTIFICATE-----` block")?;
    ParsedCertificate::try_from(own)
        .map_err(|error| format!("the first certificate is not a valid X.509 version 3 certificate ({error})"))?;
    Ok(chain)
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let text = text_file::read_pem(path).map_err(|error| error.to_string())?;
    if text.contains("ENCRYPTED PRIVATE KEY-----") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err("the key is encrypted: remove its passphrase with `openssl pkey`".to_owned());
    }
    // The parser's own error may quote a line of the key.
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes());
    key.map_err(|_| "it has no complete `-----BEGIN PRIVATE KEY-----` block".to_owned())
}

impl<S: Stream> Stream for Box<TlsStream<S>> {
    fn broken(&self) -> Option<io::Error> {
        self.get_ref().0.broken()
    }

    fn set_resets(&self, resets: bool) -> io::Result<()> {
        self.get_ref().0.set_resets(resets)
    }
}
