//! Addresses of the web UI's pages, and opening them in a browser.

use std::process::{Command, Stdio};

use anyhow::Context as _;

use crate::context::Context;
use crate::terminal;

/// A page of the web UI. Jobs and variables are those of the context's namespace.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Page<'a> {
    Overview,
    Jobs,
    Job(&'a str),
    /// Of this job.
    Deployments(&'a str),
    Allocation(&'a str),
    Nodes,
    Fleet,
    Node(&'a str),
    Servers,
    Evaluations,
    Evaluation(&'a str),
    /// Below this path.
    Variables(&'a str),
    Variable(&'a str),
}

impl Page<'_> {
    /// The path below `/ui/`.
    fn path(self, namespace: &str) -> String {
        let namespace = if namespace.is_empty() { "default" } else { namespace };
        // In a path, `+` is a plus sign and not a space.
        let part =
            |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20");
        let parts = |path: &str| path.split('/').map(part).collect::<Vec<_>>().join("/");
        match self {
            Self::Overview => String::new(),
            Self::Jobs => "jobs".to_owned(),
            Self::Job(id) => format!("jobs/{}@{namespace}", part(id)),
            Self::Deployments(job) => format!("jobs/{}@{namespace}/deployments", part(job)),
            Self::Allocation(id) => format!("allocations/{id}"),
            Self::Nodes => "clients".to_owned(),
            Self::Fleet => "fleet".to_owned(),
            Self::Node(id) => format!("clients/{id}"),
            Self::Servers => "servers".to_owned(),
            Self::Evaluations | Self::Evaluation(_) => "evaluations".to_owned(),
            Self::Variables("") => "variables".to_owned(),
            Self::Variables(prefix) => format!("variables/path/{}", parts(prefix)),
            Self::Variable(path) => format!("variables/var/{}@{namespace}", parts(path)),
        }
    }

    /// The whole address. A `one_time_secret` that is not empty signs the browser in.
    pub(crate) fn address(self, context: &Context, one_time_secret: &str) -> anyhow::Result<String> {
        let origin =
            context.client.origin().context("browsers cannot use a Unix socket: give an address with -address")?;
        let namespace = context.client.config().namespace.as_str();
        let evaluation = if let Self::Evaluation(id) = self { id } else { "" };
        let params = [("currentEval", evaluation), ("namespace", namespace), ("ott", one_time_secret)];
        let given = params.into_iter().filter(|(_, value)| !value.is_empty());
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
        Ok(format!("{origin}/ui/{}{}{query}", self.path(namespace), if query.is_empty() { "" } else { "?" }))
    }
}

// The flag of commands whose subject has a page.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(crate) struct UiFlag {
    /// Also open the page of the web UI in a browser
    #[arg(long)]
    ui: bool,
}

impl UiFlag {
    /// Opens `page` if the flag is set. Failures are only reported: the command's own work counts.
    pub(crate) fn open(self, context: &Context, page: Page<'_>) {
        if self.ui {
            let opened = page.address(context, "").map(|address| open(&address));
            terminal::err(opened.unwrap_or_else(|error| terminal::describe(&error)));
        }
    }
}

/// Starts a browser, and returns a line for the user. Does not wait: a browser may run until its last window is closed.
pub(crate) fn open(address: &str) -> String {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let has_display = variable("DISPLAY").or_else(|| variable("WAYLAND_DISPLAY")).is_some();
    let program = variable("BROWSER").or_else(|| has_display.then(|| "xdg-open".into()));
    let start = |program| {
        Command::new(program)
            .arg(address)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .is_ok()
    };
    if program.is_some_and(start) {
        format!("Opening URL {address:?}")
    } else {
        format!("No browser could be started. Open this address: {address}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_job_is_one_part_of_the_path_and_a_variable_keeps_its_slashes() {
        assert_eq!(Page::Job("backup/periodic-1 a+b@c?").path(""), "jobs/backup%2Fperiodic-1%20a%2Bb%40c%3F@default");
        assert_eq!(Page::Variable("nomad/jobs/web").path("apps"), "variables/var/nomad/jobs/web@apps");
    }
}
