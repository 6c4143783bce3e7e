//! The environment of a container.

use std::collections::BTreeMap;

use orch_import::{literal, quoted};
use orch_model::job::Task;

use super::Pod;
use super::container::Quantities;
use super::value::Value;
use crate::config::Datum;
use crate::field::{Field, Site};
use crate::object::{Kind, ObjectId};
use crate::report::Report;

pub(super) struct Environment<'a> {
    variables: BTreeMap<String, Value>,
    report: &'a Report,
}

impl Environment<'_> {
    fn expand(&self, text: &str, choose: impl Fn(&str, &Value) -> Value) -> Value {
        Value::expand(text, &mut |name| {
            let value = self.variables.get(name).filter(|value| self.report.spend(value.bytes()))?;
            Some(choose(name, value))
        })
    }

    /// A setting of the job with its `$(NAME)` replaced. The node fills in the variables that come from a template.
    pub(super) fn setting(&self, field: &Field<'_>) -> String {
        let choose =
            |name: &str, value: &Value| if value.in_job().is_some() { value.clone() } else { Value::variable(name) };
        self.expand(field.text(), choose).in_job().unwrap_or_else(|| {
            field.refuse("a `$` cannot stand before a variable that the node fills in");
            String::new()
        })
    }

    pub(super) fn settings(&self, list: &Field<'_>) -> Vec<String> {
        list.list().iter().map(|word| self.setting(word)).collect()
    }
}

impl<'a> Pod<'a, '_> {
    /// Sets the variables of `task`: those of `envFrom` in their order, and then those of `env`.
    pub(super) fn environment(
        &mut self,
        container: &Field<'a>,
        quantities: &Quantities,
        task: &mut Task,
    ) -> Environment<'a> {
        let mut environment = Environment { variables: BTreeMap::new(), report: container.report };
        for source in container.get("envFrom").list() {
            let prefix = source.get("prefix").text();
            for (name, kind) in [("configMapRef", Kind::ConfigMap), ("secretRef", Kind::Secret)] {
                let reference = source.get(name);
                let id = ObjectId::new(kind, reference.get("name").text());
                let is_optional = reference.get("optional").flag();
                let data = reference.exists().then(|| self.config(&id, is_optional)).flatten();
                // As in Kubernetes, the `binaryData` of a ConfigMap gives no variables.
                for (key, datum) in
                    data.into_iter().flatten().filter(|(_, datum)| kind == Kind::Secret || !datum.is_binary)
                {
                    if !container.report.spend(prefix.len()) {
                        break;
                    }
                    let value = self.text_of(&id, key, datum, &reference);
                    environment.variables.extend(value.map(|value| (format!("{prefix}{key}"), value)));
                }
            }
        }
        for variable in container.get("env").list() {
            let is_name =
                |name: &str| !name.is_empty() && name.bytes().all(|byte| (b' '..=b'~').contains(&byte) && byte != b'=');
            let name = variable.get("name").checked(is_name, "a name in ASCII without `=`");
            let written = variable.get("value").text();
            let source = variable.get("valueFrom");
            let value = if source.is_set() && written.is_empty() {
                self.value_from(&source, quantities)
            } else {
                Some(environment.expand(written, |_, value| value.clone()))
            };
            environment.variables.extend(value.map(|value| (name.to_owned(), value)));
        }
        if self.workload.is_indexed {
            let index = environment.variables.entry("JOB_COMPLETION_INDEX".to_owned());
            index.or_insert_with(|| Value::variable("NOMAD_ALLOC_INDEX"));
        }

        let mut rendered = BTreeMap::new();
        for (name, value) in &environment.variables {
            match value.in_job() {
                Some(text) => drop(task.env.insert(literal(name), text)),
                None if name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte)) => {
                    rendered.insert(name.clone(), value.clone());
                }
                None => container.refuse(format!(
                    "{} has a secret, so its name takes letters, digits, `_`, `.` and `-`",
                    quoted(name)
                )),
            }
        }
        task.templates.extend((!rendered.is_empty()).then(|| self.env_template(&rendered)));
        environment
    }

    fn text_of(&mut self, owner: &ObjectId, key: &str, datum: &Datum, site: &Site<'_>) -> Option<Value> {
        if datum.is_binary {
            site.refuse(format!("{key} of {owner} is binary, so it can only be mounted"));
            return None;
        }
        Some(self.value_of(owner, key, datum))
    }

    /// `None` if the variable is left out.
    fn value_from(&mut self, source: &Field<'a>, quantities: &Quantities) -> Option<Value> {
        for (name, kind) in [("configMapKeyRef", Kind::ConfigMap), ("secretKeyRef", Kind::Secret)] {
            let reference = source.get(name);
            if !reference.exists() {
                continue;
            }
            let id = ObjectId::new(kind, reference.get("name").text());
            let key = reference.get("key").text();
            let is_optional = reference.get("optional").flag();
            let datum = self.config(&id, is_optional)?.get(key);
            if datum.is_none() && !is_optional {
                self.workload.waits_for.insert(format!("the key {} in {id}", quoted(key)));
            }
            return self.text_of(&id, key, datum?, &reference);
        }
        let resource = source.get("resourceFieldRef");
        if resource.exists() { quantities.reference(&resource) } else { self.field_value(&source.get("fieldRef")) }
    }

    /// A field of the downward API.
    pub(super) fn field_value(&self, reference: &Field<'a>) -> Option<Value> {
        reference.get("apiVersion").skip();
        let written = reference.get("fieldPath");
        let path = written.text();
        let subscript = |map: &str| path.strip_prefix(map)?.strip_prefix("['")?.strip_suffix("']");
        let is_stateful = self.workload.kind() == Kind::StatefulSet;
        let lines = |map: &BTreeMap<&str, &str>| {
            let lines: Vec<_> = map.iter().map(|(key, value)| format!("{key}={}", serde_json::json!(value))).collect();
            Value::text(&lines.join("\n"))
        };
        let value = match (path, subscript("metadata.labels"), subscript("metadata.annotations")) {
            ("metadata.name", ..) => self.name.clone(),
            ("metadata.namespace", ..) => Value::text(self.surroundings.namespace),
            ("metadata.uid", ..) => Value::variable("NOMAD_ALLOC_ID"),
            ("metadata.labels", ..) => lines(&self.workload.labels),
            ("metadata.annotations", ..) => lines(&self.annotations),
            ("spec.nodeName", ..) => Value::variable("node.unique.name"),
            ("spec.serviceAccountName", ..) => Value::text(self.service_account),
            ("status.podIP" | "status.podIPs", ..) if self.workload.is_in_mesh() => Value::variable("NOMAD_ALLOC_IP"),
            ("status.podIP" | "status.podIPs" | "status.hostIP" | "status.hostIPs", ..) => {
                Value::variable("attr.unique.network.ip-address")
            }
            (_, Some("statefulset.kubernetes.io/pod-name"), _) if is_stateful => self.name.clone(),
            (_, Some("apps.kubernetes.io/pod-index"), _) if is_stateful => Value::variable("NOMAD_ALLOC_INDEX"),
            (_, Some("batch.kubernetes.io/job-completion-index"), _)
            | (.., Some("batch.kubernetes.io/job-completion-index")) => Value::variable("NOMAD_ALLOC_INDEX"),
            (_, Some(key), _) => Value::text(self.workload.labels.get(key).unwrap_or(&"")),
            (.., Some(key)) => Value::text(self.annotations.get(key).unwrap_or(&"")),
            _ => {
                written.fail("a pod has no such field");
                return None;
            }
        };
        written.report.spend(value.bytes()).then_some(value)
    }
}
