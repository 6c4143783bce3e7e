//! Checks a `config` block against the schema of a plugin, and gives it the shape that the plugin decodes.

use std::collections::{BTreeMap, BTreeSet};

use orch_hcl::{FileAccess, Scope, Source, Type, UnknownRoots, parse_expression};
use serde_json::{Map, Value};

use crate::messages::Spec;
use crate::messages::spec::{Attribute, BlockList, Kind};

type Body = Map<String, Value>;

/// The block as MessagePack. An error names the key.
pub(crate) fn encode(spec: &Spec, config: &BTreeMap<String, Value>) -> Result<Vec<u8>, String> {
    let shaped = read_body(spec, &config.clone().into_iter().collect(), "")?;
    rmp_serde::to_vec(&shaped).map_err(|error| error.to_string())
}

/// `path` names the block, and ends with a dot unless it is empty.
fn read_body(spec: &Spec, body: &Body, path: &str) -> Result<Value, String> {
    let mut known = BTreeSet::new();
    let value = read(spec, body, path, &mut known);
    // First, because a missing key is often a misspelt one.
    match body.keys().find(|key| !known.contains(key.as_str())) {
        Some(key) if known.is_empty() => Err(format!("{path}{key} is unknown: there are no options")),
        Some(key) => Err(format!("{path}{key} is unknown: there are {}", Vec::from_iter(known).join(", "))),
        None => value,
    }
}

/// Adds the keys that `spec` reads to `known`, also after an error.
fn read<'s>(spec: &'s Spec, body: &Body, path: &str, known: &mut BTreeSet<&'s str>) -> Result<Value, String> {
    let mut given = |name: &'s String, is_required: bool| {
        known.insert(name);
        let value = body.get(name).filter(|value| !value.is_null());
        if is_required && value.is_none() { Err(format!("{path}{name} is required")) } else { Ok(value) }
    };
    let nested = |spec: &'s Option<Box<Spec>>, name: &str, body: &Body| {
        read_body(spec.as_deref().unwrap_or(&Spec::default()), body, &format!("{path}{name}."))
    };
    match &spec.kind {
        None => Ok(Value::Null),
        Some(Kind::Object(object)) => {
            let fields: Vec<_> =
                object.fields.iter().map(|(key, spec)| Ok((key.clone(), read(spec, body, path, known)?))).collect();
            fields.into_iter().collect::<Result<_, String>>().map(Value::Object)
        }
        Some(Kind::Array(array)) => {
            let values: Vec<_> = array.values.iter().map(|spec| read(spec, body, path, known)).collect();
            values.into_iter().collect()
        }
        Some(Kind::Attribute(Attribute { name, r#type, required })) => {
            given(name, *required)?.map_or(Ok(Value::Null), |value| convert(r#type, value, &format!("{path}{name}")))
        }
        Some(Kind::BlockAttributes(Attribute { name, r#type, required })) => given(name, *required)?
            .map_or(Ok(Value::Null), |value| convert(&format!("map({type})"), value, &format!("{path}{name}"))),
        Some(Kind::Block(block)) => match blocks(given(&block.name, block.required)?, path, &block.name)?[..] {
            [] => Ok(Value::Null),
            [only] => nested(&block.nested, &block.name, only),
            _ => Err(format!("{path}{} may be given only once", block.name)),
        },
        Some(Kind::BlockList(list) | Kind::BlockSet(list)) => {
            let BlockList { name, min_items, max_items, nested: spec } = &**list;
            let all = blocks(given(name, *min_items > 0)?, path, name)?;
            if (all.len() as u64) < *min_items || *max_items > 0 && all.len() as u64 > *max_items {
                return Err(format!("{path}{name} cannot be given {} times", all.len()));
            }
            all.into_iter().map(|body| nested(spec, name, body)).collect()
        }
        Some(Kind::BlockMap(map)) => labelled(given(&map.name, false)?, map.labels.len(), path, &map.name, &|body| {
            nested(&map.nested, &map.name, body)
        }),
        Some(Kind::Fallback(both)) => {
            let [primary, otherwise] = [&both.primary, &both.otherwise]
                .map(|spec| spec.as_deref().map_or(Ok(Value::Null), |spec| read(spec, body, path, known)));
            if primary.as_ref().is_ok_and(Value::is_null) { otherwise } else { primary }
        }
        Some(Kind::Literal(literal)) => {
            let scope = Scope::new(UnknownRoots::KeepLiteral, FileAccess::Disabled);
            let value = parse_expression(Source::new("schema", literal.value.as_str()))
                .ok()
                .and_then(|document| document.evaluate(&scope).ok());
            value
                .map(|value| value.to_json())
                .ok_or_else(|| format!("the plugin's schema has the invalid value {:?}", literal.value))
        }
    }
}

/// Job files have blocks as a list of maps, and JSON may have one as a map.
fn blocks<'v>(value: Option<&'v Value>, path: &str, name: &str) -> Result<Vec<&'v Body>, String> {
    let all = value.map_or(&[][..], |value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
    all.iter().map(|body| body.as_object().ok_or_else(|| format!("{path}{name} must be a block"))).collect()
}

fn labelled(
    value: Option<&Value>,
    labels: usize,
    path: &str,
    name: &str,
    inner: &dyn Fn(&Body) -> Result<Value, String>,
) -> Result<Value, String> {
    let all = blocks(value, path, name)?;
    let Some(deeper) = labels.checked_sub(1) else { return all.last().map_or(Ok(Value::Null), |body| inner(body)) };
    let mut by_label: BTreeMap<&String, Vec<Value>> = BTreeMap::new();
    for (label, value) in all.into_iter().flatten() {
        by_label
            .entry(label)
            .or_default()
            .extend(blocks(Some(value), path, name)?.into_iter().cloned().map(Value::Object));
    }
    let entries = by_label
        .into_iter()
        .map(|(label, all)| Ok((label.clone(), labelled(Some(&all.into()), deeper, path, name, inner)?)));
    entries.collect::<Result<_, String>>().map(Value::Object)
}

fn convert(type_text: &str, value: &Value, key: &str) -> Result<Value, String> {
    let parsed = parse_expression(Source::new("schema", if type_text.is_empty() { "any" } else { type_text }));
    let kind = parsed.ok().and_then(|parsed| parsed.as_type().ok());
    let kind = kind.ok_or_else(|| format!("the plugin's schema gives {key} the invalid type {type_text:?}"))?;
    let reshaped = match (&kind, value) {
        (Type::Map(_) | Type::Object(_), Value::Array(all)) if all.iter().all(Value::is_object) => Value::Object(
            all.iter()
                .filter_map(Value::as_object)
                .flatten()
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect(),
        ),
        (Type::List(_), Value::Object(_)) => Value::Array(vec![value.clone()]),
        _ => value.clone(),
    };
    kind.convert((&reshaped).into()).map(|value| value.to_json()).map_err(|why| format!("{key}: {why}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::messages::spec::{Block, BlockMap, Fallback, Literal, Object};

    fn spec(kind: Kind) -> Option<Box<Spec>> {
        Some(Spec { kind: Some(kind) }.into())
    }

    fn attribute(name: &str, kind: &str, required: bool) -> Attribute {
        Attribute { name: name.into(), r#type: kind.into(), required }
    }

    fn shaped(config: Value) -> Result<Value, String> {
        let size = || spec(Kind::Attribute(attribute("size", "number", true)));
        let primary = spec(Kind::Attribute(attribute("pull", "bool", false)));
        let otherwise = spec(Kind::Literal(Literal { value: "true".into() }));
        let fields = [
            ("image", Kind::Attribute(attribute("image", "string", true))),
            ("labels", Kind::Attribute(attribute("labels", "list(map(string))", false))),
            ("env", Kind::BlockAttributes(attribute("env", "string", false))),
            ("pull", Kind::Fallback(Fallback { primary, otherwise }.into())),
            ("gc", Kind::Block(Block { name: "gc".into(), required: false, nested: size() }.into())),
            (
                "disks",
                Kind::BlockList(BlockList { name: "disk".into(), min_items: 0, max_items: 2, nested: size() }.into()),
            ),
            (
                "pools",
                Kind::BlockMap(BlockMap { name: "pool".into(), labels: vec!["name".into()], nested: size() }.into()),
            ),
        ];
        let fields = fields.into_iter().map(|(key, kind)| (key.to_owned(), Spec { kind: Some(kind) })).collect();
        let bytes =
            encode(&Spec { kind: Some(Kind::Object(Object { fields })) }, &serde_json::from_value(config).unwrap())?;
        Ok(rmp_serde::from_slice(&bytes).unwrap())
    }

    #[test]
    fn a_config_gets_its_types_and_defaults() {
        let empty =
            json!({"image": "7", "labels": null, "env": null, "pull": true, "gc": null, "disks": [], "pools": {}});
        assert_eq!(shaped(json!({"image": 7})).unwrap(), empty);
        let given = json!({"image": "a", "labels": {"x": 1}, "env": [{"A": 1}], "pull": "false", "gc": [{"size": "3"}],
            "disk": [{"size": 1}, {"size": 2}], "pool": [{"a": [{"size": 4}]}, {"b": [{"size": 5}]}]});
        let expected = json!({"image": "a", "labels": [{"x": "1"}], "env": {"A": "1"}, "pull": false, "gc": 3, "disks": [1, 2], "pools": {"a": 4, "b": 5}});
        assert_eq!(shaped(given).unwrap(), expected);
    }

    #[test]
    fn an_error_names_the_key() {
        for (config, expected) in [
            (json!({}), "image is required"),
            (json!({"imgae": "a"}), "imgae is unknown: there are disk, env, gc, image, labels, pool, pull"),
            (json!({"image": "a", "gc": [{"size": "x"}]}), "gc.size: a number is needed"),
            (json!({"image": "a", "gc": [{"size": 1}, {"size": 1}]}), "gc may be given only once"),
            (json!({"image": "a", "disk": 1}), "disk must be a block"),
        ] {
            let error = shaped(config).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
