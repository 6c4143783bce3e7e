//! The functions of a pack's templates: those of Go, of Sprig and of Nomad Pack.
//!
//! `contains`, `split`, `indent`, `add` and `join` are Sprig's here, and consul-template's in the templates of tasks.

use std::path::Path;
use std::sync::Arc;

use jiff::tz::TimeZone;
use orch_go_template::functions::{Callee, exactly, go_and_sprig, sprintf, text};
use orch_go_template::{EvalError, Options, RenderContext, SharedDefinitions, Value, execute, parse, to_text};

use crate::context::{META, SELF, VARIABLES};
use crate::host::{Host, MAX_BYTES};

pub(crate) const LEFT: &str = "[[";
pub(crate) const RIGHT: &str = "]]";

/// The functions that read the context. A pack that calls none of them gets the former context.
pub(crate) const OF_CONTEXT: [&str; 9] =
    ["var", "vars", "must_var", "meta", "metas", "must_meta", "deps", "deps_tree", "fileRelative"];
const OF_HOST: [&str; 7] = ["fileContents", "packPath", "env", "now", "ago", "uuidv4", "tpl"];

/// Of `tpl` within `tpl`.
const MAX_NESTING: usize = 8;

pub(crate) fn options() -> Options {
    Options { refuses_silent_gaps: true, ..Options::default() }
}

pub(crate) fn lookup(name: &str) -> Option<Callee> {
    if OF_CONTEXT.contains(&name) || OF_HOST.contains(&name) {
        Some(Callee::External)
    } else if name == "toStringList" {
        Some(Callee::Plain(to_string_list))
    } else if ["nomadVariable", "nomadNamespace", "nomadRegions"].iter().any(|start| name.starts_with(start)) {
        Some(Callee::Unsupported("is not supported: a pack does not read the cluster, so pass the value as a variable"))
    } else if name.starts_with("spew") || name == "customSpew" {
        Some(Callee::Unsupported("is not supported: use toPrettyJson"))
    } else {
        go_and_sprig(name)
    }
}

fn to_string_list(ctx: &mut RenderContext, args: &[Value]) -> Result<Value, EvalError> {
    let [value] = exactly(args)?;
    let items = value.as_list().unwrap_or(std::slice::from_ref(value));
    let mut quoted = Vec::new();
    for item in items {
        let item = to_text(&sprintf(ctx, "%q", item)?);
        ctx.allocate(item.len())?;
        quoted.push(item);
    }
    Ok(Value::text(format!("[{}]", quoted.join(", "))))
}

/// Runs the functions that [`lookup`] marks as external.
pub(crate) struct Externals<'a> {
    pub(crate) host: &'a dyn Host,
    /// The folder of the pack that is rendered, also for its dependencies.
    pub(crate) root: &'a Path,
    pub(crate) definitions: &'a Arc<SharedDefinitions>,
    /// The number of `tpl` calls around the template.
    pub(crate) nesting: usize,
}

impl Externals<'_> {
    pub(crate) fn call(&self, ctx: &mut RenderContext, name: &str, args: &[Value]) -> Result<Value, EvalError> {
        match (name, args) {
            ("vars", [context]) => own(context, VARIABLES).cloned(),
            ("metas", [context]) => own(context, META).cloned(),
            ("var" | "must_var", [key, context]) => find(own(context, VARIABLES)?, text(key)?, name == "must_var"),
            ("meta" | "must_meta", [key, context]) => find(own(context, META)?, text(key)?, name == "must_meta"),
            ("deps", [context]) => {
                Value::map(dependencies(context).map(|(alias, below)| (alias.into(), below.clone())).collect())
            }
            ("deps_tree", [context]) => Value::texts(tree(context, "")),
            ("packPath", []) => Ok(Value::text(&*self.root.to_string_lossy())),
            ("fileRelative", [file, context]) => {
                let directory = find(own(context, META)?, "pack.path", true)?;
                self.read(&Path::new(text(&directory)?).join(text(file)?))
            }
            ("fileContents", [file]) => self.read(Path::new(text(file)?)),
            ("env", [variable]) => Ok(Value::text(self.host.variable(text(variable)?)?)),
            ("now", []) => Ok(Value::Time(self.host.now()?.to_zoned(TimeZone::UTC).into())),
            ("ago", [_]) => {
                // Sprig's function reads the clock itself, so the host is only asked whether it may.
                self.host.now()?;
                let Some(Callee::Plain(ago)) = go_and_sprig(name) else { return Err("is not defined".into()) };
                ago(ctx, args)
            }
            ("uuidv4", []) => Ok(Value::text(self.host.random_uuid()?)),
            ("tpl", [template, dot]) => self.render(ctx, text(template)?, dot),
            _ if OF_CONTEXT.contains(&name) => Err("has the wrong number of arguments; its last one is `.`".into()),
            _ => Err("has the wrong number of arguments".into()),
        }
    }

    fn read(&self, path: &Path) -> Result<Value, EvalError> {
        let bytes = self.host.read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        if bytes.len() > MAX_BYTES {
            return Err(format!("{} has more than {} MiB", path.display(), MAX_BYTES >> 20).into());
        }
        Ok(Value::bytes(bytes))
    }

    fn render(&self, ctx: &mut RenderContext, template: &str, dot: &Value) -> Result<Value, EvalError> {
        if self.nesting == MAX_NESTING {
            return Err(format!("it is nested more than {MAX_NESTING} levels deep").into());
        }
        // A nested template counts as one step, however long it runs.
        ctx.check_time()?;
        let mut parsed = parse(template, LEFT, RIGHT, lookup).map_err(|error| error.cause)?;
        parsed.share(self.definitions);
        let nested = Externals { nesting: self.nesting + 1, ..*self };
        let options = Options { limits: ctx.limits_left(), ..options() };
        let rendered = execute(&parsed, dot, options, Some(&mut |ctx, name, args| nested.call(ctx, name, args)));
        Ok(Value::bytes(rendered.map_err(|error| error.cause)?))
    }
}

fn own<'v>(context: &'v Value, part: &str) -> Result<&'v Value, EvalError> {
    let found = context.as_map().and_then(|context| context.get(SELF)?.as_map()?.get(part));
    found
        .ok_or_else(|| "its last argument is not the pack: inside `range` and `with`, write `$` in place of `.`".into())
}

/// The value at a path of keys with dots in between. Unless it is required, a missing one is an empty string.
fn find(root: &Value, path: &str, is_required: bool) -> Result<Value, EvalError> {
    match path.split('.').try_fold(root, |value, key| value.as_map()?.get(key)) {
        Some(value) => Ok(value.clone()),
        None if is_required => Err(format!("there is no {path:?}").into()),
        None => Ok(Value::text("")),
    }
}

fn dependencies(context: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let entries = context.as_map().into_iter().flatten();
    entries.map(|(alias, below)| (&**alias, below)).filter(|(alias, _)| *alias != SELF)
}

/// The paths of all dependencies, such as `.cache.metrics`.
fn tree(context: &Value, prefix: &str) -> Vec<String> {
    let mut paths = Vec::new();
    for (alias, below) in dependencies(context) {
        let path = format!("{prefix}.{alias}");
        let further = tree(below, &path);
        paths.push(path);
        paths.extend(further);
    }
    paths
}
