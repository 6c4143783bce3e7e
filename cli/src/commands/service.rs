//! `orch service …`.

use clap::Subcommand;
use orch_api::client::QueryOptions;
use orch_model::service::ServiceRegistration;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{Table, Verbose, to_json};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum ServiceCommand {
    /// List the services that have instances
    List(ServiceListArgs),
    /// Show the instances of a service, with status and address
    Info(ServiceInfoArgs),
    /// Refused: instances end with their allocations, so there is nothing to delete
    Delete(ServiceDeleteArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct ServiceListArgs {
    /// Only services with this name
    #[arg(long, value_name = "name")]
    name: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ServiceInfoArgs {
    /// Name of the service
    service: String,
    /// Only instances that match this filter expression, such as `Status == "passing"`
    #[arg(long, value_name = "expression", default_value = "", hide_default_value = true)]
    filter: String,
    /// Instances per page; 0 for all
    #[arg(long, value_name = "number", default_value_t = 0)]
    per_page: u32,
    /// Token of the page, from the end of the previous one
    #[arg(long, value_name = "token", default_value = "", hide_default_value = true)]
    page_token: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    verbose: Verbose,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ServiceDeleteArgs {
    /// Name of the service
    service: String,
    /// ID of the instance
    id: String,
}

pub(crate) async fn run(context: &Context, command: ServiceCommand) -> CommandResult {
    match command {
        ServiceCommand::List(args) => list(context, args).await,
        ServiceCommand::Info(args) => info(context, args).await,
        ServiceCommand::Delete(args) => {
            context.client.delete_service(&args.service, &args.id).await?;
            terminal::line("Successfully deleted service registration");
            Ok(SUCCESS)
        }
    }
}

async fn list(context: &Context, args: ServiceListArgs) -> CommandResult {
    let (mut found, _) = context.client.services(&QueryOptions::default()).await?;
    if let Some(name) = &args.name {
        found.iter_mut().for_each(|namespace| namespace.services.retain(|service| service.service_name == *name));
        found.retain(|namespace| !namespace.services.is_empty());
    }
    if args.json {
        terminal::out(to_json(&found)?);
        return Ok(SUCCESS);
    }
    if found.is_empty() {
        terminal::line("No service registrations found");
        return Ok(SUCCESS);
    }
    let with_namespace = context.client.config().namespace == "*";
    let mut table = if with_namespace {
        Table::new(["Service Name", "Namespace", "Tags"])
    } else {
        Table::new(["Service Name", "Tags"])
    };
    for namespace in found {
        for service in namespace.services {
            let namespace = with_namespace.then(|| namespace.namespace.clone());
            table.row([service.service_name].into_iter().chain(namespace).chain([tags(&service.tags)]));
        }
    }
    terminal::out(table.render(context.style));
    Ok(SUCCESS)
}

async fn info(context: &Context, args: ServiceInfoArgs) -> CommandResult {
    let ServiceInfoArgs { service, filter, per_page, page_token: next_token, json, verbose } = args;
    let options = QueryOptions { filter, per_page, next_token, ..QueryOptions::default() };
    let (instances, meta) = context.client.service(&service, &options).await?;
    if json {
        terminal::out(to_json(&instances)?);
    } else if instances.is_empty() {
        terminal::line("No service registrations found");
    } else {
        terminal::out(table(&instances, verbose).render(context.style));
    }
    if let Some(token) = meta.next_token {
        terminal::err(format!(
            "\nResults have been paginated. To get the next page run:\n\norch service info -per-page {per_page} -page-token {token} {service}"
        ));
    }
    Ok(SUCCESS)
}

fn table(instances: &[ServiceRegistration], verbose: Verbose) -> Table {
    let mut table = Table::new(["Job ID", "Address", "Status", "Tags", "Node ID", "Alloc ID"]);
    for instance in instances {
        let host = &instance.address;
        let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
        let address = if instance.port == 0 { host } else { format!("{host}:{}", instance.port) };
        table.row([
            instance.job_id.clone(),
            address,
            instance.status.to_string(),
            tags(&instance.tags),
            verbose.id(&instance.node_id),
            verbose.id(&instance.alloc_id),
        ]);
    }
    table
}

fn tags(tags: &[String]) -> String {
    format!("[{}]", tags.join(","))
}
