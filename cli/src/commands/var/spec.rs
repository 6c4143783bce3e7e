//! Specifications of variables, in HCL and JSON.

use std::path::Path;

use anyhow::{anyhow, bail};
use clap::ValueEnum;
use orch_api::Variable;
use orch_hcl::{BodyReader, Diagnostics, Number, Value};

use crate::commands::spec_file;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum SpecFormat {
    Hcl,
    Json,
}

/// Reads a specification from a file, or from standard input for `-`. The file's extension decides on the format unless
/// `format` is given.
pub(super) fn read(path: &str, format: Option<SpecFormat>) -> anyhow::Result<Variable> {
    let path = Path::new(path);
    let format = format.unwrap_or(match path.extension().and_then(|extension| extension.to_str()) {
        Some("hcl") => SpecFormat::Hcl,
        Some(_) | None => SpecFormat::Json,
    });
    let source = spec_file::read(path)?;
    let name = source.name().to_owned();
    let decoded = match format {
        SpecFormat::Hcl => spec_file::decode_hcl(source, decode),
        SpecFormat::Json => spec_file::decode_json(&source),
    };
    decoded.map_err(|error| without_text(error, &name))
}

/// Reduces the error of a parser to its positions, because it quotes the file.
fn without_text(error: anyhow::Error, file: &str) -> anyhow::Error {
    let positions = if let Some(diagnostics) = error.downcast_ref::<Diagnostics>() {
        diagnostics.to_vec().iter().map(|mistake| (mistake.line, mistake.column)).collect()
    } else if let Some(mistake) = error.downcast_ref::<serde_json::Error>() {
        vec![(mistake.line(), mistake.column())]
    } else {
        return error;
    };
    let places: Vec<String> = positions.iter().map(|(line, column)| format!("{file}:{line}:{column}")).collect();
    anyhow!(
        "the specification is invalid at {}, which is not quoted because it may be secret: `orch var init` writes an example",
        places.join(", ")
    )
}

fn decode(body: &mut BodyReader<'_>) -> anyhow::Result<Variable> {
    let index = |value: Option<i64>| value.map(u64::try_from).transpose();
    let variable = Variable {
        namespace: body.opt_string("namespace").unwrap_or_default(),
        path: body.opt_string("path").unwrap_or_default(),
        modify_index: index(body.opt_i64("modify_index"))?.unwrap_or_default(),
        items: body.opt_string_map_or_block("items").unwrap_or_default(),
        readers: body.opt_string_list("readers"),
        ..Variable::default()
    };
    // `var get -out hcl` writes these keys, but only the servers set them.
    for key in ["create_index", "create_time", "modify_time"] {
        body.opt_value(key);
    }
    Ok(variable)
}

pub(super) fn to_hcl(variable: &Variable) -> String {
    let index = |index: u64| Value::Number(Number::Int(index.into()));
    let items = variable.items.iter().map(|(key, value)| (key.clone(), value.as_str().into()));
    let attributes = [
        ("namespace", variable.namespace.as_str().into()),
        ("path", variable.path.as_str().into()),
        ("create_index", index(variable.create_index)),
        ("modify_index", index(variable.modify_index)),
        ("create_time", variable.create_time.into()),
        ("modify_time", variable.modify_time.into()),
        ("items", Value::Map(items.collect())),
    ];
    let readers =
        variable.readers.as_ref().map(|jobs| Value::List(jobs.iter().map(|job| job.as_str().into()).collect()));
    let attributes: Vec<_> = attributes.into_iter().chain(readers.map(|readers| ("readers", readers))).collect();
    orch_hcl::write(|top| attributes.iter().for_each(|(name, value)| top.attribute(name, value)))
}

/// Splits `namespace.path`. A path cannot contain a dot.
pub(super) fn split_path(text: &str) -> anyhow::Result<(String, String)> {
    match text.split_once('.') {
        None => Ok((String::new(), text.to_owned())),
        Some((namespace, path)) if !path.contains('.') && !namespace.is_empty() => {
            Ok((namespace.to_owned(), path.to_owned()))
        }
        Some(_) => bail!("invalid path {text:?}: expected a path such as app/db, or namespace.path"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use orch_hcl::Source;

    use super::*;

    #[test]
    fn a_variable_can_be_read_from_its_own_hcl() {
        let value = "a \"quoted\" \\ line\nwith ${braces}, $${two}, %{ and ${ and\ttab";
        let items = [("k-1", value), ("a.b", "${f(\"x\")}"), ("key", "two\nlines\n"), ("user", "app")];
        let items = BTreeMap::from(items.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let variable = Variable {
            namespace: "default".into(),
            path: "app/db".into(),
            modify_index: 7,
            readers: Some(vec!["dump".into(), "web".into()]),
            items,
            ..Variable::default()
        };
        let text = to_hcl(&variable);
        let read = spec_file::decode_hcl(Source::new("v.hcl", &text), decode).unwrap();
        assert_eq!(read, variable, "{text}");
    }

    #[test]
    fn a_path_may_begin_with_its_namespace() {
        assert_eq!(split_path("app/db").unwrap(), (String::new(), "app/db".into()));
        assert_eq!(split_path("prod.app/db").unwrap(), ("prod".into(), "app/db".into()));
        assert!(split_path("a.b.c").is_err() && split_path(".a").is_err());
    }
}
