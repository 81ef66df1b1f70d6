//! Verifies by callback that a node owns the address it announces.
//!
//! Without this check, any program could announce another node's address to intercept or spoof its messages.
//! The accepting node therefore connects to the announced address and asks it to confirm the connection's
//! token.
//!
//! ```text
//! a ──── GET /__link__, I am a, token 7f.. ───► b
//! a ◄─── GET /__link__, did a connect to b with 7f..? ──── b
//! a ──── 204 ───► b
//! a ◄─── 101, link established ──── b
//! ```
//!
//! A token is valid for one connection to one address. Otherwise the accepting node could relay it, and link
//! to a third node as the connecting node.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::time::timeout;

use super::dial::dial;
use super::handshake::{ConnectError, Refusal, VERSION, header, read_head};
use super::write_all;
use crate::base::entropy::os_rng;
use crate::net::Address;
use crate::tls::TlsContext;

/// Timeout for the whole verification.
pub(super) const VERIFY_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum concurrent challenges that one client IP can cause. Each holds a file descriptor until the
/// challenged address responds.
const CHALLENGES_MAX: usize = 256;

/// This node's outstanding tokens and challenges.
#[derive(Default)]
pub(crate) struct Proofs {
    /// This node's outgoing link attempts: each token, with the address it was sent to.
    attempts: Mutex<HashMap<String, SocketAddr>>,
    /// The number of pending challenges per client IP.
    challenges: Mutex<HashMap<IpAddr, usize>>,
}

/// An outgoing link attempt. Dropping it invalidates its token.
pub(super) struct Attempt<'a> {
    of: &'a Proofs,
    token: String,
}

/// Counts a pending challenge until dropped.
pub(super) struct ChallengePermit<'a> {
    of: &'a Proofs,
    client_ip: IpAddr,
}

/// A request to confirm that this node sent `token` to one of the `reached_at` addresses.
#[derive(Debug, PartialEq)]
pub(super) struct Challenge {
    token: String,
    reached_at: Vec<SocketAddr>,
}

impl Proofs {
    #[allow(clippy::disallowed_methods)]
    pub(super) fn begin(&self, to: SocketAddr) -> Attempt<'_> {
        let token = format!("{:032x}", os_rng().random::<u128>());
        self.attempts.lock().insert(token.clone(), canonical(to));
        Attempt { of: self, token }
    }

    /// Acquires a permit to challenge an address announced by `client_ip`.
    pub(super) fn acquire_challenge_permit(&self, client_ip: IpAddr) -> Result<ChallengePermit<'_>, Refusal> {
        let mut challenges = self.challenges.lock();
        let n = challenges.entry(client_ip).or_insert(0);
        // Local clients are exempt, since they could exhaust file descriptors in other ways.
        if *n >= CHALLENGES_MAX && !client_ip.is_loopback() {
            let text = format!(
                "{CHALLENGES_MAX} addresses that {client_ip} announced have not answered yet; try again later\n"
            );
            return Err(Refusal { status: "503 Service Unavailable", text });
        }
        *n += 1;
        Ok(ChallengePermit { of: self, client_ip })
    }

    /// Returns whether the challenge matches an attempt. A token is confirmed only once.
    pub(super) fn confirm(&self, challenge: &Challenge) -> bool {
        let mut attempts = self.attempts.lock();
        let to = attempts.get(&challenge.token);
        let confirmed = to.is_some_and(|to| challenge.reached_at.contains(to));
        if confirmed {
            attempts.remove(&challenge.token);
        }
        confirmed
    }
}

impl Attempt<'_> {
    pub(super) fn token(&self) -> &str {
        &self.token
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.of.attempts.lock().remove(&self.token);
    }
}

impl Drop for ChallengePermit<'_> {
    fn drop(&mut self) {
        let mut challenges = self.of.challenges.lock();
        if let Some(n) = challenges.get_mut(&self.client_ip) {
            *n -= 1;
            if *n == 0 {
                challenges.remove(&self.client_ip);
            }
        }
    }
}

impl Challenge {
    /// Parses a challenge from the head of a link request. Returns `None` for other requests.
    pub(super) fn parse(head: &str) -> Option<Challenge> {
        let reached_at = header(head, "libprocess-reached-at")?.split(',');
        let reached_at = reached_at.filter_map(|at| at.trim().parse().ok()).map(canonical).collect();
        Some(Challenge { token: header(head, "libprocess-token")?.to_owned(), reached_at })
    }
}

/// Asks the node at `announced` whether it connected with `token` to one of these addresses.
pub(super) async fn ask(
    announced: Address,
    token: String,
    reached_at: [SocketAddr; 2],
    secure: Option<&TlsContext>,
) -> Result<bool, ConnectError> {
    let [own, reached] = reached_at;
    let asked = async {
        let mut stream = dial(announced, secure).await?;
        let request = format!(
            "GET /__link__ HTTP/1.1\r\nHost: {announced}\r\nConnection: close\r\n\
             Upgrade: libprocess-link/{VERSION}\r\nLibprocess-Token: {token}\r\n\
             Libprocess-Reached-At: {own}, {reached}\r\n\r\n"
        );
        write_all(&mut stream, request.as_bytes()).await.map_err(ConnectError::broken)?;
        let head = read_head(&mut stream, &mut BytesMut::new(), VERIFY_TIMEOUT).await;
        let head = head.map_err(ConnectError::broken)?;
        Ok(head.split(' ').nth(1) == Some("204"))
    };
    let late = |_| Err(ConnectError::Unreachable(std::io::ErrorKind::TimedOut.into()));
    timeout(VERIFY_TIMEOUT, asked).await.unwrap_or_else(late)
}

/// Converts an IPv4 address in IPv6 form to IPv4, so that equal addresses compare equal.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn challenge(token: &str, reached_at: &str) -> Challenge {
        let head = format!(
            "GET /__link__ HTTP/1.1\r\nLibprocess-Token: {token}\r\nLibprocess-Reached-At: {reached_at}\r\n\r\n"
        );
        Challenge::parse(&head).unwrap()
    }

    #[test]
    fn a_token_is_valid_once_and_for_one_address() {
        let attempts = Proofs::default();
        let attempt = attempts.begin("10.0.0.2:5050".parse().unwrap());
        let token = attempt.token().to_owned();
        // The receiving node relays the token to a third node.
        assert!(!attempts.confirm(&challenge(&token, "10.0.0.3:5050, 10.0.0.3:5050")));
        assert!(!attempts.confirm(&challenge("0", "10.0.0.2:5050")));
        assert!(
            attempts.confirm(&challenge(
                &token,
                "192.168.0.1:5050, ::ffff:10.0.0.2:5050, [::ffff:10.0.0.2]:5050"
            ))
        );
        assert!(!attempts.confirm(&challenge(&token, "10.0.0.2:5050")), "a second time");
        let late = attempts.begin("10.0.0.2:5050".parse().unwrap()).token().to_owned();
        assert!(!attempts.confirm(&challenge(&late, "10.0.0.2:5050")), "the attempt has ended");
    }

    #[test]
    fn pending_challenges_are_limited_per_client_ip() {
        let proofs = Proofs::default();
        let (one, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let mut open: Vec<_> =
            (0..CHALLENGES_MAX).map(|_| proofs.acquire_challenge_permit(one).ok().unwrap()).collect();
        assert!(proofs.acquire_challenge_permit(one).err().unwrap().text.contains("10.0.0.1"));
        assert!(proofs.acquire_challenge_permit(other).is_ok());
        open.pop();
        assert!(proofs.acquire_challenge_permit(one).is_ok());
    }
}
