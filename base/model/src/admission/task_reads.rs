//! The data that a task reads from the servers, as far as its templates and `secret` blocks spell it out.

use std::collections::BTreeSet;

use super::template_calls::{calls, literal};
use crate::Namespace;
use crate::job::Task;
use crate::kv::KeyQuery;

/// Data of the servers that a task reads, and that access control guards.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskRead {
    /// One variable, which need not exist.
    Variable { namespace: String, path: String },
    /// The list of the variables whose paths begin with `prefix`. The namespace `*` stands for all.
    VariableList { namespace: String, prefix: String },
    /// A key, or a folder of keys.
    Keys(KeyQuery),
    /// The list of nodes.
    Nodes,
    /// Variables or keys whose names only the node finds out: they are computed, or the template is a file.
    Unknown,
}

/// All data that `task` of a job in `namespace` reads.
pub fn reads_of_task(task: &Task, namespace: &Namespace) -> BTreeSet<TaskRead> {
    let own = namespace.as_str();
    let mut reads = BTreeSet::new();
    for template in &task.templates {
        reads.extend(calls(template).filter_map(|(function, after)| read_of_call(function, literal(after), own)));
        if !template.source_path.is_empty() {
            reads.insert(TaskRead::Unknown);
        }
    }
    for secret in task.secrets.iter().filter(|secret| secret.provider == "nomad") {
        let namespace = secret.config.get("namespace").and_then(serde_json::Value::as_str);
        let named = format!("{}@{}", secret.path, namespace.unwrap_or_default());
        reads.insert(if named.contains("${") { TaskRead::Unknown } else { variable(&named, own) });
    }
    reads
}

fn read_of_call(function: &str, argument: Option<&str>, own: &str) -> Option<TaskRead> {
    let read = match function {
        "nomadVar" | "nomadVarExists" => argument.map(|named| variable(named, own)),
        "nomadVarList" | "nomadVarListSafe" => argument.map(|named| {
            let (prefix, namespace) = split(named, own);
            TaskRead::VariableList {
                namespace: namespace.to_owned(),
                prefix: prefix.trim_start_matches('/').to_owned(),
            }
        }),
        "key" | "keyExists" | "keyOrDefault" => argument.map(|name| TaskRead::Keys(KeyQuery::key(name))),
        "ls" | "safeLs" | "tree" | "safeTree" => argument.map(|name| TaskRead::Keys(KeyQuery::folder(name))),
        "nodes" => Some(TaskRead::Nodes),
        _ => return None,
    };
    Some(read.unwrap_or(TaskRead::Unknown))
}

fn variable(named: &str, own: &str) -> TaskRead {
    let (path, namespace) = split(named, own);
    TaskRead::Variable { namespace: namespace.to_owned(), path: path.trim_matches('/').to_owned() }
}

/// Path and namespace of `PATH`, `PATH@NAMESPACE` or `PATH@NAMESPACE.REGION`.
fn split<'a>(named: &'a str, own: &'a str) -> (&'a str, &'a str) {
    let (path, place) = named.trim().split_once('@').unwrap_or((named.trim(), ""));
    let namespace = place.split_once('.').map_or(place, |(namespace, _region)| namespace);
    (path, if namespace.is_empty() { own } else { namespace })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::Template;

    #[test]
    fn a_computed_path_does_not_hide_those_that_are_spelled_out() {
        let embedded_tmpl = r#"{{ nomadVar "/db/" }} {{ nomadVarExists "tls@shared.west" }} {{ tree "flags" }}
            {{ range nomadVarList "users/@*" }}{{ nomadVar .Path }}{{ end }} nomadVar "text""#;
        let templates = vec![Template { embedded_tmpl: embedded_tmpl.into(), ..Template::default() }];
        let expected = [
            TaskRead::Variable { namespace: "apps".into(), path: "db".into() },
            TaskRead::Variable { namespace: "shared".into(), path: "tls".into() },
            TaskRead::VariableList { namespace: "*".into(), prefix: "users/".into() },
            TaskRead::Keys(KeyQuery::folder("flags")),
            TaskRead::Unknown,
        ];
        assert_eq!(reads_of_task(&Task { templates, ..Task::default() }, &"apps".into()), expected.into());
    }
}
