//! Names the files that look deployable and that the source has not read.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{Output, Repository};

/// Warns of each deployable file in `others`, unless `read` has it or a link to it.
pub(super) fn warn(repository: &Repository<'_>, others: &[PathBuf], read: &[PathBuf], output: &mut Output) {
    let mut seen: BTreeSet<PathBuf> = read.iter().filter_map(|path| path.canonicalize().ok()).collect();
    for file in others {
        let Some(format) = Format::of(file) else { continue };
        // Each file once, however many links lead to it.
        if !file.canonicalize().is_ok_and(|real| seen.insert(real)) {
            continue;
        }
        let Ok(bytes) = repository.bytes(file) else { continue };
        if let Some(remedy) = remedy(file, format, &String::from_utf8_lossy(&bytes)) {
            output.warn(format!("{} is not read: {remedy}", file.display()));
        }
    }
}

#[derive(Clone, Copy)]
enum Format {
    Hcl,
    Json,
    Yaml,
}

impl Format {
    fn of(file: &Path) -> Option<Self> {
        match file.extension()?.to_str()? {
            "hcl" => Some(Self::Hcl),
            "json" => Some(Self::Json),
            "yaml" | "yml" => Some(Self::Yaml),
            _ => None,
        }
    }
}

/// What would make the source read the file; `None` if it does not look deployable.
///
/// The text is not parsed, because a file with a mistake must be named too.
fn remedy(file: &Path, format: Format, text: &str) -> Option<String> {
    let (name, stem) = (file.file_name()?.to_string_lossy(), file.file_stem()?.to_string_lossy());
    let text = text.trim_start_matches('\u{feff}');
    let has_line = |start: &str| text.lines().any(|line| line.starts_with(start));
    let is_volume = || text.lines().any(|line| line.starts_with("type") && line.contains("\"host\""));
    let is_service = || has_line("name") && (has_line("select") || has_line("external"));
    match format {
        Format::Hcl if has_line("job ") => Some(format!("to run it, name it {stem}.nomad.hcl")),
        Format::Hcl if is_volume() => Some(format!("to create the volume, name it {stem}.volume.hcl")),
        Format::Hcl if is_service() => Some(format!("to apply the service, name it {stem}.service.hcl")),
        Format::Json if text.contains("\"TaskGroups\"") => Some(format!("to run it, name it {stem}.nomad.json")),
        Format::Yaml if has_line("services:") => {
            Some(format!("name it compose.yaml, or add it to one with COMPOSE_FILE=compose.yaml:{name} in `.env`"))
        }
        Format::Yaml if has_line("apiVersion:") && has_line("kind:") => {
            Some("to run it, move it into a folder named kube".to_owned())
        }
        Format::Hcl | Format::Json | Format::Yaml => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remedy_for(name: &str, text: &str) -> String {
        let file = Path::new(name);
        Format::of(file).and_then(|format| remedy(file, format, text)).unwrap_or_default()
    }

    #[test]
    fn a_deployable_file_gets_the_name_under_which_it_would_be_read() {
        for (name, text, part) in [
            ("db/dump.hcl", "\u{feff}job \"dump\" {\r\n", "name it dump.nomad.hcl"),
            ("data.hcl", "name = \"data\"\ntype = \"host\"\n", "name it data.volume.hcl"),
            ("shop.hcl", "name = \"shop\"\nselect {\n", "name it shop.service.hcl"),
            ("web.json", r#"{"Job": {"TaskGroups": []}}"#, "name it web.nomad.json"),
            ("prod.yml", "# Production\nservices:\n", "COMPOSE_FILE=compose.yaml:prod.yml"),
            ("k8s/web.yaml", "apiVersion: apps/v1\nkind: Deployment\n", "folder named kube"),
        ] {
            assert!(remedy_for(name, text).contains(part), "{name}");
        }
    }

    #[test]
    fn the_configuration_of_a_program_is_not_named() {
        for (name, text) in [
            ("policy.hcl", "namespace \"default\" { policy = \"write\" }"),
            ("package.json", "{}"),
            ("traefik.yaml", "http:\n  services:\n"),
            ("datasource.yaml", "apiVersion: 1\n"),
            ("README.md", "job \"example\" {"),
        ] {
            assert_eq!(remedy_for(name, text), "", "{name}");
        }
    }
}
