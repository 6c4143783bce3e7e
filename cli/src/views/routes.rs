//! The URLs of jobs. They stand alone in their line or cell, so terminals make links of them.

use orch_api::service::ServiceRoute;

use crate::context::Context;
use crate::output::{Pairs, Style, Table};

/// URLs that the status of a job shows.
const MAX_URLS: usize = 10;

/// Adds a line for each URL of a job, and for each route that no proxy serves.
pub(crate) async fn add_urls(context: &Context, job: &str, pairs: &mut Pairs) {
    let routes = context.client.job_routes(job).await.unwrap_or_default();
    let mut lines = Vec::new();
    for route in &routes {
        let remark = match route.status.as_str() {
            "asleep" => " (asleep: a request wakes it)".to_owned(),
            "contested" => format!(" ({})", route.note),
            _ => String::new(),
        };
        let unserved = (route.status == "unserved")
            .then(|| format!("none for the route {:?}, because {}", route.name, route.note));
        for line in route.urls.iter().map(|url| format!("{url}{remark}")).chain(unserved) {
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
    }
    if lines.len() > MAX_URLS {
        let more = lines.split_off(MAX_URLS).len();
        lines.push(format!("{more} more, which `orch service routes` lists"));
    }
    for line in lines {
        pairs.add("URL", line);
    }
}

pub(crate) fn table(routes: &[ServiceRoute], with_namespace: bool, style: Style) -> String {
    let namespace = |text: &str| with_namespace.then(|| text.to_owned());
    let heading = ["Job", "Service", "Status"].map(str::to_owned);
    let mut table = Table::new(["URL".to_owned()].into_iter().chain(namespace("Namespace")).chain(heading));
    for route in routes {
        let status =
            if route.note.is_empty() { route.status.clone() } else { format!("{}: {}", route.status, route.note) };
        let stand_in = route.urls.is_empty().then_some(if route.rule.is_empty() { &route.name } else { &route.rule });
        for address in route.urls.iter().chain(stand_in) {
            let cells = [route.job_id.clone(), route.service.clone(), status.clone()];
            table.row([address.clone()].into_iter().chain(namespace(&route.namespace)).chain(cells));
        }
    }
    table.render(style)
}
