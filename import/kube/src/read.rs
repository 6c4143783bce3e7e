//! Files of YAML or JSON → objects.

use std::ops::RangeInclusive;
use std::sync::Arc;

use orch_documents::tree::{self, Budget, Content, Node, Position};
use orch_hcl::Source;
use orch_import::{Fate, Message, quoted};

use crate::object::{File, Kind, Object, ObjectId, Settings, is_label, is_subdomain, node_at, text_at};
use crate::report::{Finding, Report};
use crate::{Options, fates, hooks};

/// All files of a command.
pub const MAX_INPUT_BYTES: usize = 16 << 20;
/// Their trees. 5,000 usual objects take half of it.
const MAX_TREE_BYTES: usize = 128 << 20;
/// That of a variable, less room for the object's settings.
const MAX_OBJECT_BYTES: usize = 63 << 10;
const MAX_PATH_BYTES: usize = 128;

/// The metadata that the API server of Kubernetes writes, and the namespace, which is where the object is stored.
const SKIPPED_METADATA: &str = "namespace uid resourceVersion generation creationTimestamp deletionTimestamp \
                                deletionGracePeriodSeconds selfLink managedFields ownerReferences finalizers";

/// Reads the files of one command.
#[derive(Debug)]
pub struct Reader {
    settings: Settings,
    budget: Budget,
    files: usize,
    bytes: usize,
    report: Report,
    objects: Vec<Object>,
}

impl Reader {
    /// All objects get `settings`.
    pub fn new(settings: Settings, options: &Options) -> Self {
        let report = Report::new(options.is_strict);
        Self { settings, budget: Budget::new(MAX_TREE_BYTES), files: 0, bytes: 0, report, objects: Vec::new() }
    }

    /// Adds the objects of a file. Returns false once the limit of all files is reached.
    pub fn read(&mut self, name: &str, bytes: &[u8]) -> bool {
        self.files += 1;
        self.bytes += bytes.len();
        if self.bytes > MAX_INPUT_BYTES {
            self.report.fail(format!("the files can have {} MiB together", MAX_INPUT_BYTES >> 20));
            return false;
        }
        let source = match Source::from_bytes(name, bytes) {
            Ok(source) => source,
            // Without its line, which may be one of a Secret.
            Err(problem) => {
                self.report.fail(format!("{}:{}: {}", problem.file, problem.line, problem.message));
                return true;
            }
        };
        let mut file = File { source, number: self.files, secret_lines: Vec::new() };
        let mut repeats = Vec::new();
        let documents = match tree::read_with_repeats(file.source.text(), &mut self.budget, &mut repeats) {
            Ok(documents) => documents,
            Err(error) => {
                // Without a tree, any line may be one of a Secret.
                file.secret_lines.extend(file.source.text().contains("Secret").then_some(0..=usize::MAX));
                let is_template = file.source.line(error.position.line).contains("{{");
                let help = is_template.then(|| "a template of Helm needs -chart, or `helm template`".to_owned());
                self.report.add(&file, error.position, Finding { help, ..Finding::error(error.message) });
                return true;
            }
        };
        let mut nodes = Vec::new();
        documents.into_iter().for_each(|document| unwrap_lists(document, &mut nodes));
        // Any case, because a mistyped kind still has the data.
        let is_secret = |node: &&Node| text_at(node, &["kind"]).is_none_or(|kind| kind.eq_ignore_ascii_case("Secret"));
        file.secret_lines = nodes.iter().filter(is_secret).map(lines).collect();
        for position in repeats {
            let message = "this key is given twice; as in Helm, the last one counts".to_owned();
            self.report.add(&file, position, self.report.warning(message, &self.settings, "keys"));
        }
        let file = Arc::new(file);
        for node in nodes {
            match self.object(node, &file) {
                Ok(object) => self.objects.extend(object),
                Err((position, message)) => self.report.add(&file, position, Finding::error(message)),
            }
        }
        true
    }

    /// The objects and the warnings.
    ///
    /// # Errors
    /// All messages, if at least one of them is an error.
    pub fn finish(self) -> Result<(Vec<Object>, Vec<Message>), Vec<Message>> {
        Ok((self.objects, self.report.finish()?))
    }

    /// `None` for an object that is skipped, which has been reported.
    fn object(&self, mut node: Node, file: &Arc<File>) -> Result<Option<Object>, (Position, String)> {
        let position = node_at(&node, &["kind"]).unwrap_or(&node).position;
        let (Some(api_version), Some(name)) = (text_at(&node, &["apiVersion"]), text_at(&node, &["kind"])) else {
            let is_compose = node_at(&node, &["services"]).is_some();
            let advice = if is_compose { "; a Compose file needs `orch compose up`" } else { "" };
            return Err((position, format!("an object needs `apiVersion` and `kind`{advice}")));
        };
        let Some(kind) = Kind::of(api_version, name) else {
            self.report.add(file, position, self.unknown_kind(api_version, name));
            return Ok(None);
        };
        let position_of = |key: &str| node_at(&node, &["metadata", key]).map_or(position, |node| node.position);
        let name = text_at(&node, &["metadata", "name"]).unwrap_or_default();
        let id = ObjectId::new(kind, name);
        let is_valid = if [Kind::Service, Kind::Namespace].contains(&kind) { is_label } else { is_subdomain };
        if !is_valid(name) || id.path().len() > MAX_PATH_BYTES {
            let rule = "lower-case letters, digits and `-`, and with its kind at most 120 characters";
            return Err((position_of("name"), format!("`metadata.name` is needed, and takes {rule}")));
        }
        let namespace = node_at(&node, &["metadata", "namespace"]).filter(|_| !kind.is_of_cluster());
        let namespace = match namespace.map(|namespace| &namespace.content) {
            Some(Content::Text(name)) if is_label(name) => Some(name.clone()),
            Some(Content::Text(name)) if name.is_empty() => None,
            Some(Content::Plain(name)) if name == "null" => None,
            Some(_) => return Err((position_of("namespace"), "this is no name of a namespace".to_owned())),
            None => None,
        };
        strip(&mut node);
        let settings = self.settings.clone();
        let object = Object { id, namespace, settings, node: Arc::new(node), file: Some(Arc::clone(file)) };
        if let Some(annotation) = hooks::skipping_annotation(&object) {
            let message = format!("`{annotation}`: hooks for tests, deletion and rollbacks are skipped");
            self.report.add(file, position, self.report.warning(message, &self.settings, annotation));
            return Ok(None);
        }
        if object.to_json().len() > MAX_OBJECT_BYTES {
            return Err((position, format!("an object can have {} KiB as JSON", MAX_OBJECT_BYTES >> 10)));
        }
        Ok(Some(object))
    }

    fn unknown_kind(&self, api_version: &str, kind: &str) -> Finding {
        // The kind is the user's text.
        let key: String = kind.chars().filter(char::is_ascii_alphanumeric).take(63).collect();
        let reason = match fates::of(kind) {
            Some((Fate::Warned, reason)) => {
                return self.report.warning(format!("`{key}` is skipped: {reason}"), &self.settings, &key);
            }
            Some((Fate::Refused, reason)) => reason.to_owned(),
            _ => format!("orch has no such kind in {}, and no custom resources", quoted(api_version)),
        };
        Report::refusal(format!("`{key}`: {reason}"), &self.settings, &key)
    }
}

/// Adds the objects of a document, with their scalars resolved. Helm leaves empty documents.
fn unwrap_lists(mut document: Node, objects: &mut Vec<Node>) {
    let is_list = text_or_plain(&document, "kind").is_some_and(|kind| kind.ends_with("List"));
    if let Content::Map(entries) = &mut document.content
        && let Some(items) = entries.get_mut("items").filter(|_| is_list)
    {
        if let Content::List(items) = &mut items.content {
            items.drain(..).for_each(|item| unwrap_lists(item, objects));
        }
        return;
    }
    resolve(&mut document);
    if document.content != Content::Plain("null".to_owned()) {
        objects.push(document);
    }
}

fn text_or_plain<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    if let Content::Text(text) | Content::Plain(text) = &node_at(node, &[key])?.content { Some(text) } else { None }
}

/// Reads plain scalars by the rules of YAML 1.1, as Kubernetes does.
fn resolve(node: &mut Node) {
    match &mut node.content {
        Content::Plain(text) => {
            node.content = plain_value(text).map_or_else(|| Content::Text(std::mem::take(text)), Content::Plain);
        }
        Content::Text(_) => {}
        Content::List(nodes) => nodes.iter_mut().for_each(resolve),
        Content::Map(entries) => entries.values_mut().for_each(resolve),
    }
}

/// The JSON of a null, a boolean or a number; `None` for text.
fn plain_value(text: &str) -> Option<String> {
    let word = match text {
        "" | "~" | "null" | "Null" | "NULL" => "null",
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => "true",
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => "false",
        _ if text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) => {
            return number(&text.replace('_', ""));
        }
        _ => return None,
    };
    Some(word.to_owned())
}

fn number(text: &str) -> Option<String> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let sign = &text[..text.len() - digits.len()];
    let bases = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)];
    let integer = bases.into_iter().find_map(|(prefix, base)| {
        let digits = digits.strip_prefix(prefix).filter(|digits| !digits.starts_with(['+', '-']))?;
        i64::from_str_radix(&format!("{sign}{digits}"), base).ok()
    });
    let is_float = text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    let float = || serde_json::Number::from_f64(text.parse().ok().filter(|_| is_float)?);
    integer.map(Into::into).or_else(float).map(|number: serde_json::Number| number.to_string())
}

/// Removes what `kubectl get` adds to an object.
fn strip(object: &mut Node) {
    let Content::Map(entries) = &mut object.content else { return };
    entries.remove("status");
    let Some(Node { content: Content::Map(metadata), .. }) = entries.get_mut("metadata") else { return };
    metadata.retain(|key, _| !SKIPPED_METADATA.split_whitespace().any(|skipped| skipped == key));
    if let Some(Node { content: Content::Map(annotations), .. }) = metadata.get_mut("annotations") {
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    }
}

fn lines(node: &Node) -> RangeInclusive<usize> {
    let own = node.position.line..=node.position.line;
    let join = |all: RangeInclusive<usize>, child: &Node| {
        let child = lines(child);
        *all.start().min(child.start())..=*all.end().max(child.end())
    };
    match &node.content {
        Content::Plain(_) | Content::Text(_) => own,
        Content::List(nodes) => nodes.iter().fold(own, join),
        Content::Map(entries) => entries.values().fold(own, join),
    }
}
