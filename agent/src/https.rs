//! HTTPS: the handshake of new connections, and the certificate's reload and expiry.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use orch_config::HttpsConfig;
use orch_failure::ErrorChain;
use orch_http::OpenConnection;
use orch_tls::{ApiCertificate, ReloadableCertificate};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tracing::field::display;
use tracing::{error, info};

use super::expiry::{self, Expiry};
use super::{metrics, refusal};

/// First byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// The HTTPS side of the agent's HTTP port.
#[derive(Debug)]
pub(super) struct Https {
    certificate: ReloadableCertificate,
    /// Whether other machines must use it even for requests that need no token.
    is_required: bool,
    handshake_timeout: Option<Duration>,
    expiry: Expiry,
}

impl Https {
    /// Reads the certificate. An expired certificate is served as well, because the agent also runs tasks.
    pub(super) fn load(config: &HttpsConfig) -> anyhow::Result<Self> {
        let certificate = ReloadableCertificate::load(&config.files)?;
        Ok(Self {
            certificate,
            is_required: config.is_required,
            handshake_timeout: config.handshake_timeout,
            expiry: Expiry::new("HTTPS"),
        })
    }

    /// The receiver of the built-in CA's certificates, if the configuration names no files.
    pub(super) fn issued(&self) -> Option<Arc<ApiCertificate>> {
        self.certificate.issued()
    }

    /// Reads the certificate again. After an error, the old one stays in use.
    pub(super) fn reload(&self, config: &HttpsConfig) {
        match self.certificate.reload(&config.files, Timestamp::now()) {
            Ok(()) => {
                let not_after = self.certificate.info().map(|info| display(info.not_after));
                info!(not_after, "HTTPS certificate reloaded");
            }
            Err(error) => {
                let error = ErrorChain(&error).to_string();
                error!(error, "cannot reload the HTTPS certificate; keeping the old one");
            }
        }
        self.check_dates(Timestamp::now());
    }

    /// Logs when the end of a file's certificate comes near, until the task is dropped. The others are renewed.
    pub(super) async fn watch_dates(&self) {
        loop {
            let now = Timestamp::now();
            self.check_dates(now);
            let pause = self.certificate.info().map(|info| expiry::until_next_check(info.not_after, now));
            tokio::time::sleep(pause.unwrap_or(expiry::CHECK_INTERVAL)).await;
        }
    }

    fn check_dates(&self, now: Timestamp) {
        let Some(info) = self.certificate.info() else { return };
        metrics::https_certificate_end(info.not_after);
        self.expiry.check(&info, self.certificate.check_validity(now), now);
    }

    /// Finishes the TLS handshake of a new connection. `None` if it was refused.
    ///
    /// Plain HTTP is accepted within this machine, unless clients need a certificate.
    pub(super) async fn open(&self, stream: TcpStream, is_local: bool) -> io::Result<Option<OpenConnection>> {
        let opened = async {
            if !begins_with_tls(&stream).await? {
                if (is_local || !self.is_required) && !self.certificate.needs_client_certificate() {
                    return Ok(Ok(OpenConnection::Plain(stream)));
                }
                return Ok(Err((None, stream)));
            }
            let handshake = TlsAcceptor::from(self.certificate.config()).accept(stream).into_fallible().await;
            Ok(handshake
                .map(|stream| OpenConnection::Tls(Box::new(stream)))
                .map_err(|(error, stream)| (Some(error), stream)))
        };
        let opened: io::Result<_> = match self.handshake_timeout {
            Some(timeout) => tokio::time::timeout(timeout, opened).await?,
            None => opened.await,
        };
        match opened? {
            Ok(connection) => Ok(Some(connection)),
            Err((None, stream)) => {
                let text = "this agent speaks HTTPS here: use https:// instead of http://";
                refusal::respond(stream, "400 Bad Request", text).await;
                Ok(None)
            }
            Err((Some(error), stream)) => {
                // The handshake has sent an alert, which says why.
                refusal::close(stream).await;
                Err(error)
            }
        }
    }
}

/// Waits for the first byte of a connection, and leaves it unread.
pub(super) async fn begins_with_tls(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    Ok(stream.peek(&mut first).await? == 1 && first[0] == TLS_HANDSHAKE)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use orch_tls::create::{AuthorityRequest, Subject, authority};
    use orch_tls::{CertificateSource, HttpsFiles};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);

    /// Serves a certificate that ends in 100 days.
    fn https(dir: &std::path::Path, handshake_timeout: Option<Duration>) -> Https {
        let request =
            AuthorityRequest { subject: Subject::default(), valid_for: 100 * DAY, permitted_domains: Vec::new() };
        let created = authority(&request, SystemTime::now()).unwrap();
        let certificate = dir.join("cert.pem");
        let key = dir.join("key.pem");
        std::fs::write(&certificate, &created.certificate).unwrap();
        std::fs::write(&key, created.key.as_str()).unwrap();
        let files = HttpsFiles { source: CertificateSource::Files { certificate, key }, ..HttpsFiles::default() };
        Https::load(&HttpsConfig { files, is_required: true, handshake_timeout }).unwrap()
    }

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (client, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn plain_http_is_served_on_loopback_and_gets_an_explanation_elsewhere() {
        let dir = tempfile::tempdir().unwrap();
        let https = https(dir.path(), None);
        let (mut client, stream) = pair().await;
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        assert!(matches!(https.open(stream, true).await.unwrap(), Some(OpenConnection::Plain(_))));

        let (mut client, stream) = pair().await;
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        let mut response = String::new();
        let (opened, read) = tokio::join!(https.open(stream, false), async {
            client.read_to_string(&mut response).await.unwrap();
            drop(client);
        });
        assert!(opened.unwrap().is_none());
        let () = read;
        assert!(
            response.starts_with("HTTP/1.1 400 ") && response.ends_with("use https:// instead of http://\n"),
            "{response}"
        );
    }

    #[tokio::test]
    async fn a_silent_connection_is_closed_after_the_timeout() {
        let dir = tempfile::tempdir().unwrap();
        let https = https(dir.path(), Some(Duration::from_millis(50)));
        let (_client, stream) = pair().await;
        assert_eq!(https.open(stream, true).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        // So is one that begins a handshake and goes silent.
        let (mut client, stream) = pair().await;
        client.write_all(&[TLS_HANDSHAKE, 3, 1, 2, 0]).await.unwrap();
        assert_eq!(https.open(stream, true).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
