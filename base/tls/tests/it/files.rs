use std::fs;
use std::path::Path;
use std::time::SystemTime;

use jiff::Timestamp;
use orch_tls::{AgentName, Authority, CertificateInfo, CertifiedIdentity, FileError, Role};

use super::openssl::{run, self_signed};
use super::{YEAR, new_authority, new_certificate};

fn error(certificate: &Path, key: &Path) -> String {
    let error = CertifiedIdentity::load(certificate, key).unwrap_err();
    let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
    format!("{error}{cause}")
}

#[test]
fn keys_of_every_usual_format_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let (rsa, rsa_key) = self_signed(dir.path(), "rsa", "rsa:2048");
    run(dir.path(), "rsa -in rsa-key.pem -traditional -out pkcs1.pem");
    run(dir.path(), "ecparam -name prime256v1 -genkey -out ec.pem");
    run(dir.path(), "req -x509 -key ec.pem -subj /CN=localhost -out ec-cert.pem");
    run(dir.path(), "pkcs8 -topk8 -nocrypt -in ec.pem -out ec-pkcs8.pem");
    let in_dir = |name: &str| dir.path().join(name);
    for (file, begins) in [("pkcs1.pem", "BEGIN RSA PRIVATE KEY"), ("ec.pem", "BEGIN EC PRIVATE KEY")] {
        assert!(fs::read_to_string(in_dir(file)).unwrap().contains(begins));
    }
    for (certificate, key) in [
        (&rsa, &rsa_key),
        (&rsa, &in_dir("pkcs1.pem")),
        // Begins with a block of parameters.
        (&in_dir("ec-cert.pem"), &in_dir("ec.pem")),
        (&in_dir("ec-cert.pem"), &in_dir("ec-pkcs8.pem")),
    ] {
        CertifiedIdentity::load(certificate, key).unwrap_or_else(|error| panic!("{}: {error}", key.display()));
        // As an editor of Windows saves them, and both in one file.
        let text = fs::read_to_string(certificate).unwrap() + &fs::read_to_string(key).unwrap();
        let both = in_dir("windows.pem");
        fs::write(&both, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
        CertifiedIdentity::load(&both, &both).unwrap_or_else(|error| panic!("{}: {error}", key.display()));
    }
}

#[test]
fn an_unusable_file_is_named_with_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    let (_, signer) = new_authority(dir.path(), "ca", &[]);
    let (certificate, key) = new_certificate(dir.path(), "agent", &signer, SystemTime::now());
    let (_, other_key) = new_certificate(dir.path(), "other", &signer, SystemTime::now());
    run(dir.path(), "ec -in agent-key.pem -aes256 -passout pass:secret -out encrypted.pem");
    run(dir.path(), "pkcs8 -topk8 -in agent-key.pem -passout pass:secret -out encrypted8.pem");
    let damaged = dir.path().join("damaged.pem");
    fs::write(&damaged, "-----BEGIN CERTIFICATE-----\nTm90IGEgY2VydGlmaWNhdGU=\n-----END CERTIFICATE-----\n").unwrap();
    let in_dir = |name: &str| dir.path().join(name);
    for (certificate, key, file, cause) in [
        (&in_dir("missing.pem"), &key, "missing.pem", ": No such file or directory"),
        (&key, &key, "agent-key.pem", "contains no certificate"),
        (&certificate, &certificate, "agent.pem", "contains no private key"),
        (&certificate, &other_key, "other-key.pem", "does not match"),
        (&certificate, &in_dir("encrypted.pem"), "encrypted.pem", "is encrypted"),
        (&certificate, &in_dir("encrypted8.pem"), "encrypted8.pem", "is encrypted"),
        (&damaged, &key, "damaged.pem", "is damaged"),
    ] {
        let text = error(certificate, key);
        assert!(text.contains(file) && text.contains(cause), "{text}");
    }
}

#[test]
fn an_expired_certificate_is_reported_with_its_date() {
    let dir = tempfile::tempdir().unwrap();
    let (_, signer) = new_authority(dir.path(), "ca", &[]);
    let (certificate, key) = new_certificate(dir.path(), "old", &signer, SystemTime::now() - YEAR - YEAR / 2);
    let old = CertifiedIdentity::load(&certificate, &key).unwrap();
    let error = old.check_validity(Timestamp::now()).unwrap_err();
    assert!(matches!(&error, FileError::Expired { not_after, .. } if *not_after == old.info().not_after), "{error}");
    assert!(error.to_string().contains("old.pem expired on 20"), "{error}");
    assert!(old.check_validity(old.info().not_before).is_ok());
}

#[test]
fn openssl_accepts_the_created_files() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, signer) = new_authority(dir.path(), "ca", &["nomad", "localhost"]);
    let (certificate, _) = new_certificate(dir.path(), "agent", &signer, SystemTime::now());
    assert_eq!(run(dir.path(), "verify -x509_strict -CAfile ca.pem agent.pem"), "agent.pem: OK\n");
    let text = run(dir.path(), "x509 -in agent.pem -noout -text");
    for part in ["CN = server.global.nomad", "DNS:localhost, IP Address:127.0.0.1", "TLS Web Client Authentication"] {
        assert!(text.contains(part), "{part:?} is missing in\n{text}");
    }
    run(dir.path(), "ec -in agent-key.pem -check -noout");

    let info = |path: &Path| CertificateInfo::of(&orch_tls::files::certificates(path).unwrap()[0]).unwrap();
    assert_eq!(info(&ca).common_name, format!("Nomad Agent CA {}", info(&ca).serial));
    assert_eq!((info(&ca).is_ca, info(&ca).permitted_domains), (true, vec!["nomad".into(), "localhost".into()]));
    assert_eq!((info(&certificate).issuer, info(&certificate).is_ca), (info(&ca).common_name, false));
}

#[test]
fn an_authority_signs_only_for_its_domains_and_not_beyond_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, signer) = new_authority(dir.path(), "ca", &["example.org"]);
    let mut request = orch_tls::create::CertificateRequest {
        common_name: "server.global.nomad".to_owned(),
        dns_names: Vec::new(),
        ips: Vec::new(),
        valid_for: 20 * YEAR,
    };
    let error = signer.sign(&request, SystemTime::now()).unwrap_err().to_string();
    assert_eq!(error, "the authority may not sign for \"server.global.nomad\", only for names below example.org");
    request.common_name = "server.example.org".to_owned();
    let end = CertificateInfo::of(&orch_tls::files::certificates(&ca).unwrap()[0]).unwrap().not_after;
    assert_eq!(signer.sign(&request, SystemTime::now()).unwrap().info.not_after, end);
}

#[test]
fn a_strict_verifier_accepts_an_agent_by_the_present_and_by_a_former_authority() {
    let dir = tempfile::tempdir().unwrap();
    let former = Authority::generate("a").unwrap();
    let next = Authority::generate("b").unwrap();
    let former = Authority::restore(former.root(), &former.key()).unwrap();
    run(dir.path(), "ecparam -name prime256v1 -genkey -out key.pem");
    run(dir.path(), "pkey -in key.pem -pubout -outform der -out key.der");
    let name = AgentName { role: Role::Server, region: "global".into(), id: Some("1".into()) };
    let issued = next.issue(&name, &fs::read(dir.path().join("key.der")).unwrap()).unwrap();
    fs::write(dir.path().join("agent.pem"), issued).unwrap();
    fs::write(dir.path().join("chain.pem"), former.cross_sign(next.root()).unwrap() + former.root()).unwrap();
    for trusted in [former, next] {
        fs::write(dir.path().join("ca.pem"), trusted.root()).unwrap();
        run(dir.path(), "verify -x509_strict -CAfile ca.pem -untrusted chain.pem agent.pem");
    }
}
