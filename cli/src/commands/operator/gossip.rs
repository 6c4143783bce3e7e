//! `orch operator gossip …`.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::Subcommand;
use uuid::Uuid;

use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum GossipCommand {
    /// Make the secret by which new servers recognise each other
    Keyring {
        #[command(subcommand)]
        command: GossipKeyringCommand,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum GossipKeyringCommand {
    /// Print a random secret for `encrypt` in the server block
    Generate,
}

pub(super) fn run(GossipCommand::Keyring { command: GossipKeyringCommand::Generate }: GossipCommand) -> CommandResult {
    // 244 of the 256 bits are random.
    let secret = [Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()].concat();
    terminal::line(BASE64_STANDARD.encode(secret));
    Ok(SUCCESS)
}
