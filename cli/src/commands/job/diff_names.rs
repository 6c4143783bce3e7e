//! Translates the difference of two jobs from the names of the API to those of a job file.

use orch_model::Nanos;
use orch_model::diff::{DiffType, FieldDiff, JobDiff, ObjectDiff};

/// Fields and blocks whose name in a job file is not their API name in snake case. `Block.Field` applies to that block
/// only.
const RENAMED: &[(&str, &str)] = &[
    ("Audience", "aud"),
    ("CNIConfig", "cni"),
    ("CSIPluginConfig", "csi_plugin"),
    ("ConsulConnect", "connect"),
    ("DestPath", "destination"),
    ("DiskMB", "disk"),
    ("Dynamic Port", "port"),
    ("EmbeddedTmpl", "data"),
    ("Envvars", "env"),
    ("ErrMissingKey", "error_on_missing_key"),
    ("GetterHeaders", "headers"),
    ("GetterInsecure", "insecure"),
    ("GetterMode", "mode"),
    ("GetterOptions", "options"),
    ("GetterSource", "source"),
    ("LTarget", "attribute"),
    ("LeftDelim", "left_delimiter"),
    ("LogConfig", "logs"),
    ("MaxFileSizeMB", "max_file_size"),
    ("MemoryMB", "memory"),
    ("MemoryMaxMB", "memory_max"),
    ("Operand", "operator"),
    ("ParameterizedJob", "parameterized"),
    ("PortLabel", "port"),
    ("RTarget", "value"),
    ("RelativeDest", "destination"),
    ("ReschedulePolicy", "reschedule"),
    ("RestartPolicy", "restart"),
    ("RightDelim", "right_delimiter"),
    ("SELinuxLabel", "selinux_label"),
    ("SecretsMB", "secrets"),
    ("SizeMB", "size"),
    ("SourcePath", "source"),
    ("Spec", "cron"),
    ("Specs", "crons"),
    ("Static Port.Value", "static"),
    ("Static Port", "port"),
    ("TaskName", "task"),
    ("Template.Template", "wait"),
];

/// Keys whose values the API has in nanoseconds.
const DURATIONS: &[&str] = &[
    "delay",
    "grace",
    "health_timeout",
    "healthy_deadline",
    "interval",
    "kill_timeout",
    "lost_after",
    "max_client_disconnect",
    "max_delay",
    "max_run_duration",
    "min_healthy_time",
    "progress_deadline",
    "shutdown_delay",
    "splay",
    "stop_after_client_disconnect",
    "stop_on_client_after",
    "timeout",
    "ttl",
    "vault_grace",
];

/// Blocks whose keys are chosen by the job.
const FREE_FORM: [&str; 4] = ["Config", "Header", "Policy", "VariableIndexes"];

/// Fields that tell a block from the others of its kind.
const IDENTIFYING: [&str; 3] = ["Name", "Label", "DestPath"];

/// The changed keys of `diff`, with the names and durations of a job file.
pub(super) fn in_job_file_terms(mut diff: JobDiff) -> JobDiff {
    translate("Job", &mut diff.fields, &mut diff.objects);
    for group in &mut diff.task_groups {
        translate("Group", &mut group.fields, &mut group.objects);
        for task in &mut group.tasks {
            translate("Task", &mut task.fields, &mut task.objects);
        }
    }
    diff
}

fn translate(block: &str, fields: &mut Vec<FieldDiff>, objects: &mut Vec<ObjectDiff>) {
    fields.retain(|field| field.r#type != DiffType::None || IDENTIFYING.contains(&field.name.as_str()));
    objects.retain(|object| object.r#type != DiffType::None);
    if FREE_FORM.contains(&block) {
        return;
    }
    for field in fields {
        // The key of a map, as in `Env[PATH]`, is the user's.
        let (name, entry) = field.name.split_at(field.name.find('[').unwrap_or(field.name.len()));
        field.name = key(block, name) + entry;
        // The API calls the `wait` of a template `Template`, too.
        let is_wait = block == "Template" && matches!(field.name.as_str(), "min" | "max");
        if is_wait || DURATIONS.contains(&field.name.as_str()) {
            for value in [&mut field.old, &mut field.new] {
                if let Ok(nanos) = value.parse() {
                    *value = Nanos(nanos).to_string();
                }
            }
        }
    }
    for object in objects {
        translate(&object.name, &mut object.fields, &mut object.objects);
        object.name = key(block, &object.name);
    }
}

fn key(block: &str, name: &str) -> String {
    let renamed = RENAMED.iter().find(|(own, _)| *own == name || own.split_once('.') == Some((block, name)));
    renamed.map_or_else(|| snake_case(name), |(_, key)| (*key).to_owned())
}

/// `tls_skip_verify` for `TLSSkipVerify`.
fn snake_case(name: &str) -> String {
    let letters: Vec<_> = name.chars().collect();
    let is_lower = |at: usize| letters.get(at).is_some_and(char::is_ascii_lowercase);
    let mut text = String::new();
    for (at, letter) in letters.iter().enumerate() {
        if at > 0 && letter.is_ascii_uppercase() && (is_lower(at - 1) || is_lower(at + 1)) {
            text.push('_');
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use orch_jobspec::{KeyKind, ParseOptions, Source, parse, supported_keys};
    use orch_model::diff::diff;

    use super::*;

    /// Every name with its new value; a block's value is empty.
    fn entries(fields: &[FieldDiff], objects: &[ObjectDiff]) -> Vec<(String, String)> {
        let mut all: Vec<_> = fields.iter().map(|field| (field.name.clone(), field.new.clone())).collect();
        for object in objects.iter().filter(|object| !FREE_FORM.iter().any(|name| snake_case(name) == object.name)) {
            all.push((object.name.clone(), String::new()));
            all.extend(entries(&object.fields, &object.objects));
        }
        all
    }

    #[test]
    fn names_and_durations_are_those_that_the_parser_reads() {
        let source = || Source::new("full.hcl", include_str!("../../../../jobspec/tests/ok/full.hcl"));
        let keys = supported_keys(source());
        let shown = in_job_file_terms(diff(None, &parse(source(), &ParseOptions::default()).unwrap().job));
        let mut all = entries(&shown.fields, &shown.objects);
        for group in &shown.task_groups {
            all.extend(entries(&group.fields, &group.objects));
            all.extend(group.tasks.iter().flat_map(|task| entries(&task.fields, &task.objects)));
        }
        let mut foreign = BTreeSet::new();
        for (name, value) in &all {
            let name = name.split('[').next().unwrap();
            let is_number = value.parse::<i64>().is_ok();
            let mut kinds = keys.iter().filter(|key| key.name == name).map(|key| key.kind);
            if !kinds.any(|kind| !is_number || !matches!(kind, KeyKind::Duration | KeyKind::Presence)) {
                foreign.insert(name);
            }
        }
        assert_eq!(Vec::from_iter(foreign), ["dispatched", "spec_type", "stop"], "only fields that no job file sets");
    }
}
