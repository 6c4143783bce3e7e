//! Names the data that lives on one node only, before a command takes a job or a node out of service.
//!
//! An emergency must not wait for that, so a failure does not stop the command.

use orch_api::client::{Error, ErrorKind};

use crate::context::Context;
use crate::terminal;

pub(super) async fn of_job(context: &Context, job: &str) {
    match context.client.job_local_data(job).await {
        // A token may stop a job that it may not read, and the job may be gone.
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::NotFound) => {}
        answer => print("Note", answer),
    }
}

pub(super) fn of_node(answer: Result<Vec<String>, Error>) {
    print("Warning", answer);
}

fn print(label: &str, answer: Result<Vec<String>, Error>) {
    match answer {
        Ok(sentences) => sentences.iter().for_each(|sentence| terminal::err(format!("{label}: {sentence}"))),
        Err(error) => terminal::err(format!("Warning: cannot tell which data stays on the node: {error}")),
    }
}
