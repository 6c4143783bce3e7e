//! `orch ui`: opens a page of the web UI.

use anyhow::bail;
use orch_api::search::SearchRequest;

use crate::browser::{self, Page};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct UiArgs {
    /// ID of a job, node, allocation or evaluation, a prefix of it, or the name of a node; the overview if omitted
    id: Option<String>,
    /// Sign the browser in with your token, through a secret that works once; default on a server of a private cluster
    #[arg(long)]
    authenticate: bool,
    /// Print the address and open no browser
    #[arg(long)]
    show_url: bool,
}

pub(crate) async fn run(context: &Context, args: UiArgs) -> CommandResult {
    let found = match &args.id {
        Some(id) => Some(find(context, id).await?),
        None => None,
    };
    let page = match &found {
        None => Page::Overview,
        Some(("jobs", id)) => Page::Job(id),
        Some(("nodes", id)) => Page::Node(id),
        Some(("allocs", id)) => Page::Allocation(id),
        Some((_, id)) => Page::Evaluation(id),
    };
    let secret = match args.authenticate || context.is_local_owner {
        true => context.client.acl_one_time_token().await?.one_time_token.one_time_secret_id.reveal().clone(),
        false => String::new(),
    };
    let address = page.address(context, &secret)?;
    terminal::line(if args.show_url { format!("URL for web UI: {address}") } else { browser::open(&address) });
    Ok(SUCCESS)
}

/// The context of the search in which `id` is found, and the whole ID.
async fn find(context: &Context, id: &str) -> anyhow::Result<(&'static str, String)> {
    if context.all_namespaces() {
        bail!("an ID needs one namespace: name it with -namespace");
    }
    let request = SearchRequest { prefix: id.to_owned(), context: "all".to_owned(), ..SearchRequest::default() };
    let matches = context.client.search(&request).await?.matches;
    let of_kind = |kind: &'static str| matches.get(kind).into_iter().flatten().map(move |found| (kind, found.clone()));
    let all: Vec<_> = ["jobs", "nodes", "allocs", "evals"].into_iter().flat_map(of_kind).collect();
    match (all.iter().find(|(_, found)| found == id), all.as_slice()) {
        (Some(one), _) | (None, [one]) => Ok(one.clone()),
        (None, []) => match resolve::node(context, id).await {
            Ok(node) => Ok(("nodes", node.id)),
            Err(error) => {
                Err(error.context(format!("no job, node, allocation or evaluation has an ID that begins with {id:?}")))
            }
        },
        (None, _) => {
            let ids: Vec<_> = all.iter().map(|(_, found)| found.as_str()).collect();
            bail!("several IDs begin with {id:?}: {}", ids.join(", "))
        }
    }
}
