//! Files of other programs, and handshakes between an agent's port and a client.

#![allow(clippy::unwrap_used, reason = "tests")]

mod files;
mod handshakes;
mod openssl;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use orch_tls::create::{
    AuthorityRequest, CertificateRequest, CreatedFiles, LOOPBACK, LocalAuthority, Subject, authority,
};

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Writes a certificate and its key as `<name>.pem` and `<name>-key.pem`.
fn write(dir: &Path, name: &str, created: &CreatedFiles) -> (PathBuf, PathBuf) {
    let files = (dir.join(format!("{name}.pem")), dir.join(format!("{name}-key.pem")));
    std::fs::write(&files.0, &created.certificate).unwrap();
    std::fs::write(&files.1, created.key.as_str()).unwrap();
    files
}

/// A CA in `dir`.
fn new_authority(dir: &Path, name: &str, permitted: &[&str]) -> (PathBuf, LocalAuthority) {
    let permitted_domains = permitted.iter().map(|domain| (*domain).to_owned()).collect();
    let request = AuthorityRequest { subject: Subject::default(), valid_for: 5 * YEAR, permitted_domains };
    let (certificate, key) = write(dir, name, &authority(&request, SystemTime::now() - 2 * YEAR).unwrap());
    let loaded = LocalAuthority::load(&certificate, &key).unwrap();
    (certificate, loaded)
}

/// A certificate for an agent on this machine, made at `now` for a year.
fn new_certificate(dir: &Path, name: &str, signer: &LocalAuthority, now: SystemTime) -> (PathBuf, PathBuf) {
    let request = CertificateRequest {
        common_name: "server.global.nomad".to_owned(),
        dns_names: vec!["localhost".to_owned()],
        ips: vec![LOOPBACK],
        valid_for: YEAR,
    };
    write(dir, name, &signer.sign(&request, now).unwrap())
}
