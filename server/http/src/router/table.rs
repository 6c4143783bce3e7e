//! The table of all routes, and finding the one for a request.

use std::cmp::Reverse;
use std::sync::LazyLock;

use crate::route::{Route, Verb};
use crate::routes;

/// The routes for users.
pub(crate) static USERS: LazyLock<Table> =
    LazyLock::new(|| Table::new(routes::USERS.iter().flat_map(|section| &section.routes)));

/// The routes for servers, beside those for users. They are only served on connections between agents.
pub(crate) static SERVERS: LazyLock<Table> = LazyLock::new(|| Table::new(&*routes::SERVERS));

/// The routes for clients, beside those for users. They are only served on connections between agents.
pub(crate) static CLIENTS: LazyLock<Table> = LazyLock::new(|| Table::new(&*routes::CLIENTS));

/// The routes for users in a build without a server.
pub(crate) static USERS_OF_CLIENT: LazyLock<Table> = LazyLock::new(|| Table::new(&*routes::USERS_OF_CLIENT));

/// The routes that a client answers in place of the servers while it has none.
pub(crate) static CUT_OFF: LazyLock<Table> = LazyLock::new(|| Table::new(&*routes::CUT_OFF));

/// Routes by path.
#[derive(Debug)]
pub(crate) struct Table {
    /// The most specific path first.
    paths: Vec<Path>,
}

/// The routes of one path.
#[derive(Debug)]
struct Path {
    /// The text before the parameter, or all of it.
    before: &'static str,
    parameter: Option<Parameter>,
    routes: Vec<&'static Route>,
}

#[derive(Debug, PartialEq, Eq)]
struct Parameter {
    may_contain_slashes: bool,
    /// The text behind it.
    after: &'static str,
}

/// The routes of the path of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Found<'a> {
    routes: &'static [&'static Route],
    /// The value of the path's parameter; "" if it has none.
    pub(crate) name: &'a str,
}

impl Found<'_> {
    /// Whether each agent answers this path, clients included.
    pub(crate) fn is_of_every_agent(&self) -> bool {
        self.routes.iter().all(|route| route.is_of_every_agent)
    }

    /// The route for a method; `None` if the path does not support it.
    pub(crate) fn route(&self, verb: Verb) -> Option<&'static Route> {
        self.routes.iter().copied().find(|route| route.verb == verb)
    }
}

impl Table {
    fn new(routes: impl IntoIterator<Item = &'static Route>) -> Self {
        let mut paths: Vec<Path> = Vec::new();
        for route in routes {
            match paths
                .iter_mut()
                .find(|path| path.routes.iter().any(|other| other.contract.path == route.contract.path))
            {
                Some(path) => path.routes.push(route),
                None => paths.push(Path::new(route)),
            }
        }
        // `/v1/node/pools` before `/v1/node/{node_id}`, and `/v1/job/{job_id*}/plan` before `/v1/job/{job_id*}`.
        paths.sort_by_key(|path| {
            let after = path.parameter.as_ref().map_or(0, |parameter| parameter.after.len());
            (path.parameter.is_some(), Reverse(path.before.len()), Reverse(after))
        });
        Self { paths }
    }

    /// The routes of `path`, whose escapes are decoded.
    pub(crate) fn find<'a>(&'static self, path: &'a str) -> Option<Found<'a>> {
        let matches = |known: &'static Path| Some(Found { routes: &known.routes, name: known.matches(path)? });
        self.paths.iter().find_map(matches)
    }

    /// All routes.
    #[cfg(test)]
    fn routes(&self) -> impl Iterator<Item = &'static Route> {
        self.paths.iter().flat_map(|path| path.routes.iter().copied())
    }
}

impl Path {
    fn new(route: &'static Route) -> Self {
        let (before, parameter) = match route.contract.path.split_once('{').zip(route.contract.path.split_once('}')) {
            Some(((before, _), (name, after))) => {
                (before, Some(Parameter { may_contain_slashes: name.ends_with('*'), after }))
            }
            None => (route.contract.path, None),
        };
        Self { before, parameter, routes: vec![route] }
    }

    /// The value of the parameter in `path`, or "" if there is none to fill; `None` if `path` is another one.
    fn matches<'a>(&self, path: &'a str) -> Option<&'a str> {
        let rest = path.strip_prefix(self.before)?;
        let Some(parameter) = &self.parameter else { return Some("").filter(|_| rest.is_empty()) };
        let name = rest.strip_suffix(parameter.after)?;
        let fits = match parameter.may_contain_slashes {
            true => !name.is_empty() || parameter.after.is_empty(),
            false => !name.contains('/'),
        };
        fits.then_some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str) -> Option<(&'static str, &str)> {
        USERS.find(path).map(|found| (found.routes[0].contract.path, found.name))
    }

    #[test]
    fn every_route_is_found_by_its_own_path() {
        for table in [&*USERS, &*CLIENTS, &*SERVERS] {
            for route in table.routes() {
                let path = match route.contract.path.split_once('{').zip(route.contract.path.split_once('}')) {
                    Some(((before, _), (_, after))) => format!("{before}x{after}"),
                    None => route.contract.path.to_owned(),
                };
                let found = table.find(&path).and_then(|found| found.route(route.verb));
                assert_eq!(found.map(|found| found.contract.path), Some(route.contract.path));
            }
        }
    }

    #[test]
    fn a_build_without_a_server_has_the_routes_of_every_agent() {
        let own = |table: &Table| -> std::collections::BTreeSet<_> {
            table.routes().filter(|route| route.is_of_every_agent).map(|route| format!("{route:?}")).collect()
        };
        let all = own(&USERS);
        let of_client = own(&USERS_OF_CLIENT);
        // The description is made from all routes, so a server answers it.
        assert_eq!(all.difference(&of_client).collect::<Vec<_>>(), ["Get /v1/openapi.json"]);
    }

    #[test]
    fn a_client_without_a_server_requires_what_servers_require() {
        for route in CUT_OFF.routes() {
            let usual =
                USERS.routes().find(|usual| (usual.verb, usual.contract.path) == (route.verb, route.contract.path));
            assert_eq!(usual.map(|usual| usual.contract.access), Some(route.contract.access), "{route:?}");
        }
    }

    #[test]
    fn job_ids_may_contain_slashes_and_names_of_actions() {
        assert_eq!(found("/v1/job/a/b/summary"), Some(("/v1/job/{job_id*}/summary", "a/b")));
        assert_eq!(found("/v1/job/a/b"), Some(("/v1/job/{job_id*}", "a/b")));
        assert_eq!(found("/v1/job/summary"), Some(("/v1/job/{job_id*}", "summary")));
        assert_eq!(found("/v1/job/summary/summary"), Some(("/v1/job/{job_id*}/summary", "summary")));
        assert_eq!(found("/v1/job//summary"), Some(("/v1/job/{job_id*}", "/summary")));
    }

    #[test]
    fn other_names_contain_no_slash() {
        assert_eq!(found("/v1/allocation/a"), Some(("/v1/allocation/{alloc_id}", "a")));
        assert_eq!(found("/v1/allocation/a/b"), None);
        assert_eq!(found("/v1/node/pools"), Some(("/v1/node/pools", "")));
        assert_eq!(found("/v1/node/pools/nodes"), None);
        assert_eq!(found("/v1/jobs/"), None);
    }
}
