//! The child in which a server renders a commit. It is confined, so that the server needs no parser of its own.

use std::process::ExitCode;

use anyhow::Context as _;
use orch_model::apps::RenderRequest;

use crate::terminal;

pub(crate) fn child_main() -> ExitCode {
    orch_fetch::repository::reader_main(|checkout, request: RenderRequest| {
        let entered = std::env::set_current_dir(checkout).context("cannot enter the checkout");
        let rendered = entered.and_then(|()| orch_render::repository::render(checkout, &request));
        rendered.map_err(|error| terminal::describe(&error))
    })
}
