//! `orch setup consul`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use http::Method;
use orch_consul::{ConsulClient, ConsulSettings, TlsSettings};
use orch_model::ids::Secret;
use serde_json::{Value, json};

use super::PublicKeys;
use crate::context::Context;
use crate::env::consul_env;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::terminal;

/// The auth method, as agents expect it by default.
const METHOD: &str = "nomad-workloads";
const POLICY: &str = "policy-nomad-tasks";
/// The role of tasks in the namespace `default`.
const ROLE: &str = "nomad-default-tasks";
const TASKS_MAY: &str = "node_prefix \"\" {\n  policy = \"read\"\n}\n\nservice_prefix \"\" {\n  policy = \"read\"\n}\n\n\
                         key_prefix \"\" {\n  policy = \"read\"\n}\n";

// CONSUL_HTTP_ADDR and CONSUL_HTTP_TOKEN name the Consul agent and a token with `acl = "write"`; CONSUL_HTTP_SSL,
// CONSUL_HTTP_SSL_VERIFY, CONSUL_HTTP_AUTH, CONSUL_CACERT, CONSUL_CLIENT_CERT and CONSUL_CLIENT_KEY apply as well.
#[derive(Debug, clap::Args)]
pub(crate) struct SetupConsulArgs {
    #[command(flatten)]
    keys: PublicKeys,
    /// Remove auth method, binding rules, role and policy
    #[arg(long)]
    destroy: bool,
    /// Do not ask for confirmation
    #[arg(short)]
    yes: bool,
}

pub(super) async fn run(context: &Context, args: SetupConsulArgs) -> CommandResult {
    let settings = settings();
    let parts = format!("the auth method {METHOD}, the role {ROLE} and the policy {POLICY}");
    let question = if args.destroy {
        format!("Remove {parts} from {}? Services and tasks lose their access", settings.address)
    } else {
        format!("Create {parts} in {}? Tasks of the namespace default can then read all keys", settings.address)
    };
    let consul = Acl(ConsulClient::open(settings).context("cannot use the CONSUL_ variables")?);
    if !args.yes && !terminal::confirm(&question)? {
        return Ok(FAILURE);
    }
    if args.destroy {
        consul.destroy().await?;
        terminal::line("Auth method, binding rules, role and policy are removed");
    } else {
        consul.create(&args.keys.url(context)?, &args.keys.authority()?).await?;
        terminal::line(
            "Services and tasks can log in. Add this to the configuration of the servers:\n\n\
             consul {\n  service_identity { aud = [\"consul.io\"] }\n  task_identity { aud = [\"consul.io\"] }\n}",
        );
    }
    Ok(SUCCESS)
}

fn settings() -> ConsulSettings {
    let address = consul_env("HTTP_ADDR").unwrap_or_else(|| "127.0.0.1:8500".to_owned());
    let is = |name: &str, words: [&str; 2]| consul_env(name).is_some_and(|value| words.contains(&value.as_str()));
    let scheme = if is("HTTP_SSL", ["1", "true"]) { "https" } else { "http" };
    let path = |name: &str| consul_env(name).map(PathBuf::from);
    ConsulSettings {
        address: if address.contains("://") { address } else { format!("{scheme}://{address}") },
        token: consul_env("HTTP_TOKEN").map(Secret::new),
        auth: consul_env("HTTP_AUTH").map(Secret::new),
        tls: TlsSettings {
            ca_file: path("CACERT"),
            cert_file: path("CLIENT_CERT"),
            key_file: path("CLIENT_KEY"),
            skip_verify: is("HTTP_SSL_VERIFY", ["0", "false"]),
            ..TlsSettings::default()
        },
        timeout: Duration::from_secs(30),
    }
}

/// The ACL routes of a Consul agent.
struct Acl(ConsulClient);

impl Acl {
    /// The first record of the list `plural` whose fields have the values of `wanted`.
    async fn find(&self, plural: &str, wanted: &[(&str, &Value)]) -> anyhow::Result<Option<Value>> {
        let listed = self.0.call(Method::GET, &["acl", plural], None, None, None).await?;
        let is_wanted = |record: &&Value| wanted.iter().all(|(field, value)| record[field] == **value);
        Ok(listed.as_array().and_then(|records| records.iter().find(is_wanted).cloned()))
    }

    /// Creates `record`, unless a record has the same values in the fields `identity`. Such a record may have been
    /// adapted, and stays as it is.
    async fn ensure(&self, (singular, plural): (&str, &str), identity: &[&str], record: Value) -> anyhow::Result<()> {
        let wanted: Vec<_> = identity.iter().map(|&field| (field, &record[field])).collect();
        let name = format!("{singular} {}", wanted[0].1.as_str().unwrap_or_default());
        if self.find(plural, &wanted).await?.is_some() {
            terminal::line(format!("Kept the existing {name}"));
            return Ok(());
        }
        let created = self.0.call(Method::PUT, &["acl", singular], None, None, Some(record)).await;
        created.map(drop).with_context(|| format!("cannot create the {name}"))
    }

    async fn create(&self, jwks_url: &str, authority: &str) -> anyhow::Result<()> {
        let claims = ["consul_namespace", "nomad_job_id", "nomad_namespace", "nomad_service", "nomad_task"];
        let config = json!({
            "BoundAudiences": ["consul.io"],
            "ClaimMappings": Value::from_iter(claims.map(|claim| (claim, claim))),
            "JWKSURL": jwks_url,
            "JWKSCACert": authority,
            "JWTSupportedAlgs": ["RS256", "EdDSA"],
        });
        let method = json!({ "Name": METHOD, "Type": "jwt", "TokenLocality": "local", "Config": config });
        let created = self.ensure(("auth-method", "auth-methods"), &["Name"], method).await;
        created.context("it takes Consul 1.8 or later, and a token that may write ACLs in CONSUL_HTTP_TOKEN")?;
        for (kind, name, operator) in
            [("service", "${value.nomad_service}", "in"), ("role", "nomad-${value.nomad_namespace}-tasks", "not in")]
        {
            let selector = format!("\"nomad_service\" {operator} value");
            let rule = json!({ "AuthMethod": METHOD, "Selector": selector, "BindType": kind, "BindName": name });
            self.ensure(("binding-rule", "binding-rules"), &["BindName", "AuthMethod"], rule).await?;
        }
        self.ensure(("policy", "policies"), &["Name"], json!({ "Name": POLICY, "Rules": TASKS_MAY })).await?;
        self.ensure(("role", "roles"), &["Name"], json!({ "Name": ROLE, "Policies": [{ "Name": POLICY }] })).await
    }

    async fn destroy(&self) -> anyhow::Result<()> {
        // Consul deletes binding rules and tokens with their auth method.
        for (singular, plural, name, key) in [
            ("auth-method", "auth-methods", METHOD, "Name"),
            ("role", "roles", ROLE, "ID"),
            ("policy", "policies", POLICY, "ID"),
        ] {
            let Some(record) = self.find(plural, &[("Name", &name.into())]).await? else { continue };
            let path = ["acl", singular, record[key].as_str().unwrap_or_default()];
            let deleted = self.0.call(Method::DELETE, &path, None, None, None).await;
            deleted.with_context(|| format!("cannot remove the {singular} {name}"))?;
        }
        Ok(())
    }
}
