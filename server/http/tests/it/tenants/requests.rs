//! Generates requests from the OpenAPI description, which is made from the route table.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::LazyLock;

use serde_json::{Map, Value, json};

use super::tenant::Tenant;

/// Set by the environment variable of this name: each shallow slot gets each name, and each route its deep slots. That takes minutes.
static EXHAUSTIVE: LazyLock<bool> = LazyLock::new(|| std::env::var_os("EXHAUSTIVE").is_some());

/// Depth of `body.Job.ParentID`. A job has hundreds of deeper slots.
const SHALLOW: usize = 3;

/// Stands for the first item of a list in a [`Slot`].
const ITEM: &str = "[]";

/// The keys that lead to a text in [`Request::parts`].
type Slot = Vec<String>;

pub struct Route {
    /// Method and path.
    pub name: String,
    pub requires: String,
    /// Whether it reads the replicated state and nothing else.
    pub is_blocking_read: bool,
    takes_body: bool,
    slots: Vec<Slot>,
    flags: Vec<String>,
}

#[derive(Clone)]
pub struct Request {
    route: String,
    /// `path`, which is the value of the path's parameter, `query` and `body`.
    parts: Value,
}

pub fn routes(description: &Value) -> Vec<Route> {
    let paths = entries(&description["paths"]);
    let operations = paths.flat_map(|(path, all)| entries(all).map(move |(method, it)| (method, path, it)));
    let mut routes = Vec::new();
    let mut tried = BTreeSet::new();
    for (method, path, operation) in operations {
        let mut route = Route::new(format!("{} {path}", method.to_uppercase()), operation, description);
        // Routes that take a job or a volume share the code for its inner fields, so the first one stands for all.
        route.slots.retain(|slot| *EXHAUSTIVE || depth(slot) <= SHALLOW || tried.insert(slot.clone()));
        routes.push(route);
    }
    routes
}

impl Route {
    fn new(name: String, operation: &Value, description: &Value) -> Self {
        // All routes accept a namespace in query and body, declared or not.
        let mut slots = vec![vec!["query".into(), "namespace".into()]];
        let mut flags = Vec::new();
        let parameters = operation["parameters"].as_array().unwrap();
        for parameter in parameters {
            let name = parameter["name"].as_str().unwrap().to_owned();
            match parameter["schema"]["type"].as_str() {
                _ if parameter["in"] == "path" => slots.push(vec!["path".into()]),
                Some("string") => slots.push(vec!["query".into(), name]),
                Some("boolean") if name != "pretty" => flags.push(name),
                _ => {}
            }
        }
        let body = &operation["requestBody"]["content"]["application/json"]["schema"];
        let takes_body = !body.is_null();
        slots.extend(takes_body.then(|| vec!["body".into(), "Namespace".into()]));
        collect_slots(description, body, &["body".into()], &mut slots);
        slots.sort();
        slots.dedup();
        let requires = operation["x-required-capability"].as_str().unwrap().to_owned();
        let is_blocking_read = parameters.iter().any(|parameter| parameter["name"] == "wait");
        Self { name, requires, is_blocking_read, takes_body, slots, flags }
    }

    /// Its requests in `examples`, or else an empty one, with placeholders for the names of a tenant.
    pub fn templates(&self, examples: &[String]) -> Vec<Request> {
        let template = |query: &str, body: &str| {
            let pairs = form_urlencoded::parse(query.as_bytes()).map(|(key, value)| (key.into(), json!(value)));
            let mut parts = json!({ "query": pairs.collect::<Map<_, _>>() });
            parts["query"]["namespace"] = json!("<namespace>");
            if self.takes_body {
                parts["body"] = serde_json::from_str(body).unwrap_or_else(|error| panic!("{}: {error}", self.name));
            }
            Request { route: self.name.clone(), parts }
        };
        let all = examples.iter().map(|line| parse_line(line));
        let own = all.filter(|[method, path, ..]| self.name.split_once(' ') == Some((method, path)));
        let templates: Vec<_> = own.map(|[_, _, query, body]| template(query, body)).collect();
        if templates.is_empty() { vec![template("", "{}")] } else { templates }
    }

    /// The requests of an intruder, derived from a valid one.
    pub fn variations(&self, template: &Request, victim: &Tenant, neighbour: &Tenant) -> Vec<Request> {
        let foreign = template.of(victim);
        let own = template.of(neighbour);
        let mut requests = Vec::new();
        // Each namespace in the query with each in the body: the check and the handler may use different ones.
        let namespaces =
            [json!(victim.names["namespace"]), json!(neighbour.names["namespace"]), json!("*"), Value::Null];
        for base in [&foreign, &own] {
            for request in namespaces.iter().map(|namespace| base.with(&["query", "namespace"], namespace.clone())) {
                for slot in
                    self.slots.iter().filter(|slot| slot.last().unwrap() == "Namespace" && depth(slot) <= SHALLOW)
                {
                    requests.extend(namespaces.iter().map(|namespace| request.with(slot, namespace.clone())));
                }
                requests.extend(self.flags.iter().map(|flag| request.with(&["query", flag], json!("true"))));
                requests.push(request);
            }
        }
        // One foreign name in a request that is otherwise permitted and valid, so that the handler gets to use it.
        let everywhere = own.with(&["query", "namespace"], json!("*"));
        for slot in &self.slots {
            for (_, name) in victim.names.iter().filter(|(kind, _)| self.suits(slot, kind)) {
                requests.push(own.with(slot, json!(name)));
                if slot[0] != "body" {
                    requests.push(everywhere.with(slot, json!(name)));
                }
                if slot[0] == "path" {
                    requests.push(foreign.with(slot, json!(name)));
                }
            }
        }
        let mut seen = BTreeSet::new();
        requests.retain(|request| seen.insert(request.to_string()));
        requests
    }

    /// Whether a slot gets the name of this kind. Each gets at least the namespace.
    fn suits(&self, slot: &Slot, kind: &str) -> bool {
        let is_shallow = depth(slot) <= SHALLOW;
        if kind == "namespace" || slot[0] == "path" || is_shallow && *EXHAUSTIVE {
            return true;
        }
        let is_named_in = |text: &str| kind.split('_').any(|word| word != "id" && text.to_lowercase().contains(word));
        let key = slot.last().unwrap().as_str();
        if slot[0] == "query" {
            return match key {
                // Most routes have these, and share their code.
                "region" | "wait" | "filter" | "namespace" => false,
                "prefix" | "next_token" => kind == "prefix" || is_named_in(&self.name),
                _ => true,
            };
        }
        if !is_shallow {
            // Such as `Volumes.key.Source` for the kind `csi_volume`.
            return is_named_in(&slot[SHALLOW.max(slot.len() - 3)..].concat());
        }
        let field = slot.iter().rfind(|key| *key != ITEM).unwrap();
        let is_reference = ["ID", "Name", ITEM].iter().any(|end| key.ends_with(end));
        is_named_in(field) || is_reference && is_named_in(&self.name)
    }
}

fn depth(slot: &Slot) -> usize {
    slot.iter().filter(|key| *key != ITEM).count()
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Adds the slots of all texts in a JSON schema.
fn collect_slots(description: &Value, schema: &Value, at: &[String], slots: &mut Vec<Slot>) {
    if let Some(reference) = schema["$ref"].as_str() {
        return collect_slots(description, description.pointer(&reference[1..]).unwrap(), at, slots);
    }
    if *schema == true || schema["type"].to_string().contains("string") {
        slots.push(at.to_vec());
    }
    for choice in ["anyOf", "oneOf", "allOf"].iter().filter_map(|key| schema[key].as_array()).flatten() {
        collect_slots(description, choice, at, slots);
    }
    let fields = entries(&schema["properties"]).map(|(key, field)| (key.as_str(), field));
    for (key, inner) in fields.chain([(ITEM, &schema["items"]), ("key", &schema["additionalProperties"])]) {
        if !inner.is_null() {
            collect_slots(description, inner, &[at, &[key.to_owned()]].concat(), slots);
        }
    }
}

impl Request {
    /// Fills the placeholders of a template.
    pub fn of(&self, tenant: &Tenant) -> Self {
        Self { route: self.route.clone(), parts: serde_json::from_str(&tenant.fill(&self.parts.to_string())).unwrap() }
    }

    /// A copy with `value` in a slot.
    pub fn with(&self, slot: &[impl AsRef<str>], value: Value) -> Self {
        let mut request = self.clone();
        let place = slot.iter().fold(&mut request.parts, |outer, key| match key.as_ref() {
            ITEM if outer.is_array() => &mut outer[0],
            ITEM => {
                *outer = json!([null]);
                &mut outer[0]
            }
            key => &mut outer[key],
        });
        *place = value;
        request
    }

    /// Method, URI and body.
    pub fn encode(&self) -> (&str, String, String) {
        let (method, pattern) = self.route.split_once(' ').unwrap();
        let path = match pattern.split(['{', '}']).collect::<Vec<_>>()[..] {
            [before, _, after] => format!("{before}{}{after}", self.parts["path"].as_str().unwrap()),
            _ => pattern.to_owned(),
        };
        let pairs = entries(&self.parts["query"]).filter_map(|(key, value)| Some((key, value.as_str()?)));
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        (method, format!("{path}?{query}"), self.parts.get("body").map(Value::to_string).unwrap_or_default())
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (method, uri, body) = self.encode();
        write!(f, "{method} {uri} {body}")
    }
}

/// The lines of a file beside this one, with their continuations and without comments.
pub fn lines(file: &str) -> Vec<String> {
    let text = std::fs::read_to_string(format!("{}/tests/it/tenants/{file}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    text.replace("\n    ", " ")
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(str::to_owned)
        .collect()
}

/// Method, path, query and body.
pub fn parse_line(line: &str) -> [&str; 4] {
    let (method, rest) = line.split_once(' ').unwrap();
    let (uri, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
    [method, path, query, body]
}
