//! User-facing explanations of TLS handshake failures.

use std::io;

use tokio_rustls::rustls::{AlertDescription, CertificateError, Error, PeerIncompatible};

const NO_CIPHER: &str = "no cipher in common with the peer. The default ciphers of Apache Mesos are insecure: set \
     LIBPROCESS_SSL_CIPHERS=ECDHE-RSA-AES128-GCM-SHA256:ECDHE-ECDSA-AES128-GCM-SHA256 on the peer";

/// Returns a user-facing explanation of a TLS failure, with a remedy where one is known.
pub fn explain(error: &io::Error) -> String {
    let Some(cause) = tls_error(error) else {
        return match error.kind() {
            io::ErrorKind::UnexpectedEof => "the peer closed the connection; it may not speak TLS".to_owned(),
            io::ErrorKind::TimedOut => {
                "the peer did not respond in time; it may be stalled, or not use TLS".to_owned()
            }
            _ => error.to_string(),
        };
    };
    let text = match cause {
        Error::PeerIncompatible(
            PeerIncompatible::NoCipherSuitesInCommon
            | PeerIncompatible::NoKxGroupsInCommon
            | PeerIncompatible::NamedGroupsExtensionRequired,
        )
        | Error::AlertReceived(AlertDescription::HandshakeFailure) => NO_CIPHER,
        Error::PeerIncompatible(
            PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::SupportedVersionsExtensionRequired,
        )
        | Error::AlertReceived(AlertDescription::ProtocolVersion) => {
            "no TLS version in common with the peer; 1.2 and 1.3 are supported"
        }
        Error::InvalidMessage(_) => "the peer does not speak TLS",
        Error::NoCertificatesPresented => "the peer presented no certificate, but one is required",
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the peer requires a client certificate, but none was presented"
        }
        Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
            "the peer does not trust the CA of the local certificate"
        }
        Error::AlertReceived(AlertDescription::CertificateExpired) => "the local certificate has expired",
        Error::AlertReceived(AlertDescription::BadCertificate | AlertDescription::CertificateUnknown) => {
            "the peer rejected the local certificate"
        }
        // A bad signature indicates a different CA with the same name.
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the peer's certificate is signed by an unknown CA"
        }
        Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            "the peer's certificate has expired"
        }
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            "the peer's certificate is for another kind of node"
        }
        other => return other.to_string(),
    };
    text.to_owned()
}

/// Returns whether `error` is a TLS error rather than a transport error.
pub(crate) fn is_tls_error(error: &io::Error) -> bool {
    tls_error(error).is_some()
}

/// Extracts the rustls error wrapped in an I/O error.
fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Returns whether the failure suggests a plaintext peer, which may close the connection or wait for more
/// data.
pub(super) fn is_without_tls(error: &io::Error) -> bool {
    match tls_error(error) {
        Some(cause) => matches!(cause, Error::InvalidMessage(_)),
        None => {
            use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof};
            matches!(
                error.kind(),
                BrokenPipe | ConnectionAborted | ConnectionReset | TimedOut | UnexpectedEof
            )
        }
    }
}
