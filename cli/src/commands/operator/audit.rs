//! `orch operator audit …`.

use std::path::PathBuf;

use clap::Subcommand;

use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum AuditCommand {
    /// Check that no record of an audit log was changed or removed
    Verify {
        /// File of the log, such as /var/lib/orch/audit/audit.log. Its rotated files are checked, too
        file: PathBuf,
    },
}

pub(super) fn run(command: AuditCommand) -> CommandResult {
    let AuditCommand::Verify { file } = command;
    let verified = orch_audit::verify(&file)?;
    let files = if verified.files == 1 { "1 file".to_owned() } else { format!("{} files", verified.files) };
    terminal::line(format!("{} records in {files} are complete and unchanged", verified.records));
    if verified.records > 0 {
        terminal::line(format!("First: {}\nLast:  {}", verified.first, verified.last));
    }
    if verified.has_earlier {
        terminal::line("The log had earlier records, in rotated files or in this one: they were removed");
    }
    if verified.has_partial_end {
        terminal::line("The last record is incomplete: it is being written, or was cut off");
    }
    Ok(SUCCESS)
}
