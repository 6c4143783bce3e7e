//! `orch job validate`.

use std::sync::Arc;

use orch_api::client::Error;
use orch_jobspec::{Diagnostic, Diagnostics, Severity};

use super::file::JobFileArgs;
use super::print_warnings;
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct JobValidateArgs {
    #[command(flatten)]
    file: JobFileArgs,
}

pub(crate) async fn run(context: &Context, args: JobValidateArgs) -> CommandResult {
    let read = match args.file.read() {
        Ok(read) => read,
        Err(error) if error.is::<Diagnostics>() => {
            terminal::err(format!("{}\n\n{error}", context.style.red("Job validation errors:")));
            return Ok(FAILURE);
        }
        Err(error) => return Err(error),
    };
    let context = context.for_job(&read.job).await;
    let response = match context.client.validate_job(Arc::new(read.job)).await {
        Ok(response) => response,
        Err(Error::Unreachable { address, .. }) => {
            read.doubts.iter().chain(&read.advice).for_each(|warning| terminal::err(warning.to_string()));
            terminal::err(format!(
                "No agent responds at {address}: the job was checked without it, but not the configuration of its drivers"
            ));
            return print_success(&context);
        }
        Err(error) => return Err(error.into()),
    };
    print_warnings(context.style, &response.warnings);
    if !response.validation_errors.is_empty() || !response.error.is_empty() {
        terminal::err(context.style.red("Job validation errors:"));
        for error in &response.validation_errors {
            match read.doubts.iter().find(|doubt| doubt.message == *error) {
                Some(doubt) => terminal::err(Diagnostic { severity: Severity::Error, ..doubt.clone() }.to_string()),
                None => terminal::err(format!("* {error}")),
            }
        }
        if response.validation_errors.is_empty() {
            terminal::err(response.error);
        }
        return Ok(FAILURE);
    }
    print_success(&context)
}

fn print_success(context: &Context) -> CommandResult {
    terminal::line(context.style.green("Job validation successful"));
    Ok(SUCCESS)
}
