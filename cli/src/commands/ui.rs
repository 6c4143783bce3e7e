//! `orch ui`: opens a page of the web UI.

use std::process::{Command, Stdio};

use anyhow::{Context as _, bail};
use orch_api::search::SearchRequest;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct UiArgs {
    /// ID of a job, node, allocation or evaluation, or a prefix of it; the overview if omitted
    id: Option<String>,
    /// Sign the browser in with your token, through a secret that works once
    #[arg(long)]
    authenticate: bool,
    /// Print the address and open no browser
    #[arg(long)]
    show_url: bool,
}

pub(crate) async fn run(context: &Context, args: UiArgs) -> CommandResult {
    let origin = context.client.origin().context("browsers cannot use a Unix socket: give an address with -address")?;
    let mut query = form_urlencoded::Serializer::new(String::new());
    let path = match &args.id {
        Some(id) => match find(context, id).await? {
            Found::Page(path) => path,
            Found::Evaluation(id) => {
                query.append_pair("currentEval", &id);
                "evaluations".to_owned()
            }
        },
        None => String::new(),
    };
    let namespace = &context.client.config().namespace;
    if !namespace.is_empty() {
        query.append_pair("namespace", namespace);
    }
    if args.authenticate {
        let secret = context.client.acl_one_time_token().await?.one_time_token.one_time_secret_id;
        query.append_pair("ott", secret.reveal());
    }
    let query = query.finish();
    let address = format!("{origin}/ui/{path}{}{query}", if query.is_empty() { "" } else { "?" });
    if args.show_url {
        terminal::line(format!("URL for web UI: {address}"));
    } else if open_browser(&address) {
        terminal::line(format!("Opening URL {address:?}"));
    } else {
        terminal::line(format!("No browser could be started. Open this address: {address}"));
    }
    Ok(SUCCESS)
}

enum Found {
    /// A path below `/ui/`.
    Page(String),
    Evaluation(String),
}

async fn find(context: &Context, id: &str) -> anyhow::Result<Found> {
    if context.all_namespaces() {
        bail!("an ID needs one namespace: name it with -namespace");
    }
    let request = SearchRequest { prefix: id.to_owned(), context: "all".to_owned(), ..SearchRequest::default() };
    let matches = context.client.search(&request).await?.matches;
    let of_kind = |kind: &'static str| matches.get(kind).into_iter().flatten().map(move |found| (kind, found.as_str()));
    let all: Vec<_> = ["jobs", "nodes", "allocs", "evals"].into_iter().flat_map(of_kind).collect();
    let (kind, found) = match (all.iter().find(|(_, found)| *found == id), all.as_slice()) {
        (Some(one), _) | (None, [one]) => *one,
        (None, []) => bail!("no job, node, allocation or evaluation has an ID that begins with {id:?}"),
        (None, _) => {
            let ids: Vec<_> = all.iter().map(|(_, found)| *found).collect();
            bail!("several IDs begin with {id:?}: {}", ids.join(", "))
        }
    };
    Ok(match kind {
        "jobs" => Found::Page(job_path(found, &context.client.config().namespace)),
        "nodes" => Found::Page(format!("clients/{found}")),
        "allocs" => Found::Page(format!("allocations/{found}")),
        _ => Found::Evaluation(found.to_owned()),
    })
}

fn job_path(id: &str, namespace: &str) -> String {
    // In a path, `+` is a plus sign and not a space.
    let id = form_urlencoded::byte_serialize(id.as_bytes()).collect::<String>().replace('+', "%20");
    format!("jobs/{id}@{}", if namespace.is_empty() { "default" } else { namespace })
}

/// Does not wait: some browsers keep the command running until their last window is closed.
fn open_browser(address: &str) -> bool {
    let is_set = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let has_display = is_set("DISPLAY").or_else(|| is_set("WAYLAND_DISPLAY")).is_some();
    let Some(program) = is_set("BROWSER").or_else(|| has_display.then(|| "xdg-open".into())) else { return false };
    Command::new(program).arg(address).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_job_is_one_part_of_the_path() {
        assert_eq!(job_path("backup/periodic-1 a+b@c?", ""), "jobs/backup%2Fperiodic-1%20a%2Bb%40c%3F@default");
    }
}
