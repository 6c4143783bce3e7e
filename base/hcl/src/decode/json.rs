//! Blocks in JSON: objects or lists of objects, nested in one object per label.

use super::body::{BodyRef, json_properties};
use super::{Block, BodyReader, EntryForm, Labels, describe, dynamic};
use crate::expr::Expr;
use crate::source::Span;
use crate::tree::{Label, Node, NodeKind, Property};
use crate::value::Value;

/// The type of the wanted blocks and the blocks found so far.
struct BlockCollector<'d> {
    kind: String,
    found: Vec<Block<'d>>,
}

impl<'d> BodyReader<'d> {
    pub(super) fn json_blocks(&self, nodes: &[&'d Node], kind: &str, labels: Labels<'_>) -> Vec<Block<'d>> {
        let mut collector = BlockCollector { kind: kind.to_owned(), found: Vec::new() };
        for property in json_properties(nodes) {
            if property.name == kind {
                self.json_property(property, labels, &mut collector);
            } else if self.context.dynamic && property.name == "dynamic" {
                for node in objects(&property.value) {
                    for target in json_properties(&[node]).into_iter().filter(|p| p.name == kind) {
                        for body in objects(&target.value) {
                            let body = BodyRef::Json(vec![body]);
                            collector.found.extend(dynamic::generate(&self.context, kind, target.name_span, body));
                        }
                    }
                }
            }
        }
        collector.found
    }

    /// The entries of all maps named `key`, each with the location of its map.
    pub(super) fn json_map_entries(&mut self, nodes: &[&'d Node], key: &str) -> Option<Vec<(String, Span, Value)>> {
        self.expect(key, EntryForm::Either);
        let mut found = None;
        for property in json_properties(nodes).into_iter().filter(|property| property.name == key) {
            let span = property.value.span;
            if property.labels.as_ref().is_some_and(|labels| !labels.is_empty()) {
                self.error(property.name_span, format!("`{key}` takes no label"));
            }
            let Some(value) = self.evaluate(&Expr::json(self.context.source, &property.value)) else { continue };
            let maps = match value {
                Value::Map(entries) => vec![entries],
                // In JSON, a repeatable block may be a list of objects.
                Value::List(elements) => elements.into_iter().filter_map(|element| element.as_map().cloned()).collect(),
                other => {
                    self.error(span, format!("`{key}` must be a map, not {}", describe(&other)));
                    return None;
                }
            };
            let entries = maps.into_iter().flatten().filter(|(_, value)| !value.is_null());
            found.get_or_insert_with(Vec::new).extend(entries.map(|(name, value)| (name, span, value)));
        }
        found
    }

    /// Whether a property is an attribute or a block, as far as its value shows.
    pub(super) fn form_of(&self, property: &Property) -> EntryForm {
        match (&property.labels, &property.value.kind) {
            _ if self.known.contains_key(&property.name) => EntryForm::Either,
            (Some(_), _) => EntryForm::Block,
            (None, NodeKind::Object(_) | NodeKind::Array(_) | NodeKind::Null) => EntryForm::Either,
            (None, NodeKind::Bool(_) | NodeKind::Number(_) | NodeKind::String(_)) => EntryForm::Attribute,
        }
    }

    fn json_property(&self, property: &'d Property, labels: Labels<'_>, collector: &mut BlockCollector<'d>) {
        let node = &property.value;
        let span = property.name_span;
        if let Some(labels) = &property.labels {
            return self.json_block(node, span, 0, labels, collector);
        }
        match (labels, &node.kind) {
            (Labels::Optional(_), NodeKind::Array(elements)) => {
                for element in elements {
                    self.json_block(element, span, usize::from(looks_labelled(element)), &[], collector);
                }
            }
            (Labels::Optional(_), _) => {
                self.json_block(node, span, usize::from(looks_labelled(node)), &[], collector);
            }
            (Labels::None, _) => self.json_block(node, span, 0, &[], collector),
            (Labels::Exactly(names), _) => self.json_block(node, span, names.len(), &[], collector),
        }
    }

    fn json_block(
        &self,
        node: &'d Node,
        span: Span,
        depth: usize,
        labels: &[Label],
        collector: &mut BlockCollector<'d>,
    ) {
        match &node.kind {
            NodeKind::Null => {}
            NodeKind::Array(elements) => {
                for element in elements {
                    self.json_block(element, span, depth, labels, collector);
                }
            }
            NodeKind::Object(properties) if depth > 0 => {
                for property in properties.iter().filter(|property| property.name != "//") {
                    let mut labels = labels.to_vec();
                    labels.push(Label { text: property.name.clone(), span: property.name_span });
                    self.json_block(&property.value, property.name_span, depth - 1, &labels, collector);
                }
            }
            NodeKind::Object(_) => collector.found.push(Block {
                context: self.context.clone(),
                kind: collector.kind.clone(),
                labels: labels.to_vec(),
                span,
                body: BodyRef::Json(vec![node]),
            }),
            NodeKind::Bool(_) | NodeKind::Number(_) | NodeKind::String(_) => {
                self.error(node.span, format!("`{}` must be an object, not {}", collector.kind, node.kind_name()));
            }
        }
    }
}

/// The types of blocks that a `dynamic` property generates, with their locations.
pub(super) fn dynamic_targets(property: &Property) -> Vec<(&str, Span)> {
    let nodes = objects(&property.value);
    json_properties(&nodes).into_iter().map(|target| (target.name.as_str(), target.name_span)).collect()
}

/// The object itself, or the objects in a list.
fn objects(node: &Node) -> Vec<&Node> {
    match &node.kind {
        NodeKind::Object(_) => vec![node],
        NodeKind::Array(elements) => {
            elements.iter().filter(|element| matches!(element.kind, NodeKind::Object(_))).collect()
        }
        NodeKind::Null | NodeKind::Bool(_) | NodeKind::Number(_) | NodeKind::String(_) => Vec::new(),
    }
}

/// Whether the keys of an object are labels, for a block with an optional label: then all its values are bodies.
fn looks_labelled(node: &Node) -> bool {
    match &node.kind {
        NodeKind::Object(properties) => {
            !properties.is_empty()
                && properties
                    .iter()
                    .all(|property| matches!(property.value.kind, NodeKind::Object(_) | NodeKind::Array(_)))
        }
        NodeKind::Null | NodeKind::Bool(_) | NodeKind::Number(_) | NodeKind::String(_) | NodeKind::Array(_) => false,
    }
}
