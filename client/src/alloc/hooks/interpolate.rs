//! Interpolation of `${variable}` in job settings.

use std::collections::BTreeMap;

use orch_model::interpolation::{Inserted, MAX_INSERTED, replace_variables};
use orch_model::job::Service;
use serde_json::Value;

/// Variables by name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Variables {
    /// The task's environment.
    pub(crate) env: BTreeMap<String, String>,
    /// Properties of the node: `node.*`, `attr.*` and `meta.*`.
    pub(crate) node: BTreeMap<String, String>,
    /// Beyond its limit, variables stay as they are written, and [`Self::check_size`] fails.
    pub(crate) inserted: Inserted,
}

impl Variables {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let found = self.env.get(name).or_else(|| self.node.get(name)).or_else(|| {
            let quoted = name.strip_prefix("env[\"").and_then(|rest| rest.strip_suffix("\"]"));
            self.env.get(quoted.or_else(|| name.strip_prefix("env."))?)
        });
        // `${NOMAD_PORT_a-b}` has the label as the job writes it, the environment as shells accept it.
        let sanitized = || self.env.get(&format!("NOMAD_{}", sanitize(name.strip_prefix("NOMAD_")?)));
        found.or_else(sanitized).map(String::as_str)
    }

    /// Replaces the known variables in `text`, and keeps unknown ones.
    pub(crate) fn interpolate(&self, text: &str) -> String {
        let mut unknown = Vec::new();
        self.replace(text, &mut unknown)
    }

    /// Replaces all variables in a driver's configuration. Unknown ones are an error.
    pub(crate) fn interpolate_config(
        &self,
        config: &BTreeMap<String, Value>,
    ) -> Result<BTreeMap<String, Value>, UnknownVariables> {
        let mut unknown = Vec::new();
        let interpolated =
            config.iter().map(|(key, value)| (key.clone(), self.interpolate_value(value, &mut unknown))).collect();
        if unknown.is_empty() { Ok(interpolated) } else { Err(UnknownVariables { names: unknown.join(", ") }) }
    }

    fn interpolate_value(&self, value: &Value, unknown: &mut Vec<String>) -> Value {
        match value {
            Value::String(text) => Value::String(self.replace(text, unknown)),
            Value::Array(items) => items.iter().map(|item| self.interpolate_value(item, unknown)).collect(),
            Value::Object(fields) => {
                let fields = fields.iter();
                let interpolated =
                    fields.map(|(key, value)| (self.replace(key, unknown), self.interpolate_value(value, unknown)));
                Value::Object(interpolated.collect())
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
        }
    }

    /// Replaces variables, and collects unknown ones. `$${` is an escaped `${`.
    fn replace(&self, text: &str, unknown: &mut Vec<String>) -> String {
        replace_variables(text, |name| {
            let value = self.get(name);
            if value.is_none() {
                unknown.push(format!("${{{name}}}"));
            }
            self.inserted.count(value?)
        })
    }

    /// Fails if variables have inserted too much into the texts so far.
    pub(crate) fn check_size(&self) -> Result<(), String> {
        if self.inserted.is_too_much() {
            return Err(format!("`${{…}}` inserts more than {} MiB into the settings of the task", MAX_INSERTED >> 20));
        }
        Ok(())
    }
}

/// The texts of a service that can have variables, and that everyone who can list services sees.
pub(crate) fn public_texts(service: &Service) -> impl Iterator<Item = &String> {
    let Service { name, tags, canary_tags, meta, canary_meta, .. } = service;
    let meta = meta.iter().chain(canary_meta).flat_map(|(key, value)| [key, value]);
    [name].into_iter().chain(tags).chain(canary_tags).chain(meta)
}

/// Replaces characters that shells don't accept in variable names.
pub(super) fn sanitize(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '_' }).collect()
}

/// Unknown variables in a driver's configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to parse config: unknown variable {names}; for a literal ${{ write $$${{ in a job file, $${{ in JSON")]
pub(crate) struct UnknownVariables {
    names: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables() -> Variables {
        let mut variables = Variables::default();
        variables.env.insert("NOMAD_PORT_http".into(), "8080".into());
        variables.node.insert("attr.kernel.name".into(), "linux".into());
        variables
    }

    #[test]
    fn variables_are_replaced_and_other_text_is_kept() {
        for (text, expected) in [
            ("a ${NOMAD_PORT_http} b", "a 8080 b"),
            ("${attr.kernel.name}-${env[\"NOMAD_PORT_http\"]}", "linux-8080"),
            ("${unknown} $HOME ${ x.y } ${", "${unknown} $HOME ${ x.y } ${"),
            ("$${NOMAD_PORT_http}", "${NOMAD_PORT_http}"),
        ] {
            assert_eq!(variables().interpolate(text), expected);
        }
    }

    #[test]
    fn labels_and_keys_can_be_written_as_in_the_job() {
        let mut variables = variables();
        let names = ["NOMAD_PORT_a_b", "NOMAD_META_x_y", "OWN_a_b"];
        variables.env.extend(names.map(|name| (name.to_owned(), "1".to_owned())));
        assert_eq!(variables.interpolate("${NOMAD_PORT_a-b} ${NOMAD_META_x.y}"), "1 1");
        // The second is a default value for a shell.
        let kept = "${OWN_a-b} ${NOMAD_PORT_http:-80}";
        assert_eq!(variables.interpolate(kept), kept);
    }

    #[test]
    fn unknown_variables_in_a_driver_configuration_are_rejected() {
        let config = serde_json::json!({"args": ["-p", "${NOMAD_PORT_http}", {"x": "${oops.a}"}], "n": 3});
        let config: BTreeMap<String, Value> = serde_json::from_value(config).unwrap();
        let error = variables().interpolate_config(&config).unwrap_err().to_string();
        assert!(error.contains("unknown variable ${oops.a}"), "{error}");
    }

    #[test]
    fn all_texts_together_get_a_limited_number_of_bytes() {
        let variables = Variables { env: [("A".into(), "a".repeat(MAX_INSERTED / 4))].into(), ..Variables::default() };
        for _ in 0..2 {
            assert_eq!(variables.interpolate("${A}${A}").len(), MAX_INSERTED / 2);
        }
        assert_eq!(variables.check_size(), Ok(()));
        assert_eq!(variables.interpolate("${A}"), "${A}");
        assert!(variables.check_size().unwrap_err().contains("more than 4 MiB"));
    }
}
