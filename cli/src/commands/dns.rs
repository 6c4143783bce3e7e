//! `orch dns …`.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, bail};
use clap::Subcommand;

use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

/// The zones that agents answer for.
const ZONES: [&str; 2] = ["consul", "nomad"];

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum DnsCommand {
    /// Have this machine ask its agent for the names of services
    Setup(DnsSetupArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct DnsSetupArgs {
    /// Address at which the agent answers DNS questions
    // Not `address`, which names the agent's HTTP API in all commands.
    #[arg(long, value_name = "address", default_value = "127.0.0.1:8600")]
    dns_address: SocketAddr,
    /// Only print what would be written
    #[arg(long)]
    dry_run: bool,
    /// Directory that takes the place of /etc
    #[arg(long, value_name = "directory", default_value = "/etc", hide = true)]
    etc: String,
}

pub(crate) fn run(command: &DnsCommand) -> CommandResult {
    let DnsCommand::Setup(args) = command;
    let resolved = Path::new("/run/systemd/resolve");
    if !args.dry_run && !resolved.exists() {
        bail!(
            "systemd-resolved does not run on this machine. Configure your resolver:\n\n{}",
            others(args.dns_address)
        );
    }
    for (path, text) in files(args.dns_address) {
        let path = Path::new(&args.etc).join(path);
        if args.dry_run {
            terminal::out(format!("# {}\n{text}\n", path.display()));
            continue;
        }
        path.parent()
            .map(fs::create_dir_all)
            .transpose()
            .and_then(|_| fs::write(&path, text))
            .with_context(|| format!("cannot write {}: run this command as root", path.display()))?;
    }
    if args.dry_run {
        terminal::out(format!("# For other resolvers than systemd-resolved:\n{}", others(args.dns_address)));
        return Ok(SUCCESS);
    }
    let restarted = Command::new("systemctl").args(["restart", "systemd-resolved"]).status();
    if !restarted.is_ok_and(|status| status.success()) {
        bail!("the configuration is written, but `systemctl restart systemd-resolved` failed");
    }
    terminal::line("This machine finds services by their names now, such as web.service.consul");
    Ok(SUCCESS)
}

/// The files of systemd-resolved, below `/etc`.
fn files(address: SocketAddr) -> [(&'static str, String); 2] {
    let domains = ZONES.map(|zone| format!("~{zone}")).join(" ");
    [
        ("systemd/resolved.conf.d/orch.conf", format!("[Resolve]\nDNS={address}\nDomains={domains}\n")),
        // The zones are not signed, so a resolver that verifies signatures must not expect them.
        ("dnssec-trust-anchors.d/orch.negative", ZONES.map(|zone| format!("{zone}\n")).concat()),
    ]
}

/// The same for other resolvers.
fn others(address: SocketAddr) -> String {
    let ip = address.ip();
    let port = address.port();
    let for_zones = |text: &dyn Fn(&str) -> String| ZONES.map(text).concat();
    format!(
        "dnsmasq:\n{}\nunbound:\n  server:\n    do-not-query-localhost: no\n{}{}\nBIND:\n{}",
        for_zones(&|zone| format!("  server=/{zone}/{ip}#{port}\n")),
        for_zones(&|zone| format!("    domain-insecure: \"{zone}\"\n")),
        for_zones(&|zone| format!("  stub-zone:\n    name: \"{zone}\"\n    stub-addr: {ip}@{port}\n")),
        for_zones(&|zone| format!(
            "  zone \"{zone}\" {{ type forward; forward only; forwarders {{ {ip} port {port}; }}; }};\n"
        )),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_zones_are_asked_of_the_agent() {
        let [(_, resolved), (_, anchors)] = files("127.0.0.1:8600".parse().unwrap());
        assert_eq!(resolved, "[Resolve]\nDNS=127.0.0.1:8600\nDomains=~consul ~nomad\n");
        assert_eq!(anchors, "consul\nnomad\n");
        assert!(others("127.0.0.1:8600".parse().unwrap()).contains("server=/consul/127.0.0.1#8600"));
    }
}
