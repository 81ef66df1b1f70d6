//! Certificates and accounts that an operator made without `mesos init`, as for Apache Mesos.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// A directory with `authority.crt`, the certificate of all daemons, `accounts.json`, and the credential `admin.json`.
pub struct OwnCertificates(PathBuf);

impl OwnCertificates {
    /// Creates the directory `dir`. The certificate is valid for `localhost` and `ip`.
    pub fn new(dir: &Path, ip: &str) -> OwnCertificates {
        let generate = || KeyPair::generate().expect("a key");
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name.push(DnType::CommonName, dir.display().to_string());
        let (ca, key) = (CertifiedIssuer::self_signed(ca, generate()).expect("a CA"), generate());
        let daemon = CertificateParams::new(["localhost", ip].map(String::from)).expect("valid names");
        let admin = r#"{"principal":"admin","secret":"secret"}"#;
        fs::create_dir(dir).expect("a new directory");
        for (file, text) in [
            ("authority.crt", ca.pem()),
            ("daemon.crt", daemon.signed_by(&key, &ca).expect("a certificate").pem()),
            ("daemon.key", key.serialize_pem()),
            ("admin.json", admin.to_owned()),
            ("accounts.json", format!(r#"{{"credentials":[{admin}]}}"#)),
        ] {
            fs::write(dir.join(file), text).expect("the file is written");
        }
        OwnCertificates(dir.to_owned())
    }

    /// The path of one of the files.
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Makes a `mesos master` or `mesos agent` use TLS and authenticate everyone.
    pub fn secure<'a>(&self, daemon: &'a mut Command) -> &'a mut Command {
        let (accounts, admin) = (self.file("accounts.json"), self.file("admin.json"));
        if daemon.get_args().any(|it| it == "master") {
            daemon.arg("--credentials").arg(accounts);
            daemon.args([
                "--authenticate_agents",
                "--authenticate_frameworks",
                "--authenticate_http_frameworks",
            ]);
        } else {
            daemon.arg("--http_credentials").arg(accounts).arg("--credential").arg(admin);
        }
        daemon
            .args(["--authenticate_http_readonly", "--authenticate_http_readwrite"])
            .env("LIBPROCESS_SSL_ENABLED", "true")
            .env("LIBPROCESS_SSL_CA_FILE", self.file("authority.crt"))
            .env("LIBPROCESS_SSL_CERT_FILE", self.file("daemon.crt"))
            .env("LIBPROCESS_SSL_KEY_FILE", self.file("daemon.key"))
    }

    /// The flags of a client that signs in as `admin`.
    pub fn client_flags(&self) -> [String; 2] {
        [
            format!("--keys={}", self.0.display()),
            format!("--credential={}", self.file("admin.json").display()),
        ]
    }
}
