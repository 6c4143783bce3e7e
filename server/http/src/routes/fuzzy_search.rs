//! Fuzzy search: the names that contain a text.

use std::collections::{BTreeMap, BinaryHeap};

use orch_acl::VariableCapability;
use orch_api::search::{FuzzyMatch, FuzzySearchRequest, FuzzySearchResponse};
use orch_model::Job;
use orch_model::driver::Program;
use orch_model::job::Task;

use super::search::{ANYTHING, Search, TABLES};
use super::{namespaces, pools};
use crate::agent::SearchSettings;
use crate::call::{Call, query};
use crate::control::Scope;
use crate::error::Error;
use crate::route::{Capability, Level, NodePoolCapability, Route};
use crate::{Response, limits};

/// Offers the objects of a context that the caller may see.
type Examine = fn(&Search<'_>, &mut Finder<'_>);

const CONTEXTS: [(&str, Examine); 7] = [
    ("allocs", allocs),
    ("jobs", jobs),
    ("namespaces", namespaces),
    ("node_pools", node_pools),
    ("nodes", nodes),
    ("plugins", plugins),
    ("vars", variables),
];

/// Contexts in which the text is the beginning of an ID.
const PREFIX_CONTEXTS: [&str; 5] = ["deployment", "evals", "host_volumes", "scaling_policy", "volumes"];

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::put("/v1/search/fuzzy", ANYTHING, "Find objects by a part of their name", fuzzy)
            .changes_nothing()
            .takes::<FuzzySearchRequest>()
            .reads::<FuzzySearchResponse>(),
    ]
}

async fn fuzzy(mut call: Call) -> Result<Response, Error> {
    let request: FuzzySearchRequest = call.json().await?;
    let settings = &call.agent.info.search;
    check(&request, settings)?;
    let is_wanted = |context: &str| matches!(request.context.as_str(), "" | "all") || request.context == context;
    let namespace = call.read()?.namespace;
    let text = request.text.to_lowercase();
    let scopes = TABLES.map(Scope::Table);
    query::enveloped(&call, &scopes, |view, meta| {
        let acl = call.acl();
        let search = Search { view, namespace: namespace.as_ref(), prefix: &text, acl: &acl };
        let mut matches = BTreeMap::new();
        let mut truncations = BTreeMap::new();
        for context in PREFIX_CONTEXTS.into_iter().filter(|context| is_wanted(context)) {
            let ids = search.matches(context);
            truncations.insert(context.to_owned(), ids.len() > limits::SEARCH_MATCHES);
            let ids = ids.into_iter().take(limits::SEARCH_MATCHES);
            matches.insert(context.to_owned(), ids.map(|id| FuzzyMatch { id, scope: Vec::new() }).collect());
        }
        for (context, examine) in CONTEXTS.into_iter().filter(|(context, _)| is_wanted(context)) {
            let mut finder = Finder { text: &text, settings, examined: 0, is_truncated: false, best: BTreeMap::new() };
            examine(&search, &mut finder);
            truncations.insert(context.to_owned(), finder.is_truncated);
            matches.extend(finder.into_matches());
        }
        Ok(FuzzySearchResponse {
            matches: Some(matches),
            truncations,
            index: meta.index.0,
            last_contact: meta.last_contact_nanos(),
            known_leader: meta.known_leader,
            next_token: String::new(),
        })
    })
    .await
}

fn check(request: &FuzzySearchRequest, settings: &SearchSettings) -> Result<(), Error> {
    let known = || CONTEXTS.iter().map(|(name, _)| *name).chain(PREFIX_CONTEXTS).chain(["all"]);
    let length = request.text.len();
    let shortest = settings.min_term_length;
    let refusal = if !settings.is_fuzzy_enabled {
        "fuzzy search is not enabled".to_owned()
    } else if length < shortest {
        format!("fuzzy search query must be at least {shortest} characters, got {length}")
    } else if length > limits::SEARCH_TEXT_BYTES {
        format!("the text of a search is longer than {} bytes", limits::SEARCH_TEXT_BYTES)
    } else if !request.context.is_empty() && !known().any(|name| name == request.context) {
        format!("context {:?} is not one of {}", request.context, known().collect::<Vec<_>>().join(", "))
    } else {
        return Ok(());
    };
    Err(Error::invalid(refusal))
}

/// Keeps the best matches of one context.
struct Finder<'a> {
    /// In lower case.
    text: &'a str,
    settings: &'a SearchSettings,
    examined: usize,
    is_truncated: bool,
    /// By kind. The worst match is at the top of each heap.
    best: BTreeMap<&'static str, BinaryHeap<RankedMatch>>,
}

/// Matches are ranked by these fields, in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RankedMatch {
    position: usize,
    length: usize,
    name: String,
    scope: Vec<String>,
}

impl Finder<'_> {
    /// Examines objects, up to the configured number.
    fn examine<T>(&mut self, objects: impl Iterator<Item = T>, offer: impl Fn(&mut Self, T)) {
        for object in objects {
            if self.examined == self.settings.limit_query {
                self.is_truncated = true;
                return;
            }
            self.examined += 1;
            offer(self, object);
        }
    }

    fn offer(&mut self, kind: &'static str, name: &str, scope: &[&str]) {
        let Some(position) = name.to_lowercase().find(self.text) else { return };
        let best = self.best.entry(kind).or_default();
        let scope = scope.iter().map(|part| (*part).to_owned()).collect();
        best.push(RankedMatch { position, length: name.len(), name: name.to_owned(), scope });
        if best.len() > self.settings.limit_results {
            best.pop();
            self.is_truncated = true;
        }
    }

    fn into_matches(self) -> impl Iterator<Item = (String, Vec<FuzzyMatch>)> + use<> {
        let shown = |RankedMatch { name, scope, .. }| FuzzyMatch { id: name, scope };
        let kinds = self.best.into_iter();
        kinds.map(move |(kind, best)| (kind.to_owned(), best.into_sorted_vec().into_iter().map(shown).collect()))
    }
}

fn jobs(search: &Search<'_>, finder: &mut Finder<'_>) {
    let jobs = search.view.jobs().map(|row| &row.job);
    let listed = jobs.filter(|job| search.is_in(&job.namespace, &[Capability::ListJobs, Capability::ReadJob]));
    finder.examine(listed, |finder, job| {
        finder.offer("jobs", &job.name, &[job.namespace.as_str(), job.id.as_str()]);
        if search.is_in(&job.namespace, &[Capability::ReadJob]) {
            parts_of_job(job, finder);
        }
    });
}

fn parts_of_job(job: &Job, finder: &mut Finder<'_>) {
    let namespace = job.namespace.as_str();
    let id = job.id.as_str();
    for group in &job.task_groups {
        let in_group = [namespace, id, group.name.as_str()];
        finder.offer("groups", &group.name, &[namespace, id]);
        group.services.iter().for_each(|service| finder.offer("services", &service.name, &in_group));
        for task in &group.tasks {
            let in_task = [namespace, id, group.name.as_str(), task.name.as_str()];
            finder.offer("tasks", &task.name, &in_group);
            task.services.iter().for_each(|service| finder.offer("services", &service.name, &in_task));
            if let Some((kind, program)) = program_of(task) {
                finder.offer(kind, program, &in_task);
            }
        }
    }
}

fn program_of(task: &Task) -> Option<(&'static str, &str)> {
    let (kind, option) = match task.built_in_driver()?.program? {
        Program::Image(option) => ("images", option),
        Program::Command(option) => ("commands", option),
    };
    Some((kind, task.config.get(option)?.as_str()?))
}

fn allocs(search: &Search<'_>, finder: &mut Finder<'_>) {
    let visible = search.view.allocs().filter(|alloc| search.is_in(&alloc.job.namespace, &[Capability::ReadJob]));
    finder.examine(visible, |finder, alloc| {
        finder.offer("allocs", &alloc.name(), &[alloc.job.namespace.as_str(), alloc.id.to_string().as_str()]);
    });
}

fn plugins(search: &Search<'_>, finder: &mut Finder<'_>) {
    finder.examine(search.plugins().into_iter(), |finder, id| finder.offer("plugins", &id, &[]));
}

fn namespaces(search: &Search<'_>, finder: &mut Finder<'_>) {
    let names = namespaces::collect_namespaces(search.view).into_iter().map(|namespace| namespace.name);
    let known = names.filter(|name| search.acl.knows_namespace(name));
    finder.examine(known, |finder, name| finder.offer("namespaces", &name, &[]));
}

fn node_pools(search: &Search<'_>, finder: &mut Finder<'_>) {
    let names = pools::collect_pools(search.view).into_iter().map(|pool| pool.name);
    let readable = names.filter(|name| search.acl.allows_node_pool(name, NodePoolCapability::Read));
    finder.examine(readable, |finder, name| finder.offer("node_pools", &name, &[name.as_str()]));
}

fn nodes(search: &Search<'_>, finder: &mut Finder<'_>) {
    if search.acl.allows_node(Level::Read) {
        finder.examine(search.view.nodes(), |finder, node| {
            finder.offer("nodes", &node.described.name, &[node.id.to_string().as_str()]);
        });
    }
}

fn variables(search: &Search<'_>, finder: &mut Finder<'_>) {
    let listed = search.view.variables().filter(|variable| {
        search.namespace.is_none_or(|wanted| *wanted == variable.namespace)
            && search.acl.allows_variable(variable.namespace.as_str(), &variable.path, VariableCapability::List)
    });
    finder.examine(listed, |finder, variable| {
        finder.offer("vars", &variable.path, &[variable.namespace.as_str(), variable.path.as_str()]);
    });
}
