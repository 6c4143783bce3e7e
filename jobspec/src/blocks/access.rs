//! Access of a task to secrets and services: identities, Vault, secrets, Consul.

use orch_hcl::BodyWriter;
use orch_model::admission::{FieldPath, Step};
use orch_model::identity::API_AUDIENCE;
use orch_model::job::{Consul, Secret, Task, Vault, WorkloadIdentity};

use super::{Block, Body, Field, Label, Or, block};

/// Cost of an inherited block apart from its values, with the locations of its fields.
const BLOCK_COST: usize = 1024;

/// The `vault` and `secret` blocks of a job or group, which its tasks inherit.
pub(super) struct InheritedAccess {
    vault: Option<(Vault, FieldPath)>,
    vault_cost: usize,
    secrets: Vec<(Secret, FieldPath)>,
    secrets_cost: usize,
}

pub(super) fn inherited_access(body: &mut Body<'_, '_>) -> InheritedAccess {
    let (vault, vault_cost) = body.with_cost(|body| Vault::read(body, "vault"));
    let (secrets, values_cost) = body.with_cost(secrets);
    let secrets_cost = values_cost + secrets.iter().map(|secret| BLOCK_COST + secret.name.len()).sum::<usize>();
    let secrets = secrets.into_iter().map(|secret| {
        let path = body.path_of(Step::block("secret", &secret.name));
        (secret, path)
    });
    let secrets = secrets.collect();
    let vault = vault.map(|vault| (vault, body.path_of(Step::Nth("vault", 0))));
    InheritedAccess { vault, vault_cost: vault_cost + BLOCK_COST, secrets, secrets_cost }
}

impl InheritedAccess {
    /// Copies the `vault` block to a task that has none.
    pub(super) fn add_vault(&self, task: &mut Task, body: &Body<'_, '_>, group: &FieldPath) {
        if let (None, Some((vault, from))) = (&task.vault, &self.vault)
            && body.charge(self.vault_cost)
        {
            task.vault = Some(vault.clone());
            body.inherit(from, &in_task(group, task, Step::Nth("vault", 0)));
        }
    }

    /// Adds the secrets to a task.
    pub(super) fn add_secrets(&self, task: &mut Task, body: &Body<'_, '_>, group: &FieldPath) {
        if !body.charge(self.secrets_cost) {
            return;
        }
        for (secret, from) in &self.secrets {
            body.inherit(from, &in_task(group, task, Step::block("secret", &secret.name)));
            task.secrets.push(secret.clone());
        }
    }
}

fn in_task(group: &FieldPath, task: &Task, step: Step) -> FieldPath {
    let mut path = group.clone();
    path.0.extend([Step::block("task", &task.name), step]);
    path
}

block!(
    Vault {
        role: "role",
        namespace: "namespace",
        cluster: "cluster",
        env: Or("env", true),
        disable_file: "disable_file",
        change_mode: Or("change_mode", "restart"),
        change_signal: "change_signal",
        allow_token_expiration: "allow_token_expiration"
    },
    then = warn_of_policies
);

fn warn_of_policies(_: &mut Vault, body: &mut Body<'_, '_>) {
    body.texts("policies");
    if body.has("policies") {
        body.warn("policies", "`policies` has no effect: write `role`");
    }
}

fn secrets(body: &mut Body<'_, '_>) -> Vec<Secret> {
    body.labelled("secret", "name").into_iter().map(Secret::read_block).collect()
}

block!(Secret { name: Label, provider: "provider", path: "path", config: "config", env: "env" });

block!(Consul { namespace: "namespace", cluster: "cluster", partition: "partition" });

/// Returns the default identity, the first that has no name or is named `default`, and the others.
pub(super) fn identities(body: &mut Body<'_, '_>) -> (Option<WorkloadIdentity>, Vec<WorkloadIdentity>) {
    let mut default = None;
    let mut others = Vec::new();
    for (i, mut block) in body.blocks("identity").into_iter().enumerate() {
        let identity = WorkloadIdentity::read_keys(&mut block);
        let name = if identity.name.is_empty() { "default" } else { &identity.name };
        // Admission replaces that audience before it validates, so it cannot warn of it.
        if name == "default" && identity.audience.iter().any(|audience| audience != API_AUDIENCE) {
            block.warn("aud", "`aud` has no effect in the default identity: give the identity a `name`");
        }
        block.finish();
        let from = Step::Nth("identity", i);
        let to = Step::block("identity", name);
        body.inherit(&body.path_of(from), &body.path_of(to));
        if name == "default" && default.is_none() {
            default = Some(identity);
        } else {
            others.push(identity);
        }
    }
    (default, others)
}

pub(super) fn write_identities(task: &Task, out: &mut BodyWriter) {
    task.identity.write("identity", out);
    task.identities.write("identity", out);
}

block!(WorkloadIdentity {
    name: "name",
    audience: "aud",
    service_name: "service_name",
    extra_claims: "extra_claims",
    ttl: "ttl",
    env: "env",
    file: "file",
    filepath: "filepath",
    change_mode: "change_mode",
    change_signal: "change_signal"
});
