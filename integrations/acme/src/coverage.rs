//! Which names a certificate covers, and when they need a new certificate.

use std::collections::BTreeSet;

use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

/// The names of a certificate, and its validity in seconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Coverage {
    names: Vec<String>,
    not_before: i64,
    not_after: i64,
}

impl Coverage {
    /// Reads the first certificate of a chain in PEM. `None` if it is damaged.
    pub fn of(certificate: &str) -> Option<Self> {
        let (_, pem) = parse_x509_pem(certificate.as_bytes()).ok()?;
        let certificate = pem.parse_x509().ok()?;
        let alternatives = certificate.subject_alternative_name().ok().flatten();
        let names = alternatives.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            _ => None,
        });
        let names = names.collect();
        let validity = certificate.validity();
        Some(Self { names, not_before: validity.not_before.timestamp(), not_after: validity.not_after.timestamp() })
    }

    /// The end of its validity, if that is too near for a renewal to be on its way: within a tenth of its lifetime, and two
    /// weeks at most.
    pub fn imminent_end(&self, now: i64) -> Option<i64> {
        (!self.has_left(10, now) && self.not_after - now < 14 * 24 * 3600).then_some(self.not_after)
    }

    /// Whether this certificate is valid for longer than `other`, and for all its names.
    pub fn supersedes(&self, other: &Self) -> bool {
        self.not_after > other.not_after && covers(&self.names, &other.names)
    }

    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Whether more than one `parts`th of its lifetime is left.
    fn has_left(&self, parts: i64, now: i64) -> bool {
        now < self.not_after - (self.not_after - self.not_before) / parts
    }
}

/// Whether `names`, one of the `wanted` certificates, must be ordered: when a third of the lifetime is left.
///
/// Names that another wanted certificate includes, as a wildcard does, wait for its renewal until a sixth is left.
/// Otherwise one failed renewal would order a certificate for each host, and exhaust the CA's rate limit.
pub fn needs_order(names: &[String], wanted: &BTreeSet<Vec<String>>, stored: &[Coverage], now: i64) -> bool {
    let is_renewed_by_another = |certificate: &Coverage| {
        wanted.iter().any(|other| other != names && covers(other, names) && covers(&certificate.names, other))
    };
    let suffices = |certificate: &Coverage| {
        certificate.has_left(3, now) || certificate.has_left(6, now) && is_renewed_by_another(certificate)
    };
    !stored.iter().any(|certificate| covers(&certificate.names, names) && suffices(certificate))
}

/// Leaves out the names that a wildcard among them covers. Let's Encrypt refuses an order with both.
pub fn without_redundant(names: &[String]) -> Vec<String> {
    names.iter().filter(|name| !names.iter().any(|other| is_wildcard_of(other, name))).cloned().collect()
}

fn covers(own: &[String], names: &[String]) -> bool {
    names.iter().all(|name| own.iter().any(|own| own.eq_ignore_ascii_case(name) || is_wildcard_of(own, name)))
}

/// A wildcard stands for exactly one label.
fn is_wildcard_of(wildcard: &str, name: &str) -> bool {
    let (Some(domain), Some((label, rest))) = (wildcard.strip_prefix("*."), name.split_once('.')) else { return false };
    label != "*" && domain.eq_ignore_ascii_case(rest)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    fn names(list: &str) -> Vec<String> {
        list.split(' ').map(str::to_owned).collect()
    }

    /// The `wanted` certificates that are ordered beside a stored one, which is valid from 0 to 90.
    fn ordered(wanted: &[&str], stored: &str, now: i64) -> Vec<String> {
        let wanted: BTreeSet<_> = wanted.iter().copied().map(names).collect();
        let stored = [Coverage { names: names(stored), not_before: 0, not_after: 90 }];
        wanted.iter().filter(|names| needs_order(names, &wanted, &stored, now)).map(|names| names.join(" ")).collect()
    }

    #[test]
    fn names_and_validity_are_read_from_a_certificate() {
        let mut parameters = CertificateParams::new(names("a.example *.b.example")).unwrap();
        (parameters.not_before, parameters.not_after) = (date_time_ymd(1970, 1, 2), date_time_ymd(1970, 1, 3));
        let certificate = parameters.self_signed(&KeyPair::generate().unwrap()).unwrap().pem();
        let expected = Coverage { names: names("a.example *.b.example"), not_before: 86_400, not_after: 172_800 };
        assert_eq!(Coverage::of(&certificate), Some(expected));
        assert_eq!(Coverage::of("damaged"), None);
    }

    #[test]
    fn a_certificate_is_renewed_after_two_thirds_of_its_lifetime() {
        assert_eq!(ordered(&["a.example", "b.example", "*.example"], "A.example", 59), ["*.example", "b.example"]);
        assert_eq!(ordered(&["a.example"], "a.example", 60), ["a.example"]);
        assert_eq!(ordered(&["a.example"], "*.example", 60), ["a.example"], "the wildcard is not renewed");
    }

    #[test]
    fn hosts_wait_for_the_renewal_of_their_wildcard() {
        let wanted = ["*.example", "a.example", "deep.a.example"];
        assert_eq!(ordered(&wanted, "*.example", 59), ["deep.a.example"]);
        assert_eq!(ordered(&wanted, "*.example", 74), ["*.example", "deep.a.example"]);
        assert_eq!(ordered(&wanted, "*.example", 75), wanted, "it is about to expire");
    }

    #[test]
    fn an_order_has_no_name_beside_its_wildcard() {
        let all = names("*.a.b a.b x.a.b x.y.a.b *.y.a.b");
        assert_eq!(without_redundant(&all), names("*.a.b a.b *.y.a.b"));
    }
}
