//! What the templates of a task wait for.

use std::collections::BTreeMap;

use orch_model::allocation::{Diagnosis, EventCode};

use crate::data::{DataSource, Dependency};

/// Maximum number of dependencies that are named.
const MAX_NAMED: usize = 3;

/// The text of the task's event, which is in Nomad's words, and its diagnosis.
pub(crate) fn describe<'a>(
    missing: impl Iterator<Item = &'a Dependency>,
    data: &dyn DataSource,
) -> (String, Diagnosis) {
    let missing: BTreeMap<_, _> = missing.map(|dependency| (dependency.to_string(), dependency)).collect();
    let more = match missing.len().saturating_sub(MAX_NAMED) {
        0 => String::new(),
        more => format!(", and {more} more"),
    };
    let names: Vec<_> = missing.keys().take(MAX_NAMED).map(String::as_str).collect();
    let mut text = format!("Missing: {}{more}", names.join(", "));

    let namespace = data.env("NOMAD_NAMESPACE").unwrap_or_default();
    let each: Vec<_> = missing.values().take(MAX_NAMED).map(|dependency| diagnose(dependency, &namespace)).collect();
    let subjects: Vec<_> = each.iter().map(|one| &*one.subject).collect();
    let subject = format!("{}{more}", subjects.join(", ")).into();
    let first = each.into_iter().next().unwrap_or_else(|| Diagnosis::new(EventCode::AwaitsTemplateData, ""));
    let mut diagnosis = Diagnosis { subject, ..first };
    if let Some(error) = data.read_error() {
        text.push_str(&format!(", and reading fails: {error}"));
        diagnosis = diagnosis.because(format!("reading fails: {error}"));
    }
    (text, diagnosis)
}

fn diagnose(dependency: &Dependency, own_namespace: &str) -> Diagnosis {
    let (code, noun, name) = match dependency {
        Dependency::Variable(path) if path.namespace == own_namespace => {
            (EventCode::AwaitsVariable, "variable", path.path.clone())
        }
        Dependency::Variable(path) => (EventCode::AwaitsVariable, "variable", path.to_string()),
        Dependency::Service(name, _) => (EventCode::AwaitsService, "service", name.clone()),
        Dependency::Keys(query) if !query.is_folder => (EventCode::AwaitsTemplateData, "key", query.name.clone()),
        Dependency::File(_)
        | Dependency::Services(_)
        | Dependency::VariableExists(_)
        | Dependency::Variables(_)
        | Dependency::Keys(_)
        | Dependency::Nodes
        | Dependency::Vault(_) => return Diagnosis::new(EventCode::AwaitsTemplateData, dependency.to_string()),
    };
    Diagnosis { subject: format!("{noun} {name}").into(), name: name.into(), ..Diagnosis::new(code, "") }
}
