//! Builds the configuration of artifact downloads and templates.

use std::path::PathBuf;
use std::time::Duration;

use orch_client::Config;
use orch_template::Wait;

use crate::merged::MergedSettings;

pub(crate) fn build(merged: &mut MergedSettings, config: &mut Config) {
    artifacts(merged, config);
    templates(merged, config);
}

fn artifacts(merged: &mut MergedSettings, config: &mut Config) {
    let own = &mut config.artifacts;
    let timeouts = [
        ("client.artifact.http_read_timeout", &mut own.http_read_timeout),
        ("client.artifact.git_timeout", &mut own.git_timeout),
        ("client.artifact.s3_timeout", &mut own.s3_timeout),
    ];
    for (path, timeout) in timeouts {
        *timeout = merged.duration(path).unwrap_or(*timeout);
    }
    let sizes = [
        ("client.artifact.cache_size", &mut own.cache_size),
        ("client.artifact.http_max_size", &mut own.http_max_size),
        ("client.artifact.decompression_size_limit", &mut own.decompression_size_limit),
    ];
    for (path, size) in sizes {
        *size = merged.bytes(path).unwrap_or(*size);
    }
    let files = merged.int("client.artifact.decompression_file_count_limit", 0, i64::MAX);
    own.decompression_file_count_limit = files.unwrap_or(own.decompression_file_count_limit);
    own.disable_artifact_inspection = merged.bool("client.artifact.disable_artifact_inspection").unwrap_or(false);
    own.disable_filesystem_isolation = merged.bool("client.artifact.disable_filesystem_isolation").unwrap_or(false);
    let paths = "client.artifact.filesystem_isolation_extra_paths";
    for text in merged.list(paths) {
        match text.parse() {
            Ok(path) => own.filesystem_isolation_extra_paths.push(path),
            Err(message) => merged.reject(paths, format_args!("is not valid: {message}")),
        }
    }
    own.allow_file = merged.bool("client.artifact.allow_file").unwrap_or(false);
    own.netrc = merged.text("client.artifact.netrc").map(PathBuf::from);
    if let Some(names) = merged.text("client.artifact.set_environment_variables") {
        let names = names.split(',').map(str::trim).filter(|name| !name.is_empty());
        own.set_environment_variables = names.map(str::to_owned).collect();
        own.find_aws_profile(&config.host_env);
    }
}

fn templates(merged: &mut MergedSettings, config: &mut Config) {
    let own = &mut config.templates;
    own.wait = wait(merged, "client.template.wait");
    own.wait_bounds = wait(merged, "client.template.wait_bounds");
    own.vault_interval = merged.interval("client.template.vault_default_lease_duration").unwrap_or(own.vault_interval);
}

/// The `wait` block at `path`; `None` if it is missing or disabled. The default of `max` is four times `min`.
fn wait(merged: &mut MergedSettings, path: &str) -> Option<Wait> {
    if merged.bool(&format!("{path}.enabled")) == Some(false) {
        return None;
    }
    let [min, max] = ["min", "max"].map(|key| merged.duration(&format!("{path}.{key}")));
    if min.is_none() && max.is_none() {
        return None;
    }
    let min = min.unwrap_or(Duration::ZERO);
    let max = max.unwrap_or(min * 4);
    if max < min {
        merged.reject(&format!("{path}.max"), format_args!("must be at least min, {min:?}, not {max:?}"));
    }
    Some(Wait { min, max: max.max(min) })
}

#[cfg(test)]
mod tests {
    use crate::tests::{ConfigFiles, SERVER};

    #[test]
    fn each_timeout_for_artifacts_sets_its_own_field() {
        let keys = "http_read_timeout = \"1s\"\n git_timeout = \"2s\"\n s3_timeout = \"3s\"";
        let text = format!("{SERVER}client {{\n enabled = true\n artifact {{\n {keys}\n }}\n}}\n");
        let own = ConfigFiles::new().with("a.hcl", &text).load().unwrap().client.unwrap().artifacts;
        assert_eq!([own.http_read_timeout, own.git_timeout, own.s3_timeout].map(|time| time.as_secs()), [1, 2, 3]);
    }
}
