//! Texts with parts that only the node or the job's variable has.

use std::collections::BTreeMap;

use orch_import::{literal, plain_template, verbatim};
use orch_model::job::Template;
use serde_json::json;

use super::Pod;
use crate::config::Datum;
use crate::object::{Kind, ObjectId};
use crate::workload::variable_path;

#[derive(Clone, PartialEq, Eq)]
enum Piece {
    Text(String),
    /// A variable of the task or its node, such as `NOMAD_ALLOC_IP`.
    Variable(String),
    /// The key of an item in the job's variable.
    Item(String),
}

/// No two texts follow each other, so that a `$` and a `{` that meet are escaped.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Value(Vec<Piece>);

impl Value {
    pub(super) fn text(text: &str) -> Self {
        let mut value = Self::default();
        value.push(&Piece::Text(text.to_owned()));
        value
    }

    pub(super) fn variable(name: &str) -> Self {
        Self::default().followed_by(name)
    }

    pub(super) fn followed_by(mut self, variable: &str) -> Self {
        self.0.push(Piece::Variable(variable.to_owned()));
        self
    }

    fn push(&mut self, piece: &Piece) {
        match (self.0.last_mut(), piece) {
            (_, Piece::Text(more)) if more.is_empty() => {}
            (Some(Piece::Text(text)), Piece::Text(more)) => text.push_str(more),
            _ => self.0.push(piece.clone()),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(|(Piece::Text(text) | Piece::Variable(text) | Piece::Item(text))| 64 + text.len()).sum()
    }

    /// Replaces each `$(NAME)` that `lookup` knows. `$$` stands for `$`.
    pub(super) fn expand(text: &str, lookup: &mut dyn FnMut(&str) -> Option<Self>) -> Self {
        let mut value = Self::default();
        let mut rest = text;
        // Spares the search for a `)` that is not there, for each `$(`.
        let mut may_close = true;
        while let Some((before, after)) = rest.split_once('$') {
            value.push(&Piece::Text(before.to_owned()));
            let reference = after.strip_prefix('(').filter(|_| may_close).and_then(|inside| inside.split_once(')'));
            may_close &= reference.is_some() || !after.starts_with('(');
            let (replacement, next) = match reference {
                Some((name, next)) => (lookup(name).unwrap_or_else(|| Self::text(&format!("$({name})"))), next),
                None => (Self::text("$"), after.strip_prefix('$').unwrap_or(after)),
            };
            replacement.0.iter().for_each(|piece| value.push(piece));
            rest = next;
        }
        value.push(&Piece::Text(rest.to_owned()));
        value
    }

    /// The value as a setting of a job; `None` if it needs a template.
    pub(super) fn in_job(&self) -> Option<String> {
        let mut text = String::new();
        for piece in &self.0 {
            match piece {
                Piece::Text(more) => text.push_str(&literal(more)),
                // `$${` would be an escape.
                Piece::Variable(name) if !text.ends_with('$') => text.extend(["${", name, "}"]),
                Piece::Variable(_) | Piece::Item(_) => return None,
            }
        }
        Some(text)
    }

    /// The value as a pipeline of a template. JSON's strings are Go's too.
    fn in_template(&self) -> String {
        let operand = |piece: &Piece| match piece {
            Piece::Text(text) => json!(text).to_string(),
            Piece::Variable(name) => format!("(env {})", json!(name)),
            Piece::Item(key) => format!("(index .ItemsMap {})", json!(key)),
        };
        match &self.0[..] {
            [piece] => operand(piece),
            pieces => format!("print \"\" {}", pieces.iter().map(operand).collect::<Vec<_>>().join(" ")),
        }
    }

    fn has_items(&self) -> bool {
        self.0.iter().any(|piece| matches!(piece, Piece::Item(_)))
    }
}

impl Pod<'_, '_> {
    /// The value of a key. That of a Secret goes to the job's variable.
    pub(super) fn value_of(&mut self, owner: &ObjectId, key: &str, datum: &Datum) -> Value {
        if !self.surroundings.report.spend(256 + datum.text.len()) {
            return Value::default();
        } else if owner.kind != Kind::Secret {
            return Value::text(&datum.text);
        }
        let item = self.surroundings.secrets.item(&owner.name, key);
        self.workload.items.insert(item.clone(), datum.text.clone());
        Value(vec![Piece::Item(item)])
    }

    pub(super) fn file_template(&self, value: &Value, is_binary: bool) -> Template {
        match &value.0[..] {
            [] => verbatim(String::new()),
            [Piece::Text(text)] if !is_binary => verbatim(text.clone()),
            _ => {
                let decoding = if is_binary { " | base64Decode" } else { "" };
                self.template(format!("{{{{ {}{decoding} }}}}", value.in_template()), value.has_items())
            }
        }
    }

    pub(super) fn env_template(&self, variables: &BTreeMap<String, Value>) -> Template {
        let line = |(name, value): (&String, &Value)| format!("{name}={{{{ {} | toJSON }}}}\n", value.in_template());
        let lines = format!("\n{}", variables.iter().map(line).collect::<String>());
        let template = self.template(lines, variables.values().any(Value::has_items));
        // With a line end, the job has the text in lines.
        let template = Template { embedded_tmpl: template.embedded_tmpl + "\n", ..template };
        Template { dest_path: "secrets/env".to_owned(), envvars: true, perms: "0600".to_owned(), ..template }
    }

    fn template(&self, body: String, has_items: bool) -> Template {
        if !has_items {
            return Template { embedded_tmpl: body, ..plain_template() };
        }
        let path = json!(variable_path(&self.workload.job.name));
        // A bad secret must not take down all replicas at once, and a new one must not run a Job again.
        Template {
            embedded_tmpl: format!("{{{{ with nomadVar {path} }}}}{body}{{{{ end }}}}"),
            change_mode: if self.runs_for_ever { "rollout" } else { "noop" }.to_owned(),
            ..Template::default()
        }
    }
}
