//! Access of a task to secrets and services: identities, Vault, secrets, Consul.

use orch_model::admission::{FieldPath, Step};
use orch_model::identity::API_AUDIENCE;
use orch_model::job::{Consul, Secret, Task, Vault, WorkloadIdentity};

use super::Body;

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
    let (vault, vault_cost) = body.with_cost(|body| body.block("vault").map(vault));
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

pub(super) fn vault(mut body: Body<'_, '_>) -> Vault {
    body.texts("policies");
    if body.has("policies") {
        body.warn("policies", "`policies` has no effect: write `role`");
    }
    let vault = Vault {
        role: body.text("role"),
        namespace: body.text("namespace"),
        cluster: body.text("cluster"),
        env: body.opt_flag("env").unwrap_or(true),
        disable_file: body.flag("disable_file"),
        change_mode: body.text_or("change_mode", "restart"),
        change_signal: body.text("change_signal"),
        allow_token_expiration: body.flag("allow_token_expiration"),
    };
    body.finish();
    vault
}

pub(super) fn secrets(body: &mut Body<'_, '_>) -> Vec<Secret> {
    let secrets = body.labelled("secret", "name").into_iter().map(|(name, mut body)| {
        let secret = Secret {
            name,
            provider: body.text("provider"),
            path: body.text("path"),
            config: body.values("config"),
            env: body.text_map("env"),
        };
        body.finish();
        secret
    });
    secrets.collect()
}

pub(super) fn consul(mut body: Body<'_, '_>) -> Consul {
    let consul =
        Consul { namespace: body.text("namespace"), cluster: body.text("cluster"), partition: body.text("partition") };
    body.finish();
    consul
}

/// Returns the default identity, the first that has no name or is named `default`, and the others.
pub(super) fn identities(body: &mut Body<'_, '_>) -> (Option<WorkloadIdentity>, Vec<WorkloadIdentity>) {
    let mut default = None;
    let mut others = Vec::new();
    for (i, mut block) in body.blocks("identity").into_iter().enumerate() {
        let identity = identity_keys(&mut block);
        let name = if identity.name.is_empty() { "default" } else { &identity.name };
        // Admission replaces that audience before it validates, so it cannot warn of it.
        if name == "default" && identity.audience.iter().any(|audience| audience != API_AUDIENCE) {
            block.warn("aud", "`aud` has no effect in the default identity: give the identity a `name`");
        }
        block.finish();
        let (from, to) = (Step::Nth("identity", i), Step::block("identity", name));
        body.inherit(&body.path_of(from), &body.path_of(to));
        if name == "default" && default.is_none() {
            default = Some(identity);
        } else {
            others.push(identity);
        }
    }
    (default, others)
}

pub(super) fn identity(mut body: Body<'_, '_>) -> WorkloadIdentity {
    let identity = identity_keys(&mut body);
    body.finish();
    identity
}

fn identity_keys(body: &mut Body<'_, '_>) -> WorkloadIdentity {
    WorkloadIdentity {
        name: body.text("name"),
        audience: body.texts("aud"),
        change_mode: body.text("change_mode"),
        change_signal: body.text("change_signal"),
        env: body.flag("env"),
        file: body.flag("file"),
        filepath: body.text("filepath"),
        service_name: body.text("service_name"),
        ttl: body.nanos("ttl"),
        extra_claims: body.texts("extra_claims"),
    }
}
