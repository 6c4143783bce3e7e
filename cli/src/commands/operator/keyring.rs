//! `orch operator root keyring …`.

use std::io::IsTerminal as _;

use anyhow::{Context as _, bail};
use clap::Subcommand;
use orch_api::variable::RootKeyMeta;
use orch_model::Nanos;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{Table, Verbose, now};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum RootCommand {
    /// Manage the root keys, which encrypt variables
    Keyring {
        #[command(subcommand)]
        command: KeyringCommand,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum KeyringCommand {
    /// List the root keys
    List {
        #[command(flatten)]
        verbose: Verbose,
    },
    /// Create a root key, which encrypts new variables
    Rotate {
        /// Also encrypt all existing variables again, in the background
        #[arg(long, conflicts_with = "prepublish")]
        full: bool,
        /// Use the new key at once
        #[arg(long, conflicts_with = "prepublish")]
        now: bool,
        /// Use the new key after this time, such as 1h
        #[arg(long, value_name = "duration")]
        prepublish: Option<Nanos>,
        #[command(flatten)]
        verbose: Verbose,
    },
    /// Delete a root key that encrypts nothing
    Remove {
        /// ID of the key
        key_id: String,
        /// Delete it anyway: what it encrypts is lost
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum RecoveryCommand {
    /// Create the recovery key and print it. It is stored nowhere and cannot be shown again
    RecoveryKey {
        /// Create another one. Backups that were made before still need the old one
        #[arg(long)]
        replace: bool,
    },
    /// Read the recovery key from standard input, and give the servers back the key that they have lost
    Recover,
}

pub(super) async fn run_recovery(context: &Context, command: RecoveryCommand) -> CommandResult {
    match command {
        RecoveryCommand::RecoveryKey { replace } => {
            terminal::line(context.client.create_recovery_key(replace).await?);
            terminal::err(
                "Keep this key in a safe place, apart from the backups. With it and a backup, all variables can be read.",
            );
        }
        RecoveryCommand::Recover => {
            if std::io::stdin().is_terminal() {
                terminal::err("Recovery key:");
            }
            let mut key = String::new();
            std::io::stdin().read_line(&mut key).context("cannot read the recovery key from standard input")?;
            let recovered = context.client.recover_keys(key).await?;
            terminal::line(format!("Recovered key-encryption key {}", recovered.key_ids.join(", ")));
        }
    }
    Ok(SUCCESS)
}

pub(super) async fn run(context: &Context, command: RootCommand) -> CommandResult {
    let RootCommand::Keyring { command } = command;
    match command {
        KeyringCommand::List { verbose } => {
            terminal::out(table(&context.client.root_keys().await?, verbose).render(context.style));
        }
        KeyringCommand::Rotate { full, now: at_once, prepublish, verbose } => {
            if !full && !at_once && prepublish.is_none() {
                bail!("one of -now, -full and -prepublish must be set");
            }
            let publish_at = prepublish.map(|after| Nanos(now().plus(after).0));
            let key = context.client.rotate_root_keys(full, publish_at).await?;
            terminal::out(table(&[key], verbose).render(context.style));
            if full {
                advise_recovery_key();
            }
        }
        KeyringCommand::Remove { key_id, force } => {
            context.client.delete_root_key(&key_id, force).await?;
            terminal::line(format!("Removed encryption key {key_id}"));
        }
    }
    Ok(SUCCESS)
}

/// Tells what to do after the servers have replaced their key-encryption key.
pub(super) fn advise_recovery_key() {
    terminal::err(
        "\nRecovery keys made until now do not open new secrets: `orch operator keyring recovery-key` makes another.",
    );
}

fn table(keys: &[RootKeyMeta], verbose: Verbose) -> Table {
    let mut table = Table::new(["Key", "State", "Create Time", "Publish Time"]);
    for key in keys {
        let publish = if key.publish_time == 0 { "<none>".to_owned() } else { verbose.time(key.publish_time) };
        // Never shortened: `remove` needs the whole ID.
        table.row([key.key_id.clone(), key.state.clone(), verbose.time(key.create_time), publish]);
    }
    table
}
