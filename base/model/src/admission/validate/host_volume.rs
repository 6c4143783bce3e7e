//! Rules about dynamic host volumes.

use super::{Checks, placement};
use crate::admission::{AdmissionContext, FieldError, Report, Step};
use crate::job::{Job, Operator};
use crate::volume::HostVolume;

/// Checks a host volume before it is created or, if `registered`, before its existing directory is taken over.
pub fn validate_host_volume(volume: &HostVolume, registered: bool) -> Vec<FieldError> {
    let job = Job::default();
    let ctx = AdmissionContext::new(&[]);
    let path = vec![Step::Block("volume", volume.name.clone())];
    let mut checks = Checks { job: &job, kind: None, ctx: &ctx, path, pattern_size: 0, report: Report::default() };
    name(&mut checks, &volume.name);
    if let Some((_, namespace)) = volume.name.strip_suffix(']').and_then(|name| name.rsplit_once("[in-")) {
        checks.refuse_if(
            namespace != volume.namespace.as_str(),
            "name",
            "its ending is reserved for another namespace",
        );
    }
    checks.refuse_if(volume.namespace.is_empty(), "namespace", "a volume needs a namespace");
    if registered {
        let is_absolute = volume.host_path.starts_with('/') && !volume.host_path.contains('\0');
        checks.refuse_if(!is_absolute, "host_path", "must be an absolute path on the node");
    } else {
        checks.refuse_if(
            !volume.host_path.is_empty(),
            "host_path",
            "is only possible for the registration of an existing directory",
        );
        if let Err(problem) = crate::csi::check_id(&volume.plugin_id) {
            checks.refuse("plugin_id", problem);
        }
        let lacks_size = volume.plugin_id == HostVolume::LOOP && volume.capacity_min == 0;
        checks.refuse_if(lacks_size, "capacity_min", "the plugin \"loop\" needs it, as the size of the volume");
    }
    let is_fixed = volume.mobility.migrate && (registered || !volume.can_move());
    checks.refuse_if(is_fixed, "migrate", "only volumes that \"mkdir\" or \"loop\" has created can move");
    let reversed = volume.capacity_max > 0 && volume.capacity_max < volume.capacity_min;
    checks.refuse_if(reversed, "capacity_max", "must not be less than capacity_min");
    checks.refuse_if(volume.capabilities.is_empty(), "capability", "a volume needs at least one capability");
    placement::constraints(&mut checks, &volume.constraints, placement::ConstraintOwner::Job);
    let distinct = |operator| matches!(operator, Operator::DistinctHosts | Operator::DistinctProperty);
    let needs_allocs = volume.constraints.iter().filter_map(|constraint| constraint.operator()).any(distinct);
    checks.refuse_if(needs_allocs, "constraint", "distinct_hosts and distinct_property are not possible for volumes");
    checks.report.errors
}

fn name(checks: &mut Checks<'_>, name: &str) {
    checks.refuse_if(name.is_empty(), "name", "a volume needs a name");
    if name.len() > HostVolume::MAX_NAME {
        checks.refuse("name", format!("must not be longer than {} bytes", HostVolume::MAX_NAME));
    }
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '[' | ']');
    if name.starts_with('.') || !name.chars().all(is_plain) {
        checks.refuse("name", "must consist of letters, digits, - _ . [ ] and not begin with a dot");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::Constraint;
    use crate::testing::host_volume;

    #[test]
    fn each_error_of_a_volume_names_its_attribute() {
        let valid = HostVolume { host_path: String::new(), ..host_volume(1, "data[0]") };
        assert_eq!(validate_host_volume(&valid, false), []);
        let invalid = HostVolume {
            plugin_id: "../zfs".into(),
            capacity_min: 2,
            capacity_max: 1,
            capabilities: Vec::new(),
            constraints: vec![Constraint::new("", Operator::DistinctHosts, "true")],
            ..host_volume(1, "../data")
        };
        let errors: Vec<_> = validate_host_volume(&invalid, false).iter().map(ToString::to_string).collect();
        let path = "volume \"../data\" > ";
        for attribute in ["name", "host_path", "plugin_id", "capacity_max", "capability", "constraint"] {
            let about = errors.iter().filter(|text| text.starts_with(&format!("{path}{attribute}:"))).count();
            assert_eq!(about, 1, "{attribute}: {errors:#?}");
        }
        let relative = HostVolume { host_path: "srv".into(), ..host_volume(1, "data") };
        assert_eq!(validate_host_volume(&relative, true).len(), 1);
        let existing = HostVolume { plugin_id: String::new(), ..host_volume(1, "data") };
        assert_eq!(validate_host_volume(&existing, true), []);
    }
}
