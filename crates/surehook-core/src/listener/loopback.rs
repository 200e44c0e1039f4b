//! A client for this process's own listener. It uses no proxy and no DNS, so it reaches nothing else.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use axum::body::{Body, Bytes};
use http::{HeaderValue, Request, Response, header};
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use surehook_outbox::model::client_identity::CertificateSummary;
use surehook_runtime::tls::{crypto_provider, pem_section};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// Opens a new connection for each request.
#[derive(Clone, Copy, Debug)]
pub struct LoopbackClient {
    /// The address that the listener is bound to.
    pub bound: SocketAddr,
    pub has_tls: bool,
}

impl LoopbackClient {
    /// Sends a request for a path, without a timeout. Fails if the listener's certificate is not valid now.
    pub async fn send(self, mut request: Request<Body>) -> io::Result<Response<Bytes>> {
        request.headers_mut().insert(header::HOST, HeaderValue::from_static("localhost"));
        let stream = TcpStream::connect(&self.addresses()[..]).await?;
        stream.set_nodelay(true)?;
        if !self.has_tls {
            return exchange(stream, request).await;
        }
        let stream = tls_connector()?.connect(ServerName::from(self.bound.ip()), stream).await?;
        #[expect(clippy::disallowed_methods, reason = "clients judge a certificate's age by the real time")]
        let now = Timestamp::now();
        check_validity(stream.get_ref().1.peer_certificates().unwrap_or_default(), now)?;
        exchange(stream, request).await
    }

    /// A container may lack IPv6 on its loopback interface.
    fn addresses(self) -> Vec<SocketAddr> {
        let at = |ip: IpAddr| SocketAddr::new(ip, self.bound.port());
        match self.bound.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => vec![at(Ipv4Addr::LOCALHOST.into())],
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => vec![at(Ipv6Addr::LOCALHOST.into()), at(Ipv4Addr::LOCALHOST.into())],
            _ => vec![self.bound],
        }
    }
}

async fn exchange(stream: impl AsyncRead + AsyncWrite + Unpin, request: Request<Body>) -> io::Result<Response<Bytes>> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
    let response = async move {
        let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        let body = axum::body::to_bytes(Body::new(body), RESPONSE_BYTES_MAX).await.map_err(io::Error::other)?;
        Ok::<_, io::Error>(Response::from_parts(head, body))
    };
    // The connection closes when the sender is dropped, and its errors reach the response.
    tokio::join!(response, connection).0
}

/// Checks the dates of the certificate and its issuer. Clients can replace the later ones with their own roots.
fn check_validity(chain: &[CertificateDer<'_>], now: Timestamp) -> io::Result<()> {
    let pem: String = chain.iter().take(2).map(|der| pem_section("CERTIFICATE", der)).collect();
    match CertificateSummary::of(&pem) {
        Some(CertificateSummary { expires_at, .. }) if expires_at < now => {
            Err(io::Error::other(format!("the TLS certificate expired at {expires_at}")))
        }
        Some(CertificateSummary { valid_from, .. }) if now < valid_from => {
            Err(io::Error::other(format!("the TLS certificate is not valid before {valid_from}")))
        }
        _ => Ok(()),
    }
}

fn tls_connector() -> io::Result<TlsConnector> {
    let provider = crypto_provider();
    let verifier = Arc::new(AnyIssuer(provider.signature_verification_algorithms));
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(io::Error::other)?.dangerous().with_custom_certificate_verifier(verifier);
    Ok(Arc::new(builder.with_no_client_auth()).into())
}

/// Accepts any name and issuer. The peer is this process, which cannot know the names and roots that its clients use.
#[derive(Debug)]
struct AnyIssuer(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyIssuer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_address_is_reached_through_loopback() {
        for (bound, expected) in [
            ("0.0.0.0:80", "[127.0.0.1:80]"),
            ("[::]:80", "[[::1]:80, 127.0.0.1:80]"),
            ("127.0.0.2:1", "[127.0.0.2:1]"),
        ] {
            let client = LoopbackClient { bound: bound.parse().unwrap(), has_tls: false };
            assert_eq!(format!("{:?}", client.addresses()), expected);
        }
    }
}
