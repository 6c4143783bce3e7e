//! Rules about templates and artifacts.

use std::path::Path;

use super::Checks;
use super::text::{cleaned, escapes_allocation, is_interpolated, place_in_allocation};
use crate::admission::template_calls::{VAULT_FUNCTIONS, called_functions, read_keys, read_variables};
use crate::job::{ChangeMode, Task, TaskArtifact, Template};

const OUTSIDE: &str = "escapes the allocation directory";
const PRIVATE: &str = "is in private/, which is reserved for the agent";

pub(super) fn check(checks: &mut Checks<'_>, task: &Task) {
    checks.each("template", &task.templates, |checks, template| {
        self::template(checks, template);
        let asks_vault = called_functions(template).any(|function| VAULT_FUNCTIONS.contains(&function));
        let why = "calls a function of Vault: the task needs a vault block for that";
        checks.refuse_if(asks_vault && task.vault.is_none(), "data", why);
    });
    let destinations: Vec<String> =
        task.templates.iter().filter(|t| !t.dest_path.is_empty()).map(|t| cleaned(&t.dest_path)).collect();
    checks.unique("template destination", destinations.iter().map(String::as_str));
    checks.each("artifact", &task.artifacts, artifact);
}

/// Whether a template's source is certainly outside the allocation directory. Paths with `${…}` are checked by the
/// client.
fn is_outside(path: &str) -> bool {
    let seen_by_task = ["/alloc", "/local", "/secrets"];
    let absolute = path.starts_with('/') && !seen_by_task.iter().any(|place| Path::new(path).starts_with(place));
    !is_interpolated(path) && (absolute || escapes_allocation(path))
}

fn template(checks: &mut Checks<'_>, template: &Template) {
    let sources = [&template.source_path, &template.embedded_tmpl];
    if sources.iter().all(|source| source.is_empty()) {
        checks.refuse_block("a template needs data or a source");
    }
    checks.refuse_if(template.dest_path.is_empty(), "destination", "a template needs a destination");
    checks.refuse_if(escapes_allocation(&template.dest_path), "destination", OUTSIDE);
    match place_in_allocation(&template.dest_path) {
        (".", place) => checks.refuse_if(place == "private", "destination", PRIVATE),
        ("alloc", _) => {}
        _ => checks.refuse("destination", "must be in the task's directory or in ../alloc"),
    }
    checks.refuse_if(is_outside(&template.source_path), "source", OUTSIDE);
    match template.change_mode() {
        None => {
            checks.refuse("change_mode", format!("{:?} is not one of {}", template.change_mode, ChangeMode::choices()))
        }
        Some(ChangeMode::Signal) => {
            checks.refuse_if(template.change_signal.is_empty(), "change_signal", "is required with change_mode signal");
            checks.refuse_if(
                template.envvars,
                "change_mode",
                "a signal does not update environment variables: use restart or noop",
            );
        }
        Some(ChangeMode::Script) => match &template.change_script {
            None => checks.refuse("change_script", "is required with change_mode script"),
            Some(script) => checks.block("change_script", "", |checks| {
                checks.refuse_if(script.command.is_empty(), "command", "a script needs a command");
                checks.refuse_if(script.timeout.0 < 0, "timeout", "must not be negative");
            }),
        },
        Some(ChangeMode::Rollout) => {
            let why =
                "rollout needs `data` with variables or keys whose paths are written out, such as nomadVar \"app/db\"";
            let is_known = read_variables(template)
                .zip(read_keys(template))
                .is_some_and(|(paths, keys)| paths.len() + keys.len() > 0);
            checks.refuse_if(!is_known || !template.source_path.is_empty(), "change_mode", why);
        }
        Some(ChangeMode::Noop | ChangeMode::Restart) => {}
    }
    checks.refuse_if(template.splay.0 < 0, "splay", "must not be negative");
    let octal = u32::from_str_radix(&template.perms, 8).is_ok_and(|bits| bits <= 0o7777);
    checks.refuse_if(!octal, "perms", "must be octal permissions such as 0644");
    if template.vault_grace.0 != 0 {
        checks.warn("`vault_grace` is deprecated and ignored");
    }
    if let Some(wait) = &template.wait {
        let min = wait.min.unwrap_or_default();
        let max = wait.max;
        checks.block("wait", "", |checks| {
            checks.refuse_if(min.0 < 0, "min", "must not be negative");
            checks.refuse_if(max.is_some_and(|max| min > max), "min", "must not exceed max");
        });
    }
}

fn artifact(checks: &mut Checks<'_>, artifact: &TaskArtifact) {
    checks.refuse_if(artifact.getter_source.is_empty(), "source", "an artifact needs a source");
    let is_oci = ["oci://", "oci::"].iter().any(|scheme| artifact.getter_source.trim_start().starts_with(scheme));
    checks.refuse_if(is_oci, "source", "OCI artifacts are not supported: use http, https, git or s3");
    checks.choice("mode", &artifact.getter_mode, &["any", "file", "dir"]);
    checks.refuse_if(escapes_allocation(&artifact.relative_dest), "destination", OUTSIDE);
    let (directory, place) = place_in_allocation(&artifact.relative_dest);
    checks.refuse_if(directory != "alloc" && place == "private", "destination", PRIVATE);
    let Some(checksum) = artifact.getter_options.get("checksum").filter(|text| !is_interpolated(text)) else { return };
    if !is_checksum(checksum) {
        checks.refuse(
            "options",
            format!("checksum {checksum:?} is not <type>:<hex> with type md5, sha1, sha256 or sha512"),
        );
    }
}

fn is_checksum(text: &str) -> bool {
    let Some((kind, digits)) = text.trim().split_once(':') else { return false };
    let length = match kind {
        "md5" => 32,
        "sha1" => 40,
        "sha256" => 64,
        "sha512" => 128,
        _ => return false,
    };
    digits.len() == length && digits.bytes().all(|b| b.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_only_reads_files_of_its_allocation() {
        for (path, expected) in [
            ("local/x.tpl", false),
            ("../alloc/x.tpl", false),
            ("/local/x.tpl", false),
            ("/alloc/data/x.tpl", false),
            ("${NOMAD_ALLOC_DIR}/x.tpl", false),
            ("", false),
            ("/etc/motd", true),
            ("/localx/y", true),
            ("../../other/x.tpl", true),
        ] {
            assert_eq!(is_outside(path), expected, "{path}");
        }
    }
}
