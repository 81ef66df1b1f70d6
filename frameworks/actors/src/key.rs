//! The TLS key that one run of a program shares with its actors, or a team with its own, so that nobody else can send to them.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;

use libprocess::access::{AccessPolicy, PeerIdentity};
use libprocess::{Node, NodeBuilder, Tls};
use rcgen::{CertificateParams, KeyPair};
use rustix::fs::{MemfdFlags, memfd_create};
use sha2::{Digest, Sha256};

/// Followed by 32 random bytes, this is a private key in the format of RFC 8410, section 7.
const ED25519_PKCS8_PREFIX: [u8; 16] =
    [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// libprocess reads keys from files, but others may read a sandbox. See memfd_create(2).
pub(crate) struct MemoryFile(File);

impl MemoryFile {
    pub(crate) fn new(contents: &str) -> io::Result<MemoryFile> {
        let mut file = File::from(memfd_create("actors-key", MemfdFlags::CLOEXEC)?);
        file.write_all(contents.as_bytes())?;
        Ok(MemoryFile(file))
    }

    /// Valid while `self` exists.
    pub(crate) fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.0.as_raw_fd())
    }
}

pub(crate) struct SharedKey {
    /// A self-signed certificate, and its private key.
    pub(crate) pem: String,
    file: MemoryFile,
}

impl SharedKey {
    pub(crate) fn generate() -> io::Result<SharedKey> {
        SharedKey::self_signed(&mesos_auth::authority::generate_key().map_err(io::Error::other)?)
    }

    /// Derives the key of a team from its secret. Ed25519 signs deterministically, so every holder gets the same certificate.
    pub(crate) fn of_team(secret: &str) -> io::Result<SharedKey> {
        let seed =
            Sha256::new().chain_update("the TLS key of a team's actors\0").chain_update(secret).finalize();
        let key =
            KeyPair::try_from([&ED25519_PKCS8_PREFIX[..], &seed[..]].concat()).map_err(io::Error::other)?;
        SharedKey::self_signed(&key)
    }

    fn self_signed(key: &KeyPair) -> io::Result<SharedKey> {
        // The certificate names no host, so it is accepted from any address.
        let certificate = CertificateParams::default().self_signed(key).map_err(io::Error::other)?;
        SharedKey::from_pem(certificate.pem() + &key.serialize_pem())
    }

    pub(crate) fn from_pem(pem: String) -> io::Result<SharedKey> {
        Ok(SharedKey { file: MemoryFile::new(&pem)?, pem })
    }

    /// Returns a builder for a node that talks only to holders of this key. The holders trust each other, so they need no
    /// callback, and the program may be behind NAT or a firewall.
    pub(crate) fn node(&self) -> NodeBuilder {
        let access = AccessPolicy { peer_identity: PeerIdentity::Certificate, ..AccessPolicy::default() };
        Node::builder().tls(self.tls()).access(access)
    }

    /// Returns the settings for mutual TLS that trust only this key. The node must start while `self` exists.
    fn tls(&self) -> Tls {
        let path = self.file.path();
        // A node can outlive `self`, and by then the path may name another file, such as a pipe of the program.
        Tls { require_client_certificate: true, reload: false, ..Tls::new(&path, &path, &path) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use libprocess::{Context, Message, Process};
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize, Message)]
    #[message(reply = u32)]
    struct Count;

    struct Counter(u32);

    impl Process for Counter {
        fn initialize(&mut self, ctx: &mut Context<Self>) {
            ctx.install_ask(|counter, Count, _| {
                counter.0 += 1;
                counter.0
            });
        }
    }

    #[test]
    fn only_a_node_with_the_same_key_reaches_an_actor() {
        let (key, other) = (SharedKey::generate().unwrap(), SharedKey::generate().unwrap());
        let node = |tls: Option<Tls>| Node::builder().listen("127.0.0.1:0").tls(tls).start().unwrap();
        let counter = key.node().listen("127.0.0.1:0").start().unwrap().spawn("counter", Counter(0)).unwrap();
        let ask = |tls, timeout| node(tls).ask(&counter, Count, timeout).wait(timeout);
        let trusting = Tls { verify: false, require_client_certificate: false, ..other.tls() };
        for intruder in [None, Some(trusting)] {
            ask(intruder, Duration::from_secs(2)).unwrap_err();
        }
        let copy = SharedKey::from_pem(key.pem.clone()).unwrap();
        assert_eq!(ask(Some(copy.tls()), Duration::from_secs(60)), Ok(1));
    }
}
