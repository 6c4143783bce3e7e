//! Turns a document into items: checks its keys, expands its short forms, and resolves its paths.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use orch_documents::tree::{Content, NODE_BYTES, Node};
use orch_import::{Place, Problem, quoted};

use super::inputs::Inputs;
use super::short_forms::{self, LongForm, MAX_PORTS};
use super::{merge, units, words};
use crate::item::{Fields, Item, Merging, Value};
use crate::paths::{self, Base};
use crate::scalar;
use crate::schema::{self, Form, Identity, Key, Shape};

/// Reads the interpolated documents of one file.
pub(super) struct Reader<'a, 'f> {
    pub(super) inputs: &'a mut Inputs<'f>,
    pub(super) file: usize,
    pub(super) base: Base<'a>,
}

impl Reader<'_, '_> {
    pub(super) fn project(&mut self, document: Node) -> Result<Item, Problem> {
        if !matches!(document.content, Content::Map(_)) && !is_null(&document) {
            return Err(Problem::at(
                self.place(&document),
                "a Compose file must be a map, with a key such as `services`",
            ));
        }
        self.item("", document, schema::PROJECT)
    }

    /// `key` is the nearest key above `node`, for messages.
    fn item(&mut self, key: &str, node: Node, shape: Shape) -> Result<Item, Problem> {
        let place = self.place(&node);
        let merging = match node.tag.as_deref() {
            None => Merging::Combine,
            Some("override") => Merging::Replace,
            Some("reset") => return Ok(Item { value: Value::Null, place, merging: Merging::Remove }),
            Some(tag) => {
                let problem = Problem::at(place, format!("the tag {} is unknown", quoted(&format!("!{tag}"))));
                return Err(problem.with_help("a value that begins with `!` needs quotes"));
            }
        };
        let value = match shape {
            Shape::Record(Form::Dependency, keys) => self.record(key, node, Form::Dependency, keys)?,
            _ if is_null(&node) => Value::Null,
            Shape::Any => self.any(key, node)?,
            Shape::Command | Shape::HealthTest => self.command(key, node, shape)?,
            Shape::Variables | Shape::Labels => self.variables(key, node, shape)?,
            Shape::Hosts => self.hosts(key, node)?,
            Shape::List(element, identity) => self.list(key, node, *element, identity)?,
            Shape::Named(entry) => self.named(key, node, *entry)?,
            Shape::Record(form, keys) => self.record(key, node, form, keys)?,
            _ => self.scalar(key, &node, shape)?,
        };
        Ok(Item { value, place, merging })
    }

    fn place(&self, node: &Node) -> Place {
        Place { file: self.file, position: node.position }
    }

    fn expected(&self, key: &str, node: &Node, what: &str) -> Problem {
        let given = match &node.content {
            Content::Plain(text) | Content::Text(text) => quoted(text),
            Content::List(_) => "a list".to_owned(),
            Content::Map(_) => "a map".to_owned(),
        };
        Problem::at(self.place(node), format!("`{key}` takes {what}, not {given}"))
    }

    /// The text that a program gets for a scalar.
    fn text(&mut self, key: &str, node: &Node) -> Result<String, Problem> {
        match &node.content {
            Content::Text(text) => Ok(text.clone()),
            Content::Plain(written) => {
                let text = scalar::as_text(&scalar::resolve(written)).unwrap_or_default();
                if text != *written && !is_null(node) {
                    let warning = Problem::at(self.place(node), format!("YAML reads {} as {text}", quoted(written)));
                    self.inputs.warn(warning.with_help("put it in quotes to keep it as it is written"));
                }
                Ok(text)
            }
            Content::Map(entries) if entries.len() == 1 => {
                Err(self.expected(key, node, "text").with_help("text with a colon and a space needs quotes"))
            }
            Content::List(_) | Content::Map(_) => Err(self.expected(key, node, "text")),
        }
    }

    fn scalar(&mut self, key: &str, node: &Node, shape: Shape) -> Result<Value, Problem> {
        let typed = match &node.content {
            Content::Plain(written) => scalar::resolve(written),
            Content::Text(text) => text.as_str().into(),
            Content::List(_) | Content::Map(_) => Value::Null,
        };
        let text = scalar::as_text(&typed).unwrap_or_default();
        let number = || text.parse().ok().filter(|number: &f64| number.is_finite());
        let integer = || text.parse().ok().or_else(|| units::whole(number()?));
        let (value, what) = match shape {
            Shape::Flag => (units::boolean(&text).map(Value::Bool), "true or false"),
            Shape::Int => (integer().map(Value::Int), "a whole number"),
            Shape::Float => (number().map(Value::Float), "a number"),
            Shape::Bytes => (units::bytes(&text).map(Value::Int), "a size such as 512m"),
            Shape::Duration => (units::nanoseconds(&text).map(Value::Int), "a duration such as 30s"),
            Shape::DeviceCount if text.eq_ignore_ascii_case("all") => return Ok(Value::Int(-1)),
            Shape::DeviceCount => (integer().map(Value::Int), "a number or `all`"),
            Shape::FileMode if matches!(typed, Value::Int(_)) => return Ok(typed),
            Shape::FileMode => (i64::from_str_radix(&text, 8).ok().map(Value::Int), "permissions such as 0440"),
            Shape::OneOf(choices) if choices.contains(&text.as_str()) => return Ok(typed),
            Shape::OneOf(choices) => return Err(self.expected(key, node, &format!("one of {}", choices.join(", ")))),
            _ => {
                let text = self.text(key, node)?;
                let is_path = matches!(shape, Shape::Path) || matches!(shape, Shape::BuildContext) && !is_remote(&text);
                return Ok(Value::Text(if is_path { self.base.resolve(&text) } else { text }));
            }
        };
        value.ok_or_else(|| self.expected(key, node, what))
    }

    fn any(&mut self, key: &str, node: Node) -> Result<Value, Problem> {
        Ok(match node.content {
            Content::Plain(written) => scalar::resolve(&written),
            Content::Text(text) => Value::Text(text),
            Content::List(nodes) => {
                Value::List(nodes.into_iter().map(|node| self.item(key, node, Shape::Any)).collect::<Result<_, _>>()?)
            }
            Content::Map(entries) => self.entries(entries, Shape::Any)?,
        })
    }

    fn entries(&mut self, entries: BTreeMap<String, Node>, shape: Shape) -> Result<Value, Problem> {
        let mut fields = Fields::new();
        for (name, node) in entries {
            let item = self.item(&name, node, shape)?;
            fields.insert(name, item);
        }
        Ok(Value::Map(fields))
    }

    fn command(&mut self, key: &str, node: Node, shape: Shape) -> Result<Value, Problem> {
        if matches!(node.content, Content::List(_)) {
            return self.list(key, node, Shape::Text, Identity::Never);
        }
        let place = self.place(&node);
        let text = self.text(key, &node)?;
        let words = if matches!(shape, Shape::HealthTest) {
            vec!["CMD-SHELL".to_owned(), text]
        } else {
            // Each word becomes an item.
            self.inputs.spend(NODE_BYTES * text.split_whitespace().count(), place)?;
            let split =
                words::split(&text).map_err(|cause| Problem::at(place, format!("`{key}` is invalid: {cause}")))?;
            if let Some(operator) = split.cut_at {
                let warning =
                    Problem::at(place, format!("`{key}` ends before its `{operator}`, because no shell runs it"));
                self.inputs.warn(warning.with_help("write [sh, -c, \"…\"]"));
            }
            split.words
        };
        Ok(Value::List(words.into_iter().map(|word| Item::new(Value::Text(word), place)).collect()))
    }

    /// A map as it is, or a list of `name=value` and `name` as a map.
    fn map(&mut self, key: &str, node: Node) -> Result<BTreeMap<String, Node>, Problem> {
        let nodes = match node.content {
            Content::Map(entries) => return Ok(entries),
            Content::List(nodes) => nodes,
            Content::Plain(_) | Content::Text(_) => return Err(self.expected(key, &node, "a map or a list")),
        };
        let mut entries = BTreeMap::new();
        for node in nodes.into_iter().filter(|node| node.tag.as_deref() != Some("reset")) {
            let text = self.text(key, &node)?;
            let (name, content) = match text.split_once('=') {
                Some((name, value)) => (name, Content::Text(value.to_owned())),
                None => (text.as_str(), Content::Plain(String::new())),
            };
            entries.insert(name.to_owned(), Node { content, ..node });
        }
        Ok(entries)
    }

    fn variables(&mut self, key: &str, node: Node, shape: Shape) -> Result<Value, Problem> {
        let mut entries = self.map(key, node)?;
        if matches!(shape, Shape::Labels) {
            entries
                .values_mut()
                .filter(|node| is_null(node))
                .for_each(|node| node.content = Content::Text(String::new()));
        }
        self.entries(entries, Shape::Text)
    }

    fn named(&mut self, key: &str, node: Node, entry: Shape) -> Result<Value, Problem> {
        let entries = self.map(key, node)?;
        let is_valid = |name: &str| {
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        };
        // Other names, such as those of build contexts, are free.
        let invalid = entries.iter().find(|(name, _)| matches!(entry, Shape::Record(..)) && !is_valid(name));
        if let Some((name, node)) = invalid {
            let message =
                format!("a name in `{key}` consists of letters, digits, `.`, `_` and `-`, unlike {}", quoted(name));
            return Err(Problem::at(self.place(node), message));
        }
        self.entries(entries, entry)
    }

    fn hosts(&mut self, key: &str, node: Node) -> Result<Value, Problem> {
        let mut pairs = Vec::new();
        if let Content::Map(entries) = node.content {
            for (host, node) in entries {
                for address in elements(node) {
                    pairs.push((host.clone(), self.text(key, &address)?, self.place(&address)));
                    self.inputs.spend(host.len(), self.place(&address))?;
                }
            }
        } else {
            for node in elements(node) {
                let text = self.text(key, &node)?;
                let pair = text.split_once('=').or_else(|| text.split_once(':')).filter(|(host, _)| !host.is_empty());
                let (host, addresses) = pair.ok_or_else(|| self.expected(key, &node, "`host=address`"))?;
                for address in addresses.split(',') {
                    self.inputs.spend(NODE_BYTES + host.len(), self.place(&node))?;
                    pairs.push((host.to_owned(), address.to_owned(), self.place(&node)));
                }
            }
        }
        let item = |(host, address, place): (String, String, Place)| {
            Item::new(Value::Text(format!("{host}={}", address.trim_matches(['[', ']']))), place)
        };
        Ok(Value::List(pairs.into_iter().map(item).collect()))
    }

    fn list(&mut self, key: &str, node: Node, element: Shape, identity: Identity) -> Result<Value, Problem> {
        if matches!(node.content, Content::Map(_)) && key != "ssh" {
            return Err(self.expected(key, &node, "a list").with_help("begin each element with `- `"));
        }
        let mut items = Vec::new();
        for node in elements(node) {
            if is_null(&node) && node.tag.is_none() {
                return Err(Problem::at(self.place(&node), format!("an element of `{key}` is empty")));
            }
            if identity == Identity::Port && !matches!(node.content, Content::Map(_)) {
                for port in self.short_form(key, &node, short_forms::ports)? {
                    self.inputs.spend(NODE_BYTES * (port.len() + 2), self.place(&node))?;
                    items.push(self.item(key, as_node(port, &node), element)?);
                }
            } else {
                items.push(self.item(key, node, element)?);
            }
            if let Some(excess) = items.get(MAX_PORTS).filter(|_| identity == Identity::Port) {
                return Err(Problem::at(excess.place, format!("a service can have at most {MAX_PORTS} ports")));
            }
        }
        items.retain(|item| item.merging != Merging::Remove);
        Ok(Value::List(merge::without_doubles(items, identity)))
    }

    fn short_form<T>(&mut self, key: &str, node: &Node, expand: fn(&str) -> Result<T, String>) -> Result<T, Problem> {
        let text = self.text(key, node)?;
        let place = self.place(node);
        expand(&text).map_err(|cause| Problem::at(place, format!("{} in `{key}` is invalid: {cause}", quoted(&text))))
    }

    fn record(&mut self, key: &str, node: Node, form: Form, keys: &'static [Key]) -> Result<Value, Problem> {
        let place = self.place(&node);
        let long_form = match (&node.content, form) {
            (Content::Map(_), _) => node,
            (Content::List(_), _) => return Err(self.expected(key, &node, "a map")),
            (_, Form::Scalar(inner)) => with_entries([(inner.to_owned(), Node { tag: None, ..node.clone() })], &node),
            (_, Form::Ulimit) if self.scalar(key, &node, Shape::Int)? != Value::Int(0) => {
                return self.scalar(key, &node, Shape::Int);
            }
            (_, Form::Ulimit) => as_node(vec![("soft", "0".to_owned()), ("hard", "0".to_owned())], &node),
            (_, Form::Device) => as_node(self.short_form(key, &node, short_forms::device)?, &node),
            (_, Form::Mount) => as_node(self.short_form(key, &node, short_forms::mount)?, &node),
            (_, Form::Dependency) if is_null(&node) => {
                as_node(vec![("condition", "service_started".to_owned()), ("required", "true".to_owned())], &node)
            }
            _ => return Err(self.expected(key, &node, "a map")),
        };
        let Content::Map(mut entries) = long_form.content else { unreachable!("each long form is a map") };
        if form == Form::Resource {
            lift_external_name(&mut entries);
        }
        let mut record = Item::new(Value::Map(Fields::new()), place);
        for (name, node) in entries {
            let shape = Shape::Record(form, keys).of_entry(&name);
            let shape = shape.ok_or_else(|| unknown_key(&name, key, keys, self.place(&node)))?;
            let item = self.item(&name, node, shape)?;
            // A key without a value is as good as missing. But it takes back the command of an earlier file.
            let is_kept = matches!(shape, Shape::Command | Shape::Any) || item.merging != Merging::Combine;
            if item.value != Value::Null || is_kept {
                record.fields_mut().insert(name, item);
            }
        }
        self.finish_record(&mut record, form)?;
        Ok(record.value)
    }

    /// The rules that involve several keys of a record.
    fn finish_record(&self, record: &mut Item, form: Form) -> Result<(), Problem> {
        let required: &[&str] = match form {
            Form::Port => &["target"],
            Form::Mount => &["type", "target"],
            Form::Device => &["source"],
            Form::Ulimit => &["soft", "hard"],
            Form::Plain | Form::Scalar(_) | Form::Dependency | Form::Logging | Form::Resource => &[],
        };
        if let Some(missing) = required.iter().find(|key| record.get(key).is_none()) {
            return Err(Problem::at(record.place, format!("`{missing}` is missing")));
        }
        let resolve = |item: &mut Item| item.value = Value::Text(self.base.resolve(item.text()));
        if form == Form::Port {
            record.or_insert("mode", "ingress");
            record.or_insert("protocol", "tcp");
            if let Some(address) = record.get("host_ip").filter(|address| address.text().parse::<IpAddr>().is_err()) {
                return Err(Problem::at(address.place, "`host_ip` takes an IP address"));
            }
        } else if form == Form::Mount {
            let target = record.or_insert("target", "");
            target.value = Value::Text(paths::clean(Path::new(target.text())).display().to_string());
            if record.text_at("type") == "bind" {
                let place = record.place;
                resolve(record.get_mut("source").ok_or_else(|| Problem::at(place, "`source` is missing"))?);
            }
        } else if record.text_at("driver") == "local" && record.text_at("driver_opts.o") == "bind" {
            record.get_mut("driver_opts").and_then(|options| options.get_mut("device")).map(resolve);
        }
        Ok(())
    }
}

fn is_null(node: &Node) -> bool {
    matches!(&node.content, Content::Plain(text) if scalar::resolve(text) == Value::Null)
}

fn is_remote(context: &str) -> bool {
    context.contains("://") || ["service:", "github.com/", "git@"].iter().any(|prefix| context.starts_with(prefix))
}

/// The elements of a list. A scalar is its only element, and a map has one `name=value` for each entry.
fn elements(node: Node) -> Vec<Node> {
    let pair = |(name, node): (String, Node)| match &node.content {
        Content::Plain(value) | Content::Text(value) if !is_null(&node) => {
            Node { content: Content::Text(format!("{name}={value}")), ..node }
        }
        _ => Node { content: Content::Text(name), ..node },
    };
    match node.content {
        Content::List(nodes) => nodes,
        Content::Map(entries) => entries.into_iter().map(pair).collect(),
        Content::Plain(_) | Content::Text(_) => vec![Node { tag: None, ..node }],
    }
}

fn with_entries(entries: impl Into<BTreeMap<String, Node>>, origin: &Node) -> Node {
    Node { content: Content::Map(entries.into()), tag: None, position: origin.position }
}

/// A long form as if the user had written it in the place of `origin`.
fn as_node(long_form: LongForm, origin: &Node) -> Node {
    let mut entries = BTreeMap::new();
    for (path, value) in long_form {
        let value = Node { content: Content::Text(value), tag: None, position: origin.position };
        let Some((outer, inner)) = path.split_once('.') else {
            entries.insert(path.to_owned(), value);
            continue;
        };
        let record = entries.entry(outer.to_owned()).or_insert_with(|| with_entries([], origin));
        if let Content::Map(fields) = &mut record.content {
            fields.insert(inner.to_owned(), value);
        }
    }
    with_entries(entries, origin)
}

/// Rewrites the older form `external: {name: x}`.
fn lift_external_name(entries: &mut BTreeMap<String, Node>) {
    let Some(external) = entries.get_mut("external") else { return };
    let Content::Map(inner) = &mut external.content else { return };
    let name = inner.remove("name");
    external.content = Content::Plain("true".to_owned());
    if let Some(name) = name {
        entries.entry("name".to_owned()).or_insert(name);
    }
}

fn unknown_key(name: &str, parent: &str, keys: &[Key], place: Place) -> Problem {
    let within = if parent.is_empty() { "a Compose file".to_owned() } else { quoted(parent) };
    let problem = Problem::at(place, format!("{within} cannot have the key {}", quoted(name)));
    let help = orch_hcl::did_you_mean(name, keys.iter().map(|key| key.name)).or_else(|| {
        let is_of_service = parent.is_empty() && schema::SERVICE.of_entry(name).is_some();
        is_of_service.then(|| "it belongs to a service: indent it".to_owned())
    });
    Problem { help, ..problem }
}
