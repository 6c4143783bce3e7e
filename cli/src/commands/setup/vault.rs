//! `orch setup vault`.

use std::path::PathBuf;

use anyhow::Context as _;
use http::Method;
use orch_model::ids::Secret;
use orch_vault::{TlsSettings, VaultClient, VaultError, VaultSettings};
use serde_json::{Value, json};

use super::PublicKeys;
use crate::context::Context;
use crate::env::vault_env;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::output::{DataFormat, Table};
use crate::terminal;

/// The auth method, as agents expect it by default.
const AUTH_PATH: &str = "jwt-nomad";
/// The name of role and policy.
const WORKLOADS: &str = "nomad-workloads";
/// The audience of the identities with which tasks log in, unless the servers are configured otherwise.
const AUDIENCE: &str = "vault.io";

// Makes the auth method jwt-nomad, and a role and a policy nomad-workloads, with which each task reads the secrets of its job.
// VAULT_ADDR and VAULT_TOKEN name the Vault and a token that may configure it; VAULT_NAMESPACE, VAULT_CACERT,
// VAULT_CLIENT_CERT, VAULT_CLIENT_KEY, VAULT_TLS_SERVER_NAME and VAULT_SKIP_VERIFY apply as well.
#[derive(Debug, clap::Args)]
pub(crate) struct SetupVaultArgs {
    #[command(flatten)]
    keys: PublicKeys,
    /// Path of the key-value secrets engine, of version 2
    #[arg(long, value_name = "path", default_value = "secret")]
    kv_path: String,
    /// Only show what exists; the exit code is 1 if something is missing
    #[arg(long, conflicts_with = "destroy")]
    check: bool,
    /// Remove auth method, role and policy
    #[arg(long)]
    destroy: bool,
    /// Do not ask for confirmation
    #[arg(short)]
    yes: bool,
    #[command(flatten)]
    format: DataFormat,
}

/// A Vault, and the right to configure it.
struct Administration {
    client: VaultClient,
    token: Secret<String>,
}

impl Administration {
    fn from_environment() -> anyhow::Result<Self> {
        let address =
            vault_env("ADDR").context("set VAULT_ADDR to the address of Vault, such as https://127.0.0.1:8200")?;
        let token =
            vault_env("TOKEN").context("set VAULT_TOKEN to a token that may configure auth methods and policies")?;
        let path = |name: &str| vault_env(name).map(PathBuf::from);
        let settings = VaultSettings {
            address,
            namespace: vault_env("NAMESPACE").unwrap_or_default(),
            tls: TlsSettings {
                ca_file: path("CACERT"),
                ca_path: path("CAPATH"),
                cert_file: path("CLIENT_CERT"),
                key_file: path("CLIENT_KEY"),
                server_name: vault_env("TLS_SERVER_NAME"),
                skip_verify: vault_env("SKIP_VERIFY").is_some_and(|value| !["0", "false"].contains(&value.as_str())),
            },
            ..VaultSettings::default()
        };
        let client = VaultClient::open(settings).context("cannot use the VAULT_ variables")?;
        Ok(Self { client, token: Secret::new(token) })
    }

    async fn call(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value, VaultError> {
        self.client.call(method, path, Some(&self.token), body.as_ref()).await
    }

    async fn write(&self, path: &str, body: Value) -> anyhow::Result<()> {
        let written = self.call(Method::POST, path, Some(body)).await;
        written.map(drop).with_context(|| format!("cannot write {path}"))
    }

    /// Reads a path; `None` if it does not exist.
    async fn read(&self, path: &str) -> anyhow::Result<Option<Value>> {
        match self.call(Method::GET, path, None).await {
            Ok(found) => Ok(Some(found)),
            // Vault's answer to a request below an auth method that does not exist.
            Err(VaultError::Refused { status: 400 | 404, .. }) => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {path}")),
        }
    }

    /// The name under which policies know the auth method.
    async fn accessor(&self) -> anyhow::Result<Option<String>> {
        let methods = self.read("sys/auth").await?.unwrap_or_default();
        let accessor = methods.get("data").and_then(|all| all.get(format!("{AUTH_PATH}/"))?.get("accessor")?.as_str());
        Ok(accessor.map(str::to_owned))
    }
}

pub(super) async fn run(context: &Context, args: SetupVaultArgs) -> CommandResult {
    let vault = Administration::from_environment()?;
    if args.check {
        return check(context, &vault, &args.format).await;
    }
    anyhow::ensure!(!args.format.is_requested(), "-json and -t need -check");
    let address = vault.client.settings().address.clone();
    let question = if args.destroy {
        format!(
            "Remove the auth method {AUTH_PATH}, and role and policy {WORKLOADS}, from {address}? Tasks lose their access"
        )
    } else {
        format!("Create the auth method {AUTH_PATH}, and role and policy {WORKLOADS}, in {address}?")
    };
    if !args.yes && !terminal::confirm(&question)? {
        return Ok(FAILURE);
    }
    if args.destroy { destroy(&vault).await } else { create(context, &vault, args).await }
}

async fn create(context: &Context, vault: &Administration, args: SetupVaultArgs) -> CommandResult {
    let jwks_url = args.keys.url(context)?;
    let authority = args.keys.authority()?;
    let kv = args.kv_path.trim_matches('/');
    if vault.accessor().await?.is_none() {
        let method = json!({ "type": "jwt", "description": "Tasks of orch and Nomad" });
        vault.write(&format!("sys/auth/{AUTH_PATH}"), method).await?;
    }
    let accessor = vault.accessor().await?.context("Vault does not list the new auth method")?;
    let config = json!({
        "jwks_url": jwks_url,
        "jwks_ca_pem": authority,
        "jwt_supported_algs": ["RS256", "EdDSA"],
        "default_role": WORKLOADS,
    });
    let configured = vault.write(&format!("auth/{AUTH_PATH}/config"), config).await;
    configured.with_context(|| format!("Vault must reach the cluster's public keys at {jwks_url}: see -jwks-url"))?;
    vault.write(&format!("sys/policies/acl/{WORKLOADS}"), json!({ "policy": policy(kv, &accessor) })).await?;
    vault.write(&format!("auth/{AUTH_PATH}/role/{WORKLOADS}"), role()).await?;
    let namespace = match vault.client.namespace() {
        "" => String::new(),
        name => format!("\n  namespace = {name:?}"),
    };
    terminal::line(format!(
        "Tasks can log in. They read the secrets below {kv}/NAMESPACE/JOB, such as {kv}/default/web/db. Add this to the \
         configuration of the agents:\n\nvault {{\n  enabled = true\n  address = {:?}{namespace}\n}}",
        vault.client.settings().address
    ));
    Ok(SUCCESS)
}

/// Each task reads the secrets of its own job.
fn policy(kv: &str, accessor: &str) -> String {
    let claim = |name: &str| format!("{{{{identity.entity.aliases.{accessor}.metadata.{name}}}}}");
    let own = format!("{}/{}", claim("nomad_namespace"), claim("nomad_job_id"));
    format!(
        "path \"{kv}/data/{own}\" {{\n  capabilities = [\"read\"]\n}}\n\
         path \"{kv}/data/{own}/*\" {{\n  capabilities = [\"read\"]\n}}\n\
         path \"{kv}/metadata/{own}/*\" {{\n  capabilities = [\"list\"]\n}}\n"
    )
}

fn role() -> Value {
    json!({
        "role_type": "jwt",
        "bound_audiences": [AUDIENCE],
        // The policy depends on the metadata of this alias, so jobs of the same name must not share one.
        "user_claim": "sub",
        "claim_mappings": {
            "nomad_namespace": "nomad_namespace",
            "nomad_job_id": "nomad_job_id",
            "nomad_task": "nomad_task",
        },
        "token_type": "service",
        "token_policies": [WORKLOADS],
        "token_period": 1800,
        "token_explicit_max_ttl": 0,
    })
}

async fn destroy(vault: &Administration) -> CommandResult {
    // The role goes with its auth method.
    for path in [format!("sys/auth/{AUTH_PATH}"), format!("sys/policies/acl/{WORKLOADS}")] {
        vault.call(Method::DELETE, &path, None).await.with_context(|| format!("cannot remove {path}"))?;
    }
    terminal::line("Auth method, role and policy are removed");
    Ok(SUCCESS)
}

async fn check(context: &Context, vault: &Administration, format: &DataFormat) -> CommandResult {
    let method = vault.accessor().await?.is_some();
    let config = vault.read(&format!("auth/{AUTH_PATH}/config")).await?;
    let keys = config.as_ref().and_then(|config| config.pointer("/data/jwks_url")?.as_str()).unwrap_or_default();
    let role = vault.read(&format!("auth/{AUTH_PATH}/role/{WORKLOADS}")).await?.is_some();
    let policy = vault.read(&format!("sys/policies/acl/{WORKLOADS}")).await?.is_some();
    let is_complete = method && !keys.is_empty() && role && policy;
    if format.is_requested() {
        let found =
            json!({ "AuthMethod": method, "JWKSURL": keys, "Role": role, "Policy": policy, "Complete": is_complete });
        terminal::out(format.render(&found)?);
    } else {
        let mut table = Table::new(["Part", "Name", "Status"]);
        let status = |exists: bool| if exists { "exists" } else { "missing" };
        table.row(["Auth method", AUTH_PATH, status(method)]);
        table.row(["Public keys", keys, status(!keys.is_empty())]);
        table.row(["Role", WORKLOADS, status(role)]);
        table.row(["Policy", WORKLOADS, status(policy)]);
        terminal::out(table.render(context.style));
    }
    Ok(if is_complete { SUCCESS } else { FAILURE })
}
