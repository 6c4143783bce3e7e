//! Compares the CAs that an agent trusts with the CAs of its cluster.

use crate::agent::Membership;
use crate::der::{certificates, key_hash, public_key};

/// The CAs of a cluster as one of its servers knows them, by the hashes of their public keys.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KnownAuthorities {
    /// Hashes of the CAs whose certificates are valid.
    pub valid: Vec<[u8; 32]>,
    /// Hashes of replaced CAs.
    pub former: Vec<[u8; 32]>,
}

impl Membership {
    /// Whether the CAs have changed since the certificate was issued, so that the agent needs a new certificate.
    ///
    /// A lagging server may not know the newest CA yet: `known` is ignored if it lacks one of the agent's roots.
    pub fn is_outdated(&self, known: &KnownAuthorities) -> bool {
        let roots = self.roots();
        let is_known = roots.iter().all(|root| known.valid.contains(root) || known.former.contains(root));
        is_known && (roots.len() != known.valid.len() || !roots.iter().all(|root| known.valid.contains(root)))
    }

    /// Hashes of the public keys of the roots.
    pub(crate) fn roots(&self) -> Vec<[u8; 32]> {
        let roots = certificates(&self.roots).unwrap_or_default();
        roots.iter().filter_map(|root| public_key(root)).map(|key| key_hash(&key)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authority, root_hash};

    #[test]
    fn a_certificate_is_outdated_when_an_authority_was_added_or_retired_but_not_for_a_server_that_lags_behind() {
        let [first, second] = ["a", "b"].map(|id| Authority::generate(id).unwrap());
        let hash = |authority: &Authority| root_hash(authority.root()).unwrap();
        let known = |valid: &[&Authority], former: &[&Authority]| KnownAuthorities {
            valid: valid.iter().map(|root| hash(root)).collect(),
            former: former.iter().map(|root| hash(root)).collect(),
        };
        let membership = |roots: &[&Authority]| Membership {
            chain: String::new(),
            roots: roots.iter().map(|authority| authority.root()).collect(),
        };
        let before = known(&[&first], &[]);
        let during = known(&[&first, &second], &[&first]);
        let after = known(&[&second], &[&first]);
        for (roots, known, is_outdated) in [
            (&[&first][..], &before, false),
            (&[&first], &during, true),
            (&[&first, &second], &during, false),
            (&[&first, &second], &after, true),
            (&[&second], &after, false),
            (&[&first, &second], &before, false),
            (&[&second], &before, false),
        ] {
            assert_eq!(membership(roots).is_outdated(known), is_outdated, "{known:?}");
        }
    }
}
