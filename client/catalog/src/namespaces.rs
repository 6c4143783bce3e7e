//! The instances of one namespace. The instances in a catalogue are ordered by namespace, so none has to be copied.

use orch_model::service::ServiceRegistration;

fn by_namespace(instances: &[ServiceRegistration]) -> impl Iterator<Item = &[ServiceRegistration]> {
    instances.chunk_by(|one, other| one.namespace == other.namespace)
}

/// The instances of a namespace.
pub fn in_namespace<'a>(instances: &'a [ServiceRegistration], namespace: &str) -> &'a [ServiceRegistration] {
    let from = &instances[instances.partition_point(|instance| instance.namespace.as_str() < namespace)..];
    &from[..from.partition_point(|instance| instance.namespace == namespace)]
}

/// The instances that a name without a namespace means. They come from exactly one namespace: `own`, else `default`,
/// else the namespace whose instances are the oldest.
pub fn in_nearest_namespace<'a>(instances: &'a [ServiceRegistration], own: &str) -> &'a [ServiceRegistration] {
    let oldest = || by_namespace(instances).min_by_key(|all| all.iter().map(|instance| instance.create_index).min());
    let mut named = [own, "default"].into_iter().map(|namespace| in_namespace(instances, namespace));
    named.find(|found| !found.is_empty()).or_else(oldest).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_without_a_namespace_means_the_nearest_one() {
        let all = [("a", 5), ("b", 7), ("b", 3), ("default", 9)].map(|(namespace, create_index)| ServiceRegistration {
            namespace: namespace.into(),
            create_index,
            ..ServiceRegistration::default()
        });
        assert_eq!(in_nearest_namespace(&all, "a"), &all[..1]);
        assert_eq!(in_nearest_namespace(&all, "c"), &all[3..]);
        assert_eq!(in_nearest_namespace(&all[..3], "c"), &all[1..3]);
        assert_eq!(in_nearest_namespace(&[], "c"), []);
        assert_eq!(in_namespace(&all, "c"), []);
    }
}
