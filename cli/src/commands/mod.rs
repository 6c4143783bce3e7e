//! The commands: their names, and the function that runs each.
//!
//! With `defer`, clap makes only the arguments of the command that runs. A doc comment on a struct of arguments would then
//! replace that command's description, so those structs have plain comments.

mod acl;
mod agent;
mod agent_info;
mod alloc;
mod app;
mod completion;
mod compose;
mod config;
mod deployment;
mod dns;
mod eval;
mod fmt;
mod gitops;
mod hints;
mod imported;
mod intention;
mod job;
mod kube;
mod kv;
mod local_data;
mod login;
mod mesh;
mod migrate;
mod monitor;
mod namespace;
mod node;
mod notify;
mod operator;
mod pack;
mod plugin;
mod quota;
mod recommendation;
mod region;
mod scaling;
mod server;
mod service;
mod setup;
mod simulate;
mod spec_file;
mod status;
mod system;
mod tls;
mod top;
mod ui;
mod var;
mod version;
mod volume;
mod wasm;

pub(crate) use self::gitops::render::child_main as render_main;
use std::ffi::OsStr;

use anyhow::Context as _;
use clap::{Args as _, CommandFactory as _, Parser, Subcommand};

use crate::context::{Context, GeneralOptions};
use crate::exit::CommandResult;
use crate::terminal;

const HELP_WIDTH: usize = 100;

/// Schedule and run workloads on a cluster of machines
#[derive(Debug, Parser)]
#[command(name = "orch", disable_version_flag = true, disable_help_subcommand = true, max_term_width = HELP_WIDTH)]
pub(crate) struct Cli {
    #[command(flatten)]
    general: GeneralOptions,
    #[command(subcommand)]
    command: Command,
}

impl Cli {
    /// The definition of a command line that begins with `first`. If that is a command, the other commands are left
    /// out: clap would copy the general options into each, which takes longer than most requests.
    pub(crate) fn beginning_with(first: &OsStr) -> clap::Command {
        let all = Self::command();
        let Some(named) = all.find_subcommand(first) else { return all };
        let root = clap::Command::new("orch").disable_help_subcommand(true).max_term_width(HELP_WIDTH);
        GeneralOptions::augment_args(root).subcommand(named.clone())
    }
}

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
enum Command {
    /// Run an agent: a server, a client, or both
    Agent(Box<agent::AgentArgs>),
    /// Show counters and status of the agent
    AgentInfo(agent_info::AgentInfoArgs),
    /// Manage the policies, tokens and roles of access control
    Acl {
        #[command(subcommand)]
        command: acl::AclCommand,
    },
    /// Get a token by logging in at an identity provider
    Login(login::LoginArgs),
    /// Inspect, restart and stop allocations
    Alloc {
        #[command(subcommand)]
        command: alloc::AllocCommand,
    },
    /// Run the files of Docker Compose
    Compose(Box<compose::ComposeArgs>),
    /// Run the manifests of Kubernetes, and the charts of Helm
    Kube(Box<kube::KubeArgs>),
    /// Render and run packs: templates of jobs, as those of Nomad Pack
    Pack {
        #[command(subcommand)]
        command: Box<pack::PackCommand>,
    },
    /// Show and revert applications: Compose projects, packs, sources and plain jobs
    App {
        #[command(subcommand)]
        command: Box<app::AppCommand>,
    },
    /// Have the cluster follow a folder of a git repository
    Gitops {
        #[command(subcommand)]
        command: Box<gitops::GitOpsCommand>,
    },
    /// Get a message when something breaks: Slack, Discord, ntfy, Alertmanager or any webhook
    Notify {
        #[command(subcommand)]
        command: Box<notify::NotifyCommand>,
    },
    /// Check the configuration of agents
    Config {
        #[command(subcommand)]
        command: config::ConfigCommand,
    },
    /// Inspect, promote and fail deployments
    Deployment {
        #[command(subcommand)]
        command: deployment::DeploymentCommand,
    },
    /// Find services by DNS
    Dns {
        #[command(subcommand)]
        command: dns::DnsCommand,
    },
    /// Inspect evaluations
    Eval {
        #[command(subcommand)]
        command: eval::EvalCommand,
    },
    /// Indent and align HCL files
    Fmt(fmt::FmtArgs),
    /// Allow and deny calls in the mesh
    Intention {
        #[command(subcommand)]
        command: intention::IntentionCommand,
    },
    /// Run, update, inspect and stop jobs
    Job {
        #[command(subcommand)]
        command: Box<job::JobCommand>,
    },
    /// Manage keys: settings that templates read with `key`, as from Consul
    Kv {
        #[command(subcommand)]
        command: kv::KvCommand,
    },
    /// Show and check the calls between services in the mesh
    Mesh {
        #[command(subcommand)]
        command: mesh::MeshCommand,
    },
    /// Copy namespaces, node pools, policies, roles, variables and jobs from Nomad; exits with 2 if something is left behind
    Migrate(Box<migrate::MigrateArgs>),
    /// Follow the log of an agent, at any level
    Monitor(monitor::MonitorArgs),
    /// Manage namespaces
    Namespace {
        #[command(subcommand)]
        command: namespace::NamespaceCommand,
    },
    /// Manage nodes and node pools
    Node {
        #[command(subcommand)]
        command: node::NodeCommand,
    },
    /// Administer the cluster: Raft, backups, scheduler settings, metrics
    Operator {
        #[command(subcommand)]
        command: operator::OperatorCommand,
    },
    /// Show CSI plugins
    Plugin {
        #[command(subcommand)]
        command: plugin::PluginCommand,
    },
    /// Limit what namespaces may use
    Quota {
        #[command(subcommand)]
        command: quota::QuotaCommand,
    },
    /// List, apply and dismiss recommendations for the CPU and memory of tasks
    Recommendation {
        #[command(subcommand)]
        command: recommendation::RecommendationCommand,
    },
    /// List, admit and remove other regions
    Region {
        #[command(subcommand)]
        command: region::RegionCommand,
    },
    /// Show the scaling policies of jobs
    Scaling {
        #[command(subcommand)]
        command: scaling::ScalingCommand,
    },
    /// Manage the servers of the cluster
    Server {
        #[command(subcommand)]
        command: server::ServerCommand,
    },
    /// Find services, and the addresses of their instances
    Service {
        #[command(subcommand)]
        command: service::ServiceCommand,
    },
    /// Prepare other services for the cluster
    Setup {
        #[command(subcommand)]
        command: setup::SetupCommand,
    },
    /// Show what the scheduler would do if nodes were lost, drained or added, or a job changed; exits with 2 if allocations would find no room
    Simulate(simulate::SimulateArgs),
    /// Run maintenance tasks
    System {
        #[command(subcommand)]
        command: system::SystemCommand,
    },
    /// Make and inspect certificates for HTTPS
    Tls {
        #[command(subcommand)]
        command: Box<tls::TlsCommand>,
    },
    /// Manage variables: secrets and settings that jobs read
    Var {
        #[command(subcommand)]
        command: var::VarCommand,
    },
    /// Manage host volumes and CSI volumes
    Volume {
        #[command(subcommand)]
        command: volume::VolumeCommand,
    },
    /// Compile WebAssembly ahead, for nodes that are too small for that
    Wasm {
        #[command(subcommand)]
        command: wasm::WasmCommand,
    },
    /// Show the status of any object by its ID, or list the jobs
    Status(status::StatusArgs),
    /// Watch jobs, allocations and nodes in the terminal, with log, shell and restart on a key
    Top,
    /// Open the web UI in a browser
    Ui(ui::UiArgs),
    /// Print a script that completes commands and flags in a shell
    Completion(completion::CompletionArgs),
    /// Print the version
    Version,

    /// Run or update a job (alias of job run)
    Run(job::run::JobRunArgs),
    /// Show what running a job would change (alias of job plan)
    Plan(job::plan::JobPlanArgs),
    /// Stop jobs (alias of job stop)
    Stop(job::stop::JobStopArgs),
    /// Start stopped jobs again (alias of job start)
    Start(job::start::JobStartArgs),
    /// Check a job file (alias of job validate)
    Validate(job::validate::JobValidateArgs),
    /// Print the specification of a job (alias of job inspect)
    Inspect(job::inspect::JobInspectArgs),
    /// Write an example job file (alias of job init)
    Init(job::init::JobInitArgs),
    /// Show the logs of a task (alias of alloc logs)
    Logs(alloc::logs::AllocLogsArgs),
    /// List and show files of an allocation (alias of alloc fs)
    Fs(alloc::fs::AllocFsArgs),
    /// Run a command inside a task (alias of alloc exec)
    Exec(alloc::exec::AllocExecArgs),
    /// Run a predefined action of a job (alias of job action)
    Action(job::action::JobActionArgs),
    #[command(hide = true)]
    AllocStatus(alloc::status::AllocStatusArgs),
    #[command(hide = true)]
    EvalStatus(eval::status::EvalStatusArgs),
    #[command(hide = true)]
    Debug(operator::debug::OperatorDebugArgs),
    #[command(hide = true)]
    NodeDrain(node::drain::NodeDrainArgs),
    #[command(hide = true)]
    NodeStatus(node::status::NodeStatusArgs),
    #[command(hide = true)]
    ServerMembers(server::ServerMembersArgs),
    #[command(hide = true)]
    ServerJoin(server::ServerJoinArgs),
    #[command(hide = true)]
    ServerForceLeave(server::ServerForceLeaveArgs),
}

/// Runs a command and returns its exit code, which is `failure` if it ends with an error.
pub(crate) fn run(cli: Cli, failure: u8) -> u8 {
    let Cli { general, command } = cli;
    let result = match command {
        // An agent has a runtime of its own; the other commands here need no agent to talk to.
        Command::Agent(args) => return agent::run(&args, general.region.as_deref()),
        Command::Version => version::run(),
        Command::Completion(args) => completion::run(&args),
        Command::Compose(args) => compose::run(&general, *args),
        Command::Kube(args) => kube::run(&general, *args),
        Command::Pack { command } => pack::run(&general, *command),
        Command::Config { command } => config::run(command),
        Command::Fmt(args) => fmt::run(&args),
        Command::Tls { command } => tls::run(*command, &general),
        Command::Dns { command } => dns::run(&command),
        Command::Wasm { command } => wasm::run(command, crate::EDITION.wasm),
        Command::Migrate(args) => migrate::run(&general, &args),
        command => with_context(&general, async |context| dispatch(context, command).await),
    };
    result.unwrap_or_else(|error| {
        terminal::err(terminal::describe(&error));
        failure
    })
}

/// Runs a command that talks to an agent.
fn with_context(general: &GeneralOptions, command: impl AsyncFnOnce(&Context) -> CommandResult) -> CommandResult {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start")?;
    let result = Context::new(general).and_then(|context| {
        let result = runtime.block_on(command(&context));
        result.map_err(|error| hints::add(error, context.has_token))
    });
    // Does not wait for a thread that still reads standard input.
    runtime.shutdown_background();
    result
}

async fn dispatch(context: &Context, command: Command) -> CommandResult {
    match command {
        Command::AgentInfo(args) => agent_info::run(context, args).await,
        Command::Acl { command } => acl::run(context, command).await,
        Command::Login(args) => login::run(context, args).await,
        Command::Alloc { command } => alloc::run(context, command).await,
        Command::Deployment { command } => deployment::run(context, command).await,
        Command::Eval { command } => eval::run(context, command).await,
        Command::Notify { command } => notify::run(context, *command).await,
        Command::App { command } => app::run(context, *command).await,
        Command::Gitops { command } => gitops::run(context, *command).await,
        Command::Intention { command } => intention::run(context, command).await,
        Command::Job { command } => job::run(context, *command).await,
        Command::Kv { command } => kv::run(context, command).await,
        Command::Mesh { command } => mesh::run(context, command).await,
        Command::Monitor(args) => monitor::run(context, args).await,
        Command::Namespace { command } => namespace::run(context, command).await,
        Command::Node { command } => node::run(context, command).await,
        Command::Operator { command } => operator::run(context, command).await,
        Command::Quota { command } => quota::run(context, command).await,
        Command::Recommendation { command } => recommendation::run(context, command).await,
        Command::Region { command } => region::run(context, command).await,
        Command::Scaling { command } => scaling::run(context, command).await,
        Command::Server { command } => server::run(context, command).await,
        Command::Service { command } => service::run(context, command).await,
        Command::Setup { command } => setup::run(context, command).await,
        Command::System { command } => system::run(context, command).await,
        Command::Var { command } => var::run(context, command).await,
        Command::Plugin { command } => plugin::run(context, command).await,
        Command::Volume { command } => volume::run(context, command).await,
        Command::Status(args) => status::run(context, args).await,
        Command::Simulate(args) => simulate::run(context, args).await,
        Command::Top => top::run(context).await,
        Command::Ui(args) => ui::run(context, args).await,
        Command::Run(args) => job::run::run(context, args).await,
        Command::Plan(args) => job::plan::run(context, args).await,
        Command::Stop(args) => job::stop::run(context, args).await,
        Command::Start(args) => job::start::run(context, args).await,
        Command::Validate(args) => job::validate::run(context, args).await,
        Command::Inspect(args) => job::inspect::run(context, args).await,
        Command::Init(args) => job::init::run(context, &args).await,
        Command::Logs(args) => alloc::logs::run(context, args).await,
        Command::Fs(args) => alloc::fs::run(context, args).await,
        Command::Exec(args) => alloc::exec::run(context, args).await,
        Command::Action(args) => job::action::run(context, args).await,
        Command::AllocStatus(args) => alloc::status::run(context, args).await,
        Command::EvalStatus(args) => eval::status::run(context, args).await,
        Command::Debug(args) => operator::debug::run(context, args).await,
        Command::NodeDrain(args) => node::drain::run(context, args).await,
        Command::NodeStatus(args) => node::status::run(context, args).await,
        Command::ServerMembers(args) => server::members(context, args).await,
        Command::ServerJoin(args) => server::join(context, args).await,
        Command::ServerForceLeave(args) => server::force_leave(context, args).await,
        Command::Agent(_)
        | Command::Version
        | Command::Completion(_)
        | Command::Kube(_)
        | Command::Pack { .. }
        | Command::Compose(_)
        | Command::Config { .. }
        | Command::Fmt(_)
        | Command::Migrate(_)
        | Command::Tls { .. }
        | Command::Wasm { .. }
        | Command::Dns { .. } => {
            unreachable!("`run` handles these")
        }
    }
}

/// Splits the value of a flag such as `-meta key=value`.
fn key_value(flag: &str, text: &str) -> anyhow::Result<(String, String)> {
    let (key, value) = text.split_once('=').with_context(|| format!("{flag} must be key=value, not {text:?}"))?;
    Ok((key.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_and_flag_has_help() {
        // Also finds conflicting definitions.
        Cli::command().debug_assert();
        let mut root = Cli::command();
        root.build();
        let mut commands = vec![&root];
        while let Some(command) = commands.pop() {
            let name = command.get_name();
            assert!(command.is_hide_set() || command.get_about().is_some(), "{name} has no help");
            for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()) {
                assert!(flag.get_help().is_some(), "{} of {name} has no help", flag.get_id());
            }
            commands.extend(command.get_subcommands());
        }
    }
}
