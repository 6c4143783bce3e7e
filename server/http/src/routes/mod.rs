//! The handlers, one file per resource. Each file declares its routes; they are listed here.

use std::sync::LazyLock;

use crate::route::Route;

mod acl;
mod acl_auth_methods;
mod acl_binding_rules;
mod acl_login;
mod acl_roles;
mod acl_tokens;
mod admission;
pub(crate) mod agent;
mod allocations;
mod apps;
mod audit_log;
mod autopilot;
mod certificates;
mod client;
mod csi;
mod cut_off;
mod deployments;
mod description;
mod diagnostics;
mod dispatch;
mod drain_preview;
mod evaluations;
mod events;
mod files;
mod fleet;
mod fuzzy_search;
mod identities;
pub(crate) mod identity_claim;
mod ingress;
mod intentions;
mod interactive;
mod job;
mod job_logs;
mod job_policies;
mod job_statuses;
mod jobs;
mod keyring;
mod local_data;
mod mesh;
mod metrics;
mod monitor;
mod namespaces;
mod nodes;
mod notifiers;
mod operator;
mod overview;
mod parsed_job;
mod pools;
mod queue;
mod quotas;
mod recommendations;
mod regions;
mod rendezvous;
mod rollouts;
mod scaling;
mod scaling_policies;
mod schedulers;
mod search;
mod services;
mod simulation;
mod sizes;
mod sources;
mod standalone_services;
mod stats;
mod status;
mod stored_certificates;
mod task_keys;
mod usage;
mod variable_use;
mod variables;
mod versions;
mod volume_archives;
mod volume_moves;
mod volume_trash;
mod volumes;
mod why;
mod workload;
mod workload_keys;

/// Routes under one heading of the documentation.
pub(crate) struct Section {
    pub(crate) title: &'static str,
    pub(crate) routes: Vec<Route>,
}

/// All routes for users.
pub(crate) static USERS: LazyLock<Vec<Section>> = LazyLock::new(|| {
    let section = |title, routes: Vec<Vec<Route>>| Section { title, routes: routes.into_iter().flatten().collect() };
    vec![
        section(
            "Jobs",
            vec![
                jobs::routes(),
                job_statuses::routes(),
                job::routes(),
                dispatch::routes(),
                queue::routes(),
                versions::routes(),
                scaling::routes(),
                scaling_policies::routes(),
                recommendations::routes(),
                sizes::routes(),
                stats::routes_of_jobs(),
                why::routes(),
                job_logs::routes(),
            ],
        ),
        section("Allocations", vec![allocations::routes(), client::routes(), files::routes(), interactive::routes()]),
        section("Applications", vec![apps::routes()]),
        section("GitOps", vec![sources::routes()]),
        section("Evaluations", vec![evaluations::routes()]),
        section("Deployments", vec![deployments::routes()]),
        section(
            "Nodes",
            vec![
                nodes::routes(),
                stats::routes_of_nodes(),
                fleet::routes(),
                drain_preview::routes(),
                local_data::routes(),
                simulation::routes(),
                pools::routes(),
            ],
        ),
        section("Namespaces", vec![namespaces::routes(), quotas::routes()]),
        section(
            "Access control",
            vec![
                acl::routes(),
                acl_tokens::routes(),
                acl_roles::routes(),
                acl_auth_methods::routes(),
                acl_binding_rules::routes(),
                acl_login::routes(),
            ],
        ),
        section("Variables", vec![variables::routes(), variable_use::routes(), stored_certificates::routes()]),
        section("Workload identities", vec![identities::routes()]),
        section("Services", vec![services::routes()]),
        section(
            "Mesh",
            vec![intentions::routes(), standalone_services::routes(), mesh::routes(), mesh::routes_of_every_agent()],
        ),
        section("Notifiers", vec![notifiers::routes()]),
        section("Events", vec![events::routes()]),
        section(
            "Volumes",
            vec![
                volumes::routes(),
                volume_archives::routes(),
                volume_moves::routes(),
                volume_trash::routes(),
                csi::routes(),
            ],
        ),
        section(
            "Agents and servers",
            vec![
                agent::routes(),
                monitor::routes(),
                diagnostics::routes(),
                schedulers::routes(),
                metrics::routes(),
                status::routes(),
            ],
        ),
        section("Regions", vec![regions::routes()]),
        section(
            "Operation",
            vec![
                overview::routes(),
                usage::routes(),
                audit_log::routes_of_every_agent(),
                audit_log::routes(),
                operator::routes(),
                autopilot::routes(),
                keyring::routes(),
                certificates::routes(),
            ],
        ),
        section("Search and description", vec![search::routes(), fuzzy_search::routes(), description::routes()]),
    ]
});

/// The routes for users that a build without a server has. It forwards all other requests.
pub(crate) static USERS_OF_CLIENT: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let routes = [
        agent::routes(),
        audit_log::routes_of_every_agent(),
        client::routes(),
        diagnostics::routes(),
        files::routes(),
        interactive::routes(),
        mesh::routes_of_every_agent(),
        metrics::routes(),
        monitor::routes(),
        schedulers::routes(),
    ];
    routes.into_iter().flatten().collect()
});

/// The routes that stand in for those of servers while a client has no server.
pub(crate) static CUT_OFF: LazyLock<Vec<Route>> = LazyLock::new(cut_off::routes);

/// Internal routes for clients, served only on connections between agents.
pub(crate) static CLIENTS: LazyLock<Vec<Route>> = LazyLock::new(|| {
    [
        workload::routes(),
        task_keys::routes(),
        csi::routes_for_clients(),
        identities::routes_for_clients(),
        services::routes_for_clients(),
        ingress::routes_for_clients(),
        job_logs::routes_for_clients(),
        rendezvous::routes_for_clients(),
    ]
    .into_iter()
    .flatten()
    .collect()
});

/// Internal routes, served only on connections between agents.
///
/// Their requests are for the agent that gets them: a client must not forward them to a server.
pub(crate) static SERVERS: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let routes = [
        audit_log::routes_between_agents(),
        volumes::routes_between_agents(),
        volume_archives::routes_between_agents(),
        volume_moves::routes_between_agents(),
        volume_trash::routes_between_agents(),
        csi::routes_between_agents(),
        fleet::routes_between_agents(),
        identity_claim::routes_between_agents(),
        job_logs::routes_between_agents(),
        usage::routes_between_agents(),
        sizes::routes_between_agents(),
        stats::routes_between_agents(),
        mesh::routes_between_agents(),
        rendezvous::routes_between_agents(),
    ];
    routes.into_iter().flatten().map(Route::of_every_agent).collect()
});
