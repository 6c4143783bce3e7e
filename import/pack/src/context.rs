//! The dot of a pack's templates.

use orch_go_template::{Entries, EvalError, Value};
use orch_hcl::Value as Hcl;

use crate::pack::Pack;

/// The entry of a context that describes its own pack. All others are dependencies.
pub(crate) const SELF: &str = "_self";
pub(crate) const VARIABLES: &str = "vars";
pub(crate) const META: &str = "meta";

/// The context for `var`, `meta` and their relatives.
pub(crate) fn current(pack: &Pack) -> Result<Value, EvalError> {
    let own = Entries::from([(VARIABLES.into(), variables(pack)?), (META.into(), meta(pack)?)]);
    let mut context = Entries::from([(SELF.into(), Value::map(own)?)]);
    for (alias, dependency) in &pack.dependencies {
        context.insert(alias.as_str().into(), current(dependency)?);
    }
    Value::map(context)
}

/// The context of packs from before those functions: `.my.NAME`, `.PACK.NAME` and `.nomad_pack.pack.name`.
pub(crate) fn former(root: &Pack, pack: &Pack) -> Result<Value, EvalError> {
    let mut context = Entries::new();
    for (_, named) in root.with_dependencies() {
        context.insert(named.metadata.name.as_str().into(), variables(named)?);
    }
    context.insert("my".into(), variables(pack)?);
    context.insert("nomad_pack".into(), meta(root)?);
    Value::map(context)
}

/// Both contexts in one. The name of a dependency has the entries of both.
pub(crate) fn merged(current: &Value, former: &Value) -> Result<Value, EvalError> {
    let entries = |value: &Value| value.as_map().cloned().unwrap_or_default();
    let mut context = entries(current);
    for (name, of_former) in entries(former) {
        let mut both = context.get(&name).map(entries).unwrap_or_default();
        both.extend(entries(&of_former));
        context.insert(name, Value::map(both)?);
    }
    Value::map(context)
}

fn variables(pack: &Pack) -> Result<Value, EvalError> {
    let values = pack.variables.iter().map(|(name, variable)| (name, variable.value.as_ref().unwrap_or(&Hcl::Null)));
    map_of(values)
}

fn meta(pack: &Pack) -> Result<Value, EvalError> {
    let mut blocks = pack.metadata.blocks.clone();
    blocks.entry("pack".to_owned()).or_default().insert("path".to_owned(), (&*pack.directory.to_string_lossy()).into());
    let dependencies = pack.metadata.dependencies.iter().map(|dependency| {
        let fields = [
            ("name", dependency.name.as_str().into()),
            ("alias", dependency.alias.as_str().into()),
            ("source", dependency.source.as_str().into()),
            ("enabled", dependency.is_enabled.into()),
        ];
        (dependency.alias.clone(), Hcl::Map(fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()))
    });
    blocks.insert("dependencies".to_owned(), dependencies.collect());
    convert(&Hcl::Map(blocks.into_iter().map(|(name, block)| (name, Hcl::Map(block))).collect()))
}

fn map_of<'a>(entries: impl Iterator<Item = (&'a String, &'a Hcl)>) -> Result<Value, EvalError> {
    let entries = entries.map(|(key, value)| Ok((key.as_str().into(), convert(value)?)));
    Value::map(entries.collect::<Result<_, EvalError>>()?)
}

fn convert(value: &Hcl) -> Result<Value, EvalError> {
    Ok(match value {
        Hcl::Null => Value::Nil,
        Hcl::Bool(flag) => Value::Bool(*flag),
        Hcl::Number(number) => number.as_i64().map_or_else(|| Value::Float(number.as_f64()), Value::Int),
        Hcl::String(text) => Value::text(text.as_str()),
        Hcl::List(items) | Hcl::Set(items) => Value::list(items.iter().map(convert).collect::<Result<_, _>>()?)?,
        Hcl::Map(entries) => map_of(entries.iter())?,
    })
}
