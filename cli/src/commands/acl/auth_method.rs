//! `orch acl auth-method …`.

use anyhow::{Context as _, bail};
use clap::Subcommand;
use orch_api::acl::TextDuration;
use orch_api::acl_login::{AclAuthMethod, AclAuthMethodConfig, AclAuthMethodListStub};
use orch_api::client::QueryOptions;
use serde::Deserialize as _;

use crate::commands::spec_file;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Table, to_json};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum AuthMethodCommand {
    /// List the ways to log in
    List(ListArgs),
    /// Create an auth method
    Create(CreateArgs),
    /// Show an auth method
    Info(InfoArgs),
    /// Change an auth method; what no flag names stays as it is
    Update(UpdateArgs),
    /// Delete an auth method with its binding rules
    Delete(DeleteArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
    /// Name of the auth method
    #[arg(long, value_name = "name")]
    name: String,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, clap::Args)]
pub(crate) struct UpdateArgs {
    /// Name of the auth method
    name: String,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, clap::Args)]
struct Settings {
    /// OIDC for people, JWT for programs
    #[arg(long, value_name = "OIDC|JWT")]
    r#type: Option<String>,
    /// Lifetime of the tokens, such as 1h
    #[arg(long, value_name = "duration")]
    max_token_ttl: Option<orch_model::Nanos>,
    /// Whether the tokens are valid in this region or everywhere
    #[arg(long, value_name = "local|global")]
    token_locality: Option<String>,
    /// Name of the tokens, with ${auth_method_type}, ${auth_method_name} and ${value.NAME}
    #[arg(long, value_name = "format")]
    token_name_format: Option<String>,
    /// Use it for logins that name no method
    #[arg(long, num_args = 0..=1, default_missing_value = "true", value_name = "true|false")]
    default: Option<bool>,
    /// How tokens are verified and read, as JSON: a text, or @ and a file
    #[arg(long, value_name = "JSON|@file")]
    config: Option<String>,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct InfoArgs {
    /// Name of the auth method
    name: String,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DeleteArgs {
    /// Name of the auth method
    name: String,
}

impl Settings {
    fn apply(self, method: &mut AclAuthMethod) -> anyhow::Result<()> {
        method.r#type = self.r#type.unwrap_or_else(|| std::mem::take(&mut method.r#type));
        method.max_token_ttl = self.max_token_ttl.map_or(method.max_token_ttl, TextDuration);
        method.token_locality = self.token_locality.unwrap_or_else(|| std::mem::take(&mut method.token_locality));
        method.token_name_format =
            self.token_name_format.unwrap_or_else(|| std::mem::take(&mut method.token_name_format));
        method.default = self.default.unwrap_or(method.default);
        if let Some(config) = self.config {
            let text = match config.strip_prefix('@') {
                Some(path) => spec_file::read(path.as_ref())?.text().to_owned(),
                None => config,
            };
            method.config = parse_config(&text)?;
        }
        Ok(())
    }
}

/// Reads a configuration, in which a misspelt key could leave out a condition.
fn parse_config(text: &str) -> anyhow::Result<AclAuthMethodConfig> {
    let given: serde_json::Value =
        serde_json::from_str(text).context("the configuration of the auth method is not valid JSON")?;
    let config = AclAuthMethodConfig::deserialize(&given).context("invalid configuration of the auth method")?;
    let known = serde_json::to_value(&config)?;
    let mut keys = given.as_object().into_iter().flat_map(|given| given.keys());
    let is_known = |key: &str| known.as_object().into_iter().flatten().any(|(name, _)| name.eq_ignore_ascii_case(key));
    match keys.find(|key| !is_known(key)) {
        Some(unknown) => bail!("the configuration of an auth method has no key {unknown:?}"),
        None => Ok(config),
    }
}

pub(super) async fn run(context: &Context, command: AuthMethodCommand) -> CommandResult {
    let client = &context.client;
    let (method, format) = match command {
        AuthMethodCommand::List(args) => {
            let (methods, _) = client.acl_auth_methods(&QueryOptions::default()).await?;
            terminal::out(if args.format.is_requested() {
                args.format.render(&methods)?
            } else {
                table(&methods).render(context.style)
            });
            return Ok(SUCCESS);
        }
        AuthMethodCommand::Delete(args) => {
            client.delete_acl_auth_method(&args.name).await?;
            terminal::line(format!("Successfully deleted auth method {}", args.name));
            return Ok(SUCCESS);
        }
        AuthMethodCommand::Create(CreateArgs { name, settings }) => {
            match client.acl_auth_method(&name).await {
                Ok(_) => bail!("auth method {name:?} exists already: change it with `orch acl auth-method update`"),
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error.into()),
            }
            let mut method = AclAuthMethod { name, token_locality: "local".into(), ..AclAuthMethod::default() };
            let format = settings.format.clone();
            settings.apply(&mut method)?;
            (client.put_acl_auth_method(&method).await?, format)
        }
        AuthMethodCommand::Info(args) => (client.acl_auth_method(&args.name).await?, args.format),
        AuthMethodCommand::Update(UpdateArgs { name, settings }) => {
            let mut method = client.acl_auth_method(&name).await?;
            let format = settings.format.clone();
            settings.apply(&mut method)?;
            (client.put_acl_auth_method(&method).await?, format)
        }
    };
    if method.r#type == "OIDC" && method.config.allowed_redirect_uris.is_empty() {
        terminal::err(
            "Warning: every login is refused until the method has AllowedRedirectURIs, such as \
             http://localhost:4649/oidc/callback",
        );
    }
    terminal::out(if format.is_requested() { format.render(&method)? } else { detail(&method)? });
    Ok(SUCCESS)
}

fn table(methods: &[AclAuthMethodListStub]) -> Table {
    let mut table = Table::new(["Name", "Type", "Default"]);
    for method in methods {
        table.row([method.name.as_str(), &method.r#type, if method.default { "true" } else { "false" }]);
    }
    table
}

fn detail(method: &AclAuthMethod) -> anyhow::Result<String> {
    let mut pairs = Pairs::new();
    pairs
        .add("Name", &method.name)
        .add("Type", &method.r#type)
        .add("Locality", &method.token_locality)
        .add("Max Token TTL", method.max_token_ttl.0)
        .add("Token Name Format", &method.token_name_format)
        .add("Default", method.default)
        .add("Create Index", method.create_index)
        .add("Modify Index", method.modify_index);
    Ok(format!("{}\nAuth Method Config\n\n{}", pairs.render(), to_json(&method.config)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_the_configuration_may_have_any_letter_case_but_must_be_known() {
        assert_eq!(parse_config(r#"{"boundAudiences": ["orch"]}"#).unwrap().bound_audiences, ["orch"]);
        assert!(parse_config(r#"{"BoundAudience": []}"#).unwrap_err().to_string().contains("has no key"));
    }
}
