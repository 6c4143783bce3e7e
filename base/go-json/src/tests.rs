use std::collections::BTreeMap;

use serde_json::json;

use super::*;

/// A group of tasks.
#[derive(Debug, PartialEq, GoJson)]
struct Group {
    /// The name,
    /// in two lines.
    #[json(rename = "ID")]
    id: String,
    #[json(default = 3)]
    max_count: i64,
    r#type: Option<Limits>,
    meta: BTreeMap<String, String>,
}

#[derive(Debug, PartialEq, GoJson)]
#[json(omit_empty)]
struct Limits {
    cpu: u32,
    cores: Vec<u16>,
    #[json(keep_empty)]
    hard: bool,
}

fn read(text: &str) -> Result<Group, String> {
    serde_json::from_str(text).map_err(|error| error.to_string())
}

#[test]
fn fields_are_read_in_any_order_and_unknown_ones_are_skipped() {
    let group = read(r#"{"Type": {"Cores": [1]}, "Other": [{"ID": 1}], "MaxCount": 0, "ID": "web"}"#).unwrap();
    let limits = Limits { cpu: 0, cores: vec![1], hard: false };
    assert_eq!(group, Group { id: "web".into(), max_count: 0, r#type: Some(limits), meta: BTreeMap::new() });
}

#[test]
fn a_missing_or_null_field_takes_its_default() {
    assert_eq!(read("{}").unwrap().max_count, 3);
    assert_eq!(read(r#"{"ID": null, "MaxCount": null, "Type": null, "Meta": null}"#).unwrap(), Group::default());
}

#[test]
fn a_repeated_field_and_a_list_of_fields_are_refused() {
    assert!(read(r#"{"ID": "a", "MaxCount": 1, "ID": "b"}"#).unwrap_err().starts_with("duplicate field `ID`"));
    assert!(read(r#"["a", 1]"#).unwrap_err().starts_with("invalid type: sequence, expected struct Group"));
}

#[test]
fn empty_values_are_null_or_omitted_in_both_layouts() {
    let group = Group { r#type: Some(Limits { cpu: 0, cores: vec![1, 2], hard: false }), ..Group::default() };
    let text = |layout| String::from_utf8(to_vec(&group, layout).unwrap()).unwrap();
    assert_eq!(text(Layout::Compact), r#"{"ID":"","MaxCount":3,"Type":{"Cores":[1,2],"Hard":false},"Meta":null}"#);
    let indented = r#"{
    "ID": "",
    "MaxCount": 3,
    "Type": {
        "Cores": [
            1,
            2
        ],
        "Hard": false
    },
    "Meta": null
}
"#;
    assert_eq!(text(Layout::Indented), indented);
}

#[test]
fn the_schema_has_json_names_doc_comments_and_nullable_maps() {
    let schema = schemars::schema_for!(Group).to_value();
    assert_eq!(schema["description"], "A group of tasks.");
    assert_eq!(schema["properties"]["ID"], json!({ "type": "string", "description": "The name,\nin two lines." }));
    let meta = json!({ "type": ["object", "null"], "additionalProperties": { "type": "string" } });
    assert_eq!(schema["properties"]["Meta"], meta);
    assert_eq!(schema["$defs"]["Limits"]["properties"]["Cores"]["items"]["type"], "integer");
}

#[test]
fn the_schema_requires_no_field_and_lists_the_fields_that_are_always_written() {
    let schema = schemars::schema_for!(Group).to_value();
    assert_eq!(schema.get("required"), None);
    assert_eq!(schema["x-always-in-responses"], json!(["ID", "MaxCount", "Type", "Meta"]));
    assert_eq!(schema["$defs"]["Limits"]["x-always-in-responses"], json!(["Hard"]));
}

#[test]
fn keys_may_have_any_letter_case_and_the_exact_one_wins() {
    let group = read(r#"{"id": "web", "maxcount": 1, "meta": {"Key": "a", "key": "b"}}"#).unwrap();
    assert_eq!((group.id.as_str(), group.max_count, group.meta.len()), ("web", 1, 2));
    for text in [r#"{"id": "other", "ID": "web"}"#, r#"{"ID": "web", "id": "other"}"#] {
        assert_eq!(read(text).unwrap().id, "web", "{text}");
    }
}
