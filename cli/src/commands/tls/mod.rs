//! `orch tls`: a certificate authority in files, certificates that it signs, and the authority of the cluster.

mod ca;
mod cert;
pub(super) mod cluster;
mod files;

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Subcommand;
use orch_tls::CertificateInfo;
use orch_tls::inspect::shown;

use super::with_context;
use crate::context::GeneralOptions;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::Pairs;
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(super) enum TlsCommand {
    /// Make and inspect certificate authorities
    Ca {
        #[command(subcommand)]
        command: CaCommand,
    },
    /// Make and inspect certificates
    Cert {
        #[command(subcommand)]
        command: CertCommand,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(super) enum CaCommand {
    /// Make a certificate authority in the current directory
    Create(Box<ca::CaCreateArgs>),
    /// Show the certificate of an authority
    Info(InfoArgs),
    #[command(flatten)]
    Cluster(cluster::ClusterCaCommand),
}

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(super) enum CertCommand {
    /// Make a certificate in the current directory, signed by an authority there
    Create(cert::CertCreateArgs),
    /// Show a certificate
    Info(InfoArgs),
}

#[derive(Debug, clap::Args)]
pub(super) struct InfoArgs {
    /// PEM file with the certificate
    #[arg(value_name = "file")]
    file: PathBuf,
}

pub(super) fn run(command: TlsCommand, general: &GeneralOptions) -> CommandResult {
    match command {
        TlsCommand::Ca { command: CaCommand::Cluster(command) } => {
            with_context(general, async |context| cluster::run(context, command).await)
        }
        TlsCommand::Ca { command: CaCommand::Create(args) } => ca::create(&args),
        TlsCommand::Cert { command: CertCommand::Create(args) } => cert::create(&args, general.region.as_deref()),
        TlsCommand::Ca { command: CaCommand::Info(args) } | TlsCommand::Cert { command: CertCommand::Info(args) } => {
            info(&args)
        }
    }
}

fn info(args: &InfoArgs) -> CommandResult {
    let certificates = orch_tls::files::certificates(&args.file)?;
    let info = CertificateInfo::of(&certificates[0])
        .map_err(anyhow::Error::msg)
        .with_context(|| format!("{} has a damaged certificate", args.file.display()))?;
    let mut pairs = Pairs::new();
    pairs
        .add("Serial Number", &info.serial)
        .add("Issuer CN", &info.issuer)
        .add("Common Name", &info.common_name)
        .add("Valid From", shown(info.not_before))
        .add("Expiry Date", shown(info.not_after))
        .add_some("DNS Names", &info.dns_names.join(", "))
        .add_some("IP Addresses", &info.ips.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
        .add("Authority", info.is_ca)
        .add_some("Permitted DNS Domains", &info.permitted_domains.join(", "));
    terminal::out(pairs.render());
    Ok(SUCCESS)
}
