//! Certificates of encrypted entry points.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use orch_api::ingress::Certificate;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{InconsistentKeys, ServerConfig};
use tokio::sync::watch;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

use crate::messages::Certificates;
use crate::table::Table;

/// The ALPN name of ACME's TLS-ALPN-01 challenge.
pub(crate) const ACME_PROTOCOL: &[u8] = b"acme-tls/1";

/// By host name, also `*.example.com`, with the end of their validity. Of several for a name, the last to expire is used.
#[derive(Debug, Default)]
struct ByHost(HashMap<String, (i64, Arc<CertifiedKey>)>);

/// All certificates, by the name in SNI.
#[derive(Debug, Default)]
pub(crate) struct CertificateStore {
    of_cluster: ByHost,
    of_namespaces: BTreeMap<String, ByHost>,
    /// The certificates in the configuration, for names without a certificate.
    by_entry_point: BTreeMap<String, Arc<CertifiedKey>>,
    /// Answers to HTTP-01 challenges, by token.
    pub(crate) http_challenges: BTreeMap<String, String>,
    /// Certificates for TLS-ALPN-01 challenges, by host name.
    tls_challenges: HashMap<String, Arc<CertifiedKey>>,
}

impl CertificateStore {
    /// Loads certificates. Returns the store with the reason for each that cannot be used.
    pub(crate) fn load(certificates: &Certificates) -> (Self, Vec<String>) {
        let mut store = Self { http_challenges: certificates.secrets.http_challenges.clone(), ..Self::default() };
        let mut problems = Vec::new();
        for (host, certificate) in &certificates.secrets.tls_challenges {
            // A challenge certificate has a critical extension on purpose, which the usual check would reject.
            match load_unchecked(certificate) {
                Ok(key) => drop(store.tls_challenges.insert(host.to_ascii_lowercase(), Arc::new(key))),
                Err(problem) => problems.push(format!("the answer to a certificate authority is damaged: {problem}")),
            }
        }
        let mut read = |what: &str, certificate: &Certificate| {
            let loaded = load(certificate).map(Arc::new);
            loaded.map_err(|problem| problems.push(format!("{what}: {problem}"))).ok()
        };
        for certificate in &certificates.secrets.certificates {
            if let Some(key) = read("a certificate of the servers cannot be used", certificate) {
                store.of_cluster.add(&key);
            }
        }
        for (namespace, own) in &certificates.secrets.namespace_certificates {
            let what = format!("a certificate of namespace {namespace:?} cannot be used");
            let by_host = store.of_namespaces.entry(namespace.clone()).or_default();
            own.iter().filter_map(|certificate| read(&what, certificate)).for_each(|key| by_host.add(&key));
        }
        for (entry_point, certificate) in &certificates.entry_points {
            if let Some(key) = read(&format!("the certificate of {entry_point:?} cannot be used"), certificate) {
                store.of_cluster.add(&key);
                store.by_entry_point.insert(entry_point.clone(), key);
            }
        }
        (store, problems)
    }

    /// `owner` is the namespace whose rules spell `name` out. No other can give the name a certificate.
    fn find(&self, name: &str, owner: Option<&str>) -> Option<&Arc<CertifiedKey>> {
        let of_cluster = self.of_cluster.find(name);
        let found = match owner {
            Some(owner) => self.of_namespaces.get(owner).and_then(|own| own.find(name)).or(of_cluster),
            None => of_cluster.or_else(|| self.of_namespaces.values().find_map(|own| own.find(name))),
        };
        found.map(|(_, key)| key)
    }
}

impl ByHost {
    fn add(&mut self, key: &Arc<CertifiedKey>) {
        let Some((_, certificate)) = key.cert.first().and_then(|first| X509Certificate::from_der(first).ok()) else {
            return;
        };
        let expires = certificate.validity().not_after.timestamp();
        for name in names(&certificate) {
            if self.0.get(&name).is_none_or(|(other, _)| *other <= expires) {
                self.0.insert(name, (expires, Arc::clone(key)));
            }
        }
    }

    fn find(&self, name: &str) -> Option<&(i64, Arc<CertifiedKey>)> {
        let wildcard = name.split_once('.').and_then(|(_, domain)| self.0.get(&format!("*.{domain}")));
        wildcard.into_iter().chain(self.0.get(name)).max_by_key(|(expires, _)| expires)
    }
}

/// The settings for connections to an entry point.
pub(crate) fn config(
    entry_point: &str,
    store: Arc<ArcSwap<CertificateStore>>,
    tables: watch::Receiver<Arc<Table>>,
) -> Result<Arc<ServerConfig>, String> {
    let own = self_signed().map_err(|error| error.to_string())?;
    let chooser = CertificateChooser { entry_point: entry_point.to_owned(), store, tables, own: Arc::new(load(&own)?) };
    let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    let mut config = builder.with_no_client_auth().with_cert_resolver(Arc::new(chooser));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), ACME_PROTOCOL.to_vec()];
    Ok(Arc::new(config))
}

/// Chooses the certificate for a connection.
struct CertificateChooser {
    entry_point: String,
    store: Arc<ArcSwap<CertificateStore>>,
    tables: watch::Receiver<Arc<Table>>,
    /// Signed by the proxy itself, where there is no other.
    own: Arc<CertifiedKey>,
}

impl std::fmt::Debug for CertificateChooser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateChooser").field("entry_point", &self.entry_point).finish_non_exhaustive()
    }
}

impl ResolvesServerCert for CertificateChooser {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let store = self.store.load();
        let name = hello.server_name().map(str::to_ascii_lowercase);
        if hello.alpn().is_some_and(|mut protocols| protocols.any(|protocol| protocol == ACME_PROTOCOL)) {
            return store.tls_challenges.get(&name?).cloned();
        }
        let found = name.and_then(|name| store.find(&name, self.tables.borrow().owner(&name)).cloned());
        found.or_else(|| store.by_entry_point.get(&self.entry_point).cloned()).or_else(|| Some(Arc::clone(&self.own)))
    }
}

fn load(certificate: &Certificate) -> Result<CertifiedKey, String> {
    let loaded = load_unchecked(certificate)?;
    match loaded.keys_match() {
        Ok(()) | Err(rustls::Error::InconsistentKeys(InconsistentKeys::Unknown)) => Ok(loaded),
        Err(error) => {
            let parsed = loaded.cert.first().and_then(|first| X509Certificate::from_der(first).ok());
            let names = parsed.map(|(_, certificate)| names(&certificate)).unwrap_or_default();
            Err(format!("that for {} does not fit its key: {error}", names.join(", ")))
        }
    }
}

fn load_unchecked(Certificate { certificate, key }: &Certificate) -> Result<CertifiedKey, String> {
    // Editors of Windows begin a file with a byte order mark, which would hide the first block.
    let [certificate, key] = [certificate, key].map(|text| text.trim_start_matches('\u{feff}'));
    let chain = CertificateDer::pem_slice_iter(certificate.as_bytes()).collect::<Result<Vec<_>, _>>();
    let chain = chain.map_err(|error| format!("the certificate is not valid: {error}"))?;
    let key =
        PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|error| format!("the key is not valid: {error}"))?;
    if chain.is_empty() {
        return Err("it has no certificate".to_owned());
    }
    let key = aws_lc_rs::sign::any_supported_type(&key).map_err(|error| error.to_string())?;
    Ok(CertifiedKey::new(chain, key))
}

/// The host names that a certificate is for, in lower case.
fn names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let dns = names.filter_map(|name| if let GeneralName::DNSName(name) = name { Some(*name) } else { None });
    dns.map(str::to_ascii_lowercase).collect()
}

fn self_signed() -> Result<Certificate, rcgen::Error> {
    let mut parameters = CertificateParams::new(["localhost".to_owned()])?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, "orch ingress, without a certificate for this name");
    let key = KeyPair::generate()?;
    Ok(Certificate { certificate: parameters.self_signed(&key)?.pem(), key: key.serialize_pem() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(names: &[&str]) -> Certificate {
        let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
        let rcgen::CertifiedKey { cert, signing_key } = rcgen::generate_simple_self_signed(names).unwrap();
        Certificate { certificate: cert.pem(), key: signing_key.serialize_pem() }
    }

    #[test]
    fn an_expired_certificate_does_not_hide_a_valid_one() {
        let mut parameters = CertificateParams::new(["a.example".to_owned()]).unwrap();
        let key = KeyPair::generate().unwrap();
        parameters.not_after = rcgen::date_time_ymd(2001, 1, 1);
        let expired =
            Certificate { certificate: parameters.self_signed(&key).unwrap().pem(), key: key.serialize_pem() };
        for valid in [certificate(&["a.example"]), certificate(&["*.example"])] {
            let mut certificates = Certificates::default();
            certificates.secrets.certificates = vec![expired.clone(), valid.clone(), expired.clone()];
            assert_eq!(
                CertificateStore::load(&certificates).0.find("a.example", None).unwrap().cert,
                load(&valid).unwrap().cert
            );
        }
    }

    #[test]
    fn a_namespace_gives_no_certificate_to_the_host_of_another() {
        let own = certificate(&["a.example"]);
        let mut certificates = Certificates::default();
        certificates.secrets.namespace_certificates = [
            ("other".to_owned(), vec![certificate(&["a.example", "b.example"])]),
            ("shop".to_owned(), vec![own.clone()]),
        ]
        .into();
        let (store, _) = CertificateStore::load(&certificates);
        assert_eq!(store.find("a.example", Some("shop")).unwrap().cert, load(&own).unwrap().cert);
        assert!(store.find("b.example", Some("shop")).is_none() && store.find("b.example", None).is_some());
    }

    #[test]
    fn each_name_gets_its_certificate() {
        let mut certificates = Certificates::default();
        certificates.secrets.certificates = vec![certificate(&["a.example", "*.b.example"]), Certificate::default()];
        certificates.entry_points.insert("websecure".to_owned(), certificate(&["c.example"]));
        let (store, problems) = CertificateStore::load(&certificates);
        assert_eq!(problems.len(), 1);
        for (name, found) in
            [("a.example", true), ("x.b.example", true), ("b.example", false), ("x.y.b.example", false)]
        {
            assert_eq!(store.find(name, None).is_some(), found, "{name}");
        }
        assert!(store.find("c.example", None).is_some());
        let mut parameters = CertificateParams::new(["d.example".to_owned()]).unwrap();
        parameters.custom_extensions = vec![rcgen::CustomExtension::new_acme_identifier(&[0; 32])];
        let key = KeyPair::generate().unwrap();
        let answer = Certificate { certificate: parameters.self_signed(&key).unwrap().pem(), key: key.serialize_pem() };
        certificates.secrets.tls_challenges.insert("D.example".to_owned(), answer);
        assert!(CertificateStore::load(&certificates).0.tls_challenges.contains_key("d.example"));
    }

    #[test]
    fn files_may_begin_with_a_byte_order_mark() {
        let Certificate { certificate, key } = certificate(&["a.example"]);
        load(&Certificate { certificate: format!("\u{feff}{certificate}"), key: format!("\u{feff}{key}") }).unwrap();
    }
}
