//! `orch agent`. Each flag sets a key of the configuration.

use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command};
use orch_agent::Outcome;
use orch_config::keys::{self, Kind};
use orch_config::{DevExtra, Flag, Sources};

use crate::env::is_called_nomad;
use crate::exit::{FAILURE, SUCCESS};
use crate::terminal;

/// A flag that sets a configuration key.
struct AgentFlag {
    name: &'static str,
    /// The name with its dash, for error messages.
    shown: &'static str,
    key: &'static str,
    help: &'static str,
}

macro_rules! agent_flags {
    ($($name:literal => $key:literal, $help:literal;)*) => {
        &[$( AgentFlag { name: $name, shown: concat!("-", $name), key: $key, help: $help } ),*]
    };
}

const FLAGS: &[AgentFlag] = agent_flags! {
    "server" => "server.enabled", "Run a server";
    "client" => "client.enabled", "Run a client, which runs tasks on this machine";
    "bootstrap-expect" => "server.bootstrap_expect", "Number of new servers that form the cluster together";
    "encrypt" => "server.encrypt", "Secret by which new servers recognise each other, the same on all";
    "raft-protocol" => "server.raft_protocol", "No effect: there is only one version of the protocol";
    "join" => "server.start_join", "Address of a server to join, host:port; repeatable";
    "retry-join" => "server.retry_join", "Address of a server to join, host:port; retried until it responds; repeatable";
    "retry-max" => "server.retry_max", "No effect: servers never stop trying to join";
    "retry-interval" => "server.server_join.retry_interval", "Time between attempts to join";
    "rejoin" => "server.rejoin_after_leave", "No effect: a server that left always joins again";
    "state-dir" => "client.state_dir", "Directory for the state of the client";
    "alloc-dir" => "client.alloc_dir", "Directory for the files of allocations";
    "node-class" => "client.node_class", "Node class, for constraints";
    "node-pool" => "client.node_pool", "Node pool that the client joins";
    "servers" => "client.servers", "Addresses of the client's servers, host:port, comma-separated";
    "meta" => "client.meta", "Node metadata, key=value; repeatable";
    "client-intro-token" => "join_token", "Token with which the client joins; better in ORCH_JOIN_TOKEN, which other users cannot see";
    "network-interface" => "client.network_interface", "Network interface whose address allocations use";
    "network-speed" => "client.network_speed", "Speed of the network interface in Mbit/s";
    "preferred-address-family" => "client.preferred_address_family", "Family of the address that allocations use, ipv4 or ipv6";
    "bind" => "bind_addr", "Address to listen on";
    "data-dir" => "data_dir", "Directory for all data of the agent; with -dev, data and tasks then survive the agent";
    "dc" => "datacenter", "Datacenter of the agent";
    "node" => "name", "Name of the agent";
    "log-level" => "log_level", "Log level: trace, debug, info, warn, error or off";
    "log-json" => "log_json", "Log in JSON";
    "log-include-location" => "log_include_location", "Log the source file and line of each message";
    "acl-enabled" => "acl.enabled", "Secure the cluster with policies and tokens; =false opens it to everyone";
    "acl-replication-token" => "acl.replication_token", "Management token of the authoritative region; better in a file, which other users cannot see";
    "alloc-mounts-dir" => "client.alloc_mounts_dir", "No effect: no driver needs it";
    "host-volumes-dir" => "client.host_volumes_dir", "Directory for the volumes of `volume create`";
    "host-volume-plugin-dir" => "client.host_volume_plugin_dir", "Directory of programs that create host volumes";
    "plugin-dir" => "plugin_dir", "Directory of task drivers that are programs";
};

macro_rules! block_flags {
    ($block:literal: $($name:literal => $key:literal),*) => {
        &[$( AgentFlag {
            name: concat!($block, "-", $name),
            shown: concat!("-", $block, "-", $name),
            key: concat!($block, ".", $key),
            help: concat!("Sets `", $key, "` of the ", $block, " block"),
        } ),*]
    };
}

const CONSUL_FLAGS: &[AgentFlag] = block_flags! { "consul":
    "address" => "address",
    "auth" => "auth",
    "auto-advertise" => "auto_advertise",
    "ca-file" => "ca_file",
    "cert-file" => "cert_file",
    "checks-use-advertise" => "checks_use_advertise",
    "client-auto-join" => "client_auto_join",
    "client-failures-before-critical" => "client_failures_before_critical",
    "client-failures-before-warning" => "client_failures_before_warning",
    "client-http-check-name" => "client_http_check_name",
    "client-service-name" => "client_service_name",
    "key-file" => "key_file",
    "server-auto-join" => "server_auto_join",
    "server-failures-before-critical" => "server_failures_before_critical",
    "server-failures-before-warning" => "server_failures_before_warning",
    "server-http-check-name" => "server_http_check_name",
    "server-rpc-check-name" => "server_rpc_check_name",
    "server-serf-check-name" => "server_serf_check_name",
    "server-service-name" => "server_service_name",
    "ssl" => "ssl",
    "token" => "token",
    "verify-ssl" => "verify_ssl"
};

const VAULT_FLAGS: &[AgentFlag] = block_flags! { "vault":
    "address" => "address",
    "allow-unauthenticated" => "allow_unauthenticated",
    "ca-file" => "ca_file",
    "ca-path" => "ca_path",
    "cert-file" => "cert_file",
    "create-from-role" => "create_from_role",
    "enabled" => "enabled",
    "key-file" => "key_file",
    "namespace" => "namespace",
    "tls-server-name" => "tls_server_name",
    "tls-skip-verify" => "tls_skip_verify",
    "token" => "token"
};

/// Each implies `-dev`.
const DEV_FLAGS: [(&str, DevExtra, &str); 3] = [
    (
        "dev-connect",
        DevExtra::Connect,
        "As -dev, with the ports of tasks open on this machine's network, as upstreams need them",
    ),
    ("dev-consul", DevExtra::Consul, "As -dev, with logins at Consul on 127.0.0.1; see setup consul"),
    ("dev-vault", DevExtra::Vault, "As -dev, with logins at Vault on 127.0.0.1; see setup vault"),
];

fn all_flags() -> impl Iterator<Item = &'static AgentFlag> {
    [FLAGS, CONSUL_FLAGS, VAULT_FLAGS].into_iter().flatten()
}

/// The arguments of `orch agent`.
#[derive(Debug)]
pub(crate) struct AgentArgs {
    dev: bool,
    dev_extras: Vec<DevExtra>,
    files: Vec<PathBuf>,
    flags: Vec<Flag>,
}

/// Runs an agent until a signal stops it. Returns the exit code.
pub(super) fn run(args: &AgentArgs, region: Option<&str>) -> u8 {
    let ui = orch_agent::UiFiles { hash: orch_ui::HASH, files: orch_ui::FILES };
    match orch_agent::run(&args.sources(region), ui, crate::EDITION) {
        Ok(Outcome::Stopped) => SUCCESS,
        Ok(Outcome::Aborted) => FAILURE,
        Err(error) => {
            terminal::err(format!("==> {}", terminal::describe(&error)));
            FAILURE
        }
    }
}

impl AgentArgs {
    /// The sources of the configuration. `region` is the general option `-region`.
    fn sources(&self, region: Option<&str>) -> Sources {
        let region = region.map(|region| Flag { name: "-region", key: "region", value: region.to_owned() });
        let flags = self.flags.iter().cloned().chain(region).collect();
        Sources {
            dev: self.dev,
            dev_extras: self.dev_extras.clone(),
            as_nomad: is_called_nomad(),
            files: self.files.clone(),
            flags,
        }
    }
}

impl clap::Args for AgentArgs {
    fn augment_args(command: Command) -> Command {
        let command = command
            .arg(Arg::new("dev").long("dev").action(ArgAction::SetTrue).help(
                "Run a server and a client on 127.0.0.1 for development: raw_exec is enabled, and its data is temporary",
            ))
            .args(DEV_FLAGS.map(|(name, _, help)| Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)))
            .arg(
                Arg::new("config")
                    .long("config")
                    .value_name("path")
                    .action(ArgAction::Append)
                    .value_parser(clap::value_parser!(PathBuf))
                    .help("Configuration file, or directory with such files; repeatable"),
            );
        all_flags().fold(command, |command, flag| {
            let arg = Arg::new(flag.name).long(flag.name).help(flag.help);
            command.arg(match kind(flag) {
                _ if is_switch(flag) => arg.action(ArgAction::SetTrue),
                Kind::Bool => arg.num_args(0..=1).require_equals(true).default_missing_value("true").value_name("bool"),
                Kind::List | Kind::Map => arg.action(ArgAction::Append).value_name("value"),
                Kind::Int | Kind::Float | Kind::Text | Kind::Duration | Kind::Bytes => {
                    arg.action(ArgAction::Set).value_name("value")
                }
            })
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for AgentArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Vec::new();
        for flag in all_flags() {
            let mut push = |value: String| flags.push(Flag { name: flag.shown, key: flag.key, value });
            if is_switch(flag) {
                if matches.get_flag(flag.name) {
                    push("true".to_owned());
                }
            } else if let Some(values) = matches.get_many::<String>(flag.name) {
                values.cloned().for_each(&mut push);
            }
        }
        let files = matches.get_many::<PathBuf>("config").map(|files| files.cloned().collect()).unwrap_or_default();
        let dev_extras: Vec<_> =
            DEV_FLAGS.iter().filter(|(name, ..)| matches.get_flag(name)).map(|flag| flag.1).collect();
        Ok(Self { dev: matches.get_flag("dev") || !dev_extras.is_empty(), dev_extras, files, flags })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Whether `-flag=false` is the same as no flag. Some keys of Consul's block are true by default, and `acl.enabled` has
/// three meanings.
fn is_switch(flag: &AgentFlag) -> bool {
    kind(flag) == Kind::Bool && flag.key != "acl.enabled" && FLAGS.iter().any(|plain| plain.name == flag.name)
}

fn kind(flag: &AgentFlag) -> Kind {
    keys::find(flag.key).expect("every flag sets an existing configuration key").kind
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    #[test]
    fn flags_set_configuration_keys() {
        let command = AgentArgs::augment_args(Command::new("agent").no_binary_name(true));
        let matches = command.get_matches_from([
            "--dev",
            "--config=a.hcl",
            "--bind=127.0.0.2",
            "--retry-join=a",
            "--retry-join=b",
            "--acl-enabled=false",
        ]);
        let args = AgentArgs::from_arg_matches(&matches).unwrap();
        let sources = args.sources(Some("eu"));
        let shown: Vec<String> =
            sources.flags.iter().map(|flag| format!("{}={} {}", flag.key, flag.value, flag.name)).collect();
        assert_eq!(
            shown,
            [
                "server.retry_join=a -retry-join",
                "server.retry_join=b -retry-join",
                "bind_addr=127.0.0.2 -bind",
                "acl.enabled=false -acl-enabled",
                "region=eu -region"
            ]
        );
        assert!(sources.dev);
        assert_eq!(sources.files, [PathBuf::from("a.hcl")]);
    }
}
