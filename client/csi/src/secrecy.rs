//! Keeps the secrets of a volume out of errors. Plugins repeat them, as in the command line of a failed `mount`.

use orch_model::csi::VolumeSecrets;
use orch_model::csi::calls::CsiFailure;

/// Shortest secret that is redacted. A shorter value would match parts of any message.
const SHORTEST: usize = 4;

pub(crate) fn without_secrets(mut failure: CsiFailure, secrets: &VolumeSecrets) -> CsiFailure {
    let flags = secrets.mount_flags.reveal().iter().flat_map(|flags| flags.split(','));
    let flags = flags.map(|flag| flag.split_once('=').map_or(flag, |(_, value)| value));
    let values = secrets.values.reveal().values().map(String::as_str);
    let mut hidden: Vec<_> = values.chain(flags).filter(|value| value.len() >= SHORTEST).collect();
    // Longest first: one secret may be a part of another.
    hidden.sort_by_key(|value| std::cmp::Reverse(value.len()));
    for value in hidden {
        failure.message = failure.message.replace(value, "***");
    }
    failure
}

#[cfg(test)]
mod tests {
    use orch_model::ids::Secret;

    use super::*;

    #[test]
    fn values_of_secrets_and_flags_are_hidden() {
        let values = Secret::new([("user".into(), "admin".into()), ("key".into(), "admin-key".into())].into());
        let secrets = VolumeSecrets { values, mount_flags: Secret::new(vec!["ro,pass=hunter2".into()]) };
        let failure = CsiFailure::refused("error: mount -o ro,pass=hunter2 as admin with admin-key");
        assert_eq!(without_secrets(failure, &secrets).message, "error: mount -o ro,pass=*** as *** with ***");
    }
}
