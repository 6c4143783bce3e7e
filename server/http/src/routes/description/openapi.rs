//! The OpenAPI description of all routes for users.

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use crate::protocol::declared_params::{COMMON, Param};
use crate::route::{Route, Verb};
use crate::routes;

/// The description, in version 3.1 of OpenAPI.
pub(crate) fn document() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut generator = settings.into_generator();
    let mut paths = Map::new();
    let mut tags = Vec::new();
    for section in routes::USERS.iter() {
        tags.push(json!({ "name": section.title }));
        for route in &section.routes {
            let path = paths.entry(route.contract.path.replace('*', "")).or_insert_with(|| json!({}));
            path[method(route.verb)] = operation(route, section.title, &mut generator);
        }
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "orch",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "PUT and POST mean the same. Errors are answered as plain text. \
                Responses have all fields in `x-always-in-responses` of a schema; requests may leave them out.",
        },
        "tags": tags,
        "paths": paths,
        "components": { "schemas": generator.take_definitions(true) },
    })
}

fn method(verb: Verb) -> &'static str {
    match verb {
        Verb::Get => "get",
        Verb::Put => "put",
        Verb::Delete => "delete",
    }
}

fn operation(route: &Route, tag: &str, generator: &mut SchemaGenerator) -> Value {
    let mut parameters: Vec<Value> = path_parameter(route.contract.path).into_iter().collect();
    parameters.extend(route.contract.params.iter().chain(&COMMON).map(query_parameter));
    let content = match route.contract.answer {
        Some(shape) => json!({ "application/json": { "schema": (shape.schema)(generator) } }),
        None => json!({}),
    };
    let mut operation = json!({
        "operationId": operation_id(route),
        "summary": route.about,
        "tags": [tag],
        "x-required-capability": route.contract.access.to_string(),
        "parameters": parameters,
        "responses": {
            "200": { "description": "Success", "content": content },
            "default": { "description": "Error message", "content": { "text/plain": {} } },
        },
    });
    if let Some(shape) = route.contract.body {
        operation["requestBody"] =
            json!({ "content": { "application/json": { "schema": (shape.schema)(generator) } } });
    }
    operation
}

/// The name of the parameter in a path, if it has one.
fn path_parameter(path: &str) -> Option<Value> {
    let (_, rest) = path.split_once('{')?;
    let name = rest.split(['*', '}']).next()?;
    Some(json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }))
}

fn query_parameter(param: &Param) -> Value {
    json!({ "name": param.name, "in": "query", "description": param.about, "schema": { "type": param.kind } })
}

/// A name for generated clients: `getJobSummary` for `GET /v1/job/{job_id*}/summary`.
fn operation_id(route: &Route) -> String {
    let mut id = method(route.verb).to_owned();
    if route.verb == Verb::Put && route.contract.path.ends_with('}') {
        // The same path without a parameter often takes the same body.
        id.push_str("Named");
    }
    let words =
        route.contract.path.split(['/', '-', '.', '_']).filter(|part| !part.starts_with('{') && !part.ends_with('}'));
    for word in words.skip(2) {
        let (first, rest) = word.split_at(word.len().min(1));
        id.push_str(&first.to_uppercase());
        id.push_str(rest);
    }
    id
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn all_references_have_a_definition_and_all_names_are_unique() {
        let document = document();
        let mut ids = BTreeSet::new();
        for operation in document["paths"].as_object().unwrap().values().flat_map(|path| path.as_object().unwrap()) {
            let id = operation.1["operationId"].as_str().unwrap();
            assert!(ids.insert(id), "{id} names two operations");
        }
        assert!(ids.contains("getJobSummary"));
        let text = document.to_string();
        let schemas = &document["components"]["schemas"];
        for reference in text.split("\"#/components/schemas/").skip(1) {
            let name = reference.split('"').next().unwrap();
            assert!(schemas.get(name).is_some(), "{name} is not defined");
        }
    }

    #[test]
    fn schemas_use_the_field_names_of_the_json() {
        let document = document();
        let job = &document["components"]["schemas"]["Job"]["properties"];
        assert_eq!(job["ID"]["$ref"], "#/components/schemas/JobId");
        assert_eq!(job["TaskGroups"]["type"], json!(["array", "null"]));
        let listed = &document["paths"]["/v1/jobs"]["get"]["responses"]["200"]["content"]["application/json"]["schema"];
        assert_eq!(listed["items"]["$ref"], "#/components/schemas/JobListStub");
    }
}
