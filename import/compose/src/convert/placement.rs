//! How many instances a service has, and on which nodes.

use orch_import::{HOME_ATTRIBUTE, constraint};
use orch_model::job::{Constraint, Spread};

use super::{Draft, Translator};
use crate::item::{Item, Value};

impl Translator<'_> {
    pub(super) fn placement(&mut self, draft: &mut Draft<'_>) {
        let mode = draft.keys.take("deploy.mode").unwrap_or_default();
        if !["", "replicated", "global"].contains(&mode.text()) {
            self.report.refuse("deploy.mode", mode.place, "a service that is to run once needs `restart: no` instead");
        }
        let replicas = [draft.keys.take("scale"), draft.keys.take("deploy.replicas")].into_iter().flatten().next();
        let of_flag =
            self.options.replicas.get(draft.name).map(|count| Item::new(Value::Int(*count), draft.keys.place));
        match of_flag.or(replicas).filter(|_| self.options.one_off.is_none()) {
            Some(replicas) if draft.is_guest || draft.is_global => {
                self.report.warn("deploy.replicas", replicas.place, "it has no effect for this service");
            }
            Some(replicas) => draft.group.count = replicas.int().unwrap_or(1),
            None => {}
        }
        for constraint in draft.keys.take("deploy.placement.constraints").unwrap_or_default().list() {
            draft.group.constraints.extend(self.constraint(constraint));
        }
        for preference in draft.keys.take("deploy.placement.preferences").unwrap_or_default().list() {
            match attribute(preference.text_at("spread")).filter(|_| !draft.is_global) {
                Some(attribute) => draft.group.spreads.push(Spread { attribute, weight: 50, ..Spread::default() }),
                None => {
                    self.report.warn("deploy.placement.preferences", preference.place, "orch cannot spread by this")
                }
            }
        }
        let per_node = draft.keys.take("deploy.placement.max_replicas_per_node").and_then(|limit| limit.int());
        if let Some(limit) = per_node.filter(|limit| *limit > 0) {
            draft.group.constraints.push(constraint("${node.unique.id}", "distinct_property", &limit.to_string()));
        }
    }

    fn constraint(&mut self, written: &Item) -> Option<Constraint> {
        const KEY: &str = "deploy.placement.constraints";
        let comparison = [("==", "="), ("!=", "!=")].into_iter().find_map(|(sign, operator)| {
            let (subject, value) = written.text().split_once(sign)?;
            Some((subject.trim(), operator, value.trim()))
        });
        if let Some(("node.role", ..)) = comparison {
            self.report.warn(KEY, written.place, "it has no effect: any node can run the service");
            return None;
        }
        // The scheduler would replace a variable in the value.
        let translated =
            comparison.filter(|(.., value)| !value.contains("${")).and_then(|(subject, operator, value)| {
                let value = match (subject, value) {
                    ("node.platform.arch", "x86_64") => "amd64",
                    ("node.platform.arch", "aarch64") => "arm64",
                    _ => value,
                };
                Some(constraint(&attribute(subject)?, operator, value))
            });
        if translated.is_none() {
            self.report.refuse(KEY, written.place, "orch can compare node.hostname, node.platform.* and node.labels.*");
        }
        translated
    }

    /// Keeps the group on the node that has the project's files. A global service finds them on each node.
    pub(super) fn keep_at_home(&self, draft: &mut Draft<'_>) {
        let at_home = self.options.home_node.iter().map(|node| constraint(HOME_ATTRIBUTE, "=", node));
        let missing = at_home.filter(|_| !draft.is_global).find(|at_home| !draft.group.constraints.contains(at_home));
        draft.group.constraints.extend(missing);
    }
}

/// The variable of a node for a property of Swarm's nodes.
fn attribute(property: &str) -> Option<String> {
    let is_key = |key: &&str| key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    let name = match property {
        "node.hostname" => "attr.unique.hostname".to_owned(),
        "node.platform.os" => "attr.kernel.name".to_owned(),
        "node.platform.arch" => "attr.cpu.arch".to_owned(),
        _ => format!("meta.{}", property.strip_prefix("node.labels.").filter(is_key)?),
    };
    Some(format!("${{{name}}}"))
}
