//! `orch service …`.

mod standalone;

use clap::Subcommand;
use orch_api::client::QueryOptions;
use orch_api::service::StandaloneService;
use orch_model::service::{NamespaceServices, ServiceRegistration, ServiceStub};

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Paging, Table, Verbose, announce_next_page};
use crate::terminal;
use crate::views::routes;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum ServiceCommand {
    /// List the services that have instances, and the standalone services
    List(ServiceListArgs),
    /// Show the instances of a service, with status and address
    Info(ServiceInfoArgs),
    /// List the URLs that the ingress routes to services
    Routes(ServiceRoutesArgs),
    /// Create or change a standalone service, which belongs to no job
    Apply(standalone::ServiceApplyArgs),
    /// Delete a standalone service
    Delete(ServiceDeleteArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct ServiceListArgs {
    /// Only services with this name
    #[arg(long, value_name = "name")]
    name: Option<String>,
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ServiceInfoArgs {
    /// Name of the service
    service: String,
    #[command(flatten)]
    paging: Paging,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ServiceRoutesArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ServiceDeleteArgs {
    /// Name of the service
    service: String,
    /// ID of an instance, as in Nomad. Refused, because instances end with their allocations
    id: Option<String>,
}

pub(crate) async fn run(context: &Context, command: ServiceCommand) -> CommandResult {
    match command {
        ServiceCommand::List(args) => list(context, args).await,
        ServiceCommand::Info(args) => info(context, args).await,
        ServiceCommand::Routes(args) => list_routes(context, args).await,
        ServiceCommand::Apply(args) => standalone::apply(context, args).await,
        ServiceCommand::Delete(args) => delete(context, args).await,
    }
}

async fn delete(context: &Context, ServiceDeleteArgs { service, id }: ServiceDeleteArgs) -> CommandResult {
    if let Some(id) = id {
        context.client.delete_service(&service, &id).await?;
        terminal::line("Successfully deleted service registration");
    } else {
        context.client.delete_standalone_service(&service).await?;
        terminal::line(format!("Deleted service {service:?}"));
    }
    Ok(SUCCESS)
}

/// Empty if the servers know none, or the token may read only instances, as that of a task.
async fn standalone_services(context: &Context) -> anyhow::Result<Vec<StandaloneService>> {
    match context.client.standalone_services(&QueryOptions::default()).await {
        Ok((services, _)) => Ok(services),
        Err(error) if error.is_not_found() || error.kind() == orch_api::client::ErrorKind::PermissionDenied => {
            Ok(Vec::new())
        }
        Err(error) => Err(error.into()),
    }
}

/// Adds a standalone service to a list that lacks it because it has no instances.
fn add_to_list(list: &mut Vec<NamespaceServices>, StandaloneService { namespace, name, tags, .. }: StandaloneService) {
    let position = list.iter().position(|listed| listed.namespace == namespace).unwrap_or_else(|| {
        list.push(NamespaceServices { namespace, services: Vec::new() });
        list.len() - 1
    });
    let services = &mut list[position].services;
    if services.iter().all(|listed| listed.service_name != name) {
        services.push(ServiceStub { service_name: name, tags });
        services.sort_by(|one, other| one.service_name.cmp(&other.service_name));
    }
}

async fn list(context: &Context, args: ServiceListArgs) -> CommandResult {
    let (mut found, _) = context.client.services(&QueryOptions::default()).await?;
    for service in standalone_services(context).await? {
        add_to_list(&mut found, service);
    }
    if let Some(name) = &args.name {
        found.iter_mut().for_each(|namespace| namespace.services.retain(|service| service.service_name == *name));
        found.retain(|namespace| !namespace.services.is_empty());
    }
    if args.format.is_requested() {
        terminal::out(args.format.render(&found)?);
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

async fn list_routes(context: &Context, args: ServiceRoutesArgs) -> CommandResult {
    let (found, _) = context.client.service_routes(&QueryOptions::default()).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&found)?);
    } else if found.is_empty() {
        terminal::line(
            "No routes. A service gets one with a tag such as traefik.http.routers.web.rule=Host(`web.localhost`)",
        );
    } else {
        terminal::out(routes::table(&found, context.all_namespaces(), context.style));
    }
    Ok(SUCCESS)
}

async fn info(context: &Context, args: ServiceInfoArgs) -> CommandResult {
    let ServiceInfoArgs { service, paging, format, verbose } = args;
    let (instances, meta) = context.client.service(&service, &paging.options()).await?;
    if !format.is_requested() {
        for found in
            standalone_services(context).await?.iter().filter(|found| found.name.eq_ignore_ascii_case(&service))
        {
            terminal::line(standalone::describe(found));
        }
    }
    if format.is_requested() {
        terminal::out(format.render(&instances)?);
    } else if instances.is_empty() {
        terminal::line("No service registrations found");
    } else {
        terminal::out(table(&instances, verbose).render(context.style));
    }
    announce_next_page(&meta);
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
