//! Expansion of `dynamic "port" { for_each = .. content {} }` into one `port` block per element.

use hcl_edit::structure::{Block as NativeBlock, Body, Structure};

use super::body::{BodyRef, Context, span_of};
use super::{Block, BodyReader};
use crate::eval::{EvalResult, Fault, Step, steps};
use crate::expr::{self, Expr};
use crate::scope::OVER_BUDGET;
use crate::source::Span;
use crate::tree::{Label, Node, NodeKind};
use crate::value::Value;

/// Cost in the evaluation budget of a generated block, and of each block inside it.
const BLOCK_COST: usize = 1000;
/// Cost of each attribute inside a generated block, apart from its name and value.
const ATTRIBUTE_COST: usize = 64;

/// The type of the resulting blocks: the label of a `dynamic` block, the block's own type otherwise.
pub(crate) fn resulting_type(block: &NativeBlock, dynamic: bool) -> &str {
    match block.labels.first() {
        Some(label) if dynamic && block.has_ident("dynamic") => label.as_str(),
        _ => block.ident.as_str(),
    }
}

/// Expands a `dynamic` block, or returns any other block as it is. Errors are reported.
pub(crate) fn expand_block<'d>(context: &Context<'d>, block: &'d NativeBlock) -> Vec<Block<'d>> {
    let labels: Vec<Label> =
        block.labels.iter().map(|label| Label { text: label.as_str().to_owned(), span: span_of(label) }).collect();
    let span = labels.iter().fold(span_of(&block.ident), |span, label| span.join(label.span));
    let body = BodyRef::Native(&block.body);
    if !(context.dynamic && block.has_ident("dynamic")) {
        let kind = block.ident.as_str().to_owned();
        return vec![Block { context: context.clone(), kind, labels, span, body }];
    }
    match labels.as_slice() {
        [label] => generate(context, &label.text, span, body),
        _ => {
            let message = "`dynamic` needs one label: the type of the generated blocks";
            context.diagnostics.error(context.source, span, message);
            Vec::new()
        }
    }
}

/// Generates the blocks of a `dynamic` block from its body. Errors are reported.
pub(crate) fn generate<'d>(context: &Context<'d>, kind: &str, span: Span, body: BodyRef<'d>) -> Vec<Block<'d>> {
    let Some(dynamic) = DynamicBlock::read(context, kind, span, body) else { return Vec::new() };
    match dynamic.expand() {
        Ok(blocks) => blocks,
        Err(fault) => {
            context.diagnostics.push(*expr::diagnostic(context.source, *fault));
            Vec::new()
        }
    }
}

struct DynamicBlock<'c, 'd> {
    context: &'c Context<'d>,
    kind: &'c str,
    span: Span,
    for_each: Expr<'d>,
    iterator: String,
    labels: Option<Expr<'d>>,
    content: BodyRef<'d>,
}

impl<'c, 'd> DynamicBlock<'c, 'd> {
    fn read(context: &'c Context<'d>, kind: &'c str, span: Span, body: BodyRef<'d>) -> Option<Self> {
        // `dynamic` blocks inside `content` are expanded later, in the scope of each generated block.
        let plain = Context { dynamic: false, ..context.clone() };
        let mut reader = BodyReader::in_context(plain, body, span, format!("`dynamic \"{kind}\"`"));
        reader.require("for_each");
        let for_each = reader.attribute("for_each");
        let iterator = match reader.attribute("iterator") {
            Some(attribute) => {
                let name = attribute.expr.as_name();
                if name.is_none() {
                    reader.error(attribute.expr.span(), "`iterator` must be a plain name");
                }
                name?.to_owned()
            }
            None => kind.to_owned(),
        };
        let labels = reader.attribute("labels").map(|attribute| attribute.expr);
        let content = reader.at_most_one("content");
        if content.is_none() {
            reader.error(span, format!("`dynamic \"{kind}\"` needs a `content` block"));
        }
        reader.finish();
        Some(Self { context, kind, span, for_each: for_each?.expr, iterator, labels, content: content?.body })
    }

    fn expand(&self) -> EvalResult<Vec<Block<'d>>> {
        let collection = self.for_each.eval(&self.context.scope)?;
        let kind = collection.kind();
        let steps = steps(collection).ok_or_else(|| {
            Fault::new(self.for_each.span(), format!("`for_each` needs a list, set or map, not {kind}"))
        })?;
        if steps.is_empty() {
            return Ok(Vec::new());
        }
        let content = match &self.content {
            BodyRef::Native(body) => native_cost(body),
            BodyRef::Json(nodes) => nodes.iter().copied().map(json_cost).sum(),
        };
        let cost = content + self.kind.len() + self.iterator.len();
        if !self.context.scope.charge(steps.len().saturating_mul(cost)) {
            return Err(Fault::new(self.for_each.span(), OVER_BUDGET));
        }
        steps.into_iter().map(|step| self.block(step)).collect()
    }

    fn block(&self, step: Step) -> EvalResult<Block<'d>> {
        let element = Value::Map([("key".to_owned(), step.key), ("value".to_owned(), step.value)].into());
        let scope = self.context.scope.with(self.iterator.as_str(), element);
        let context = Context { scope, ..self.context.clone() };
        let labels = self.labels(&context)?;
        let kind = self.kind.to_owned();
        let body = self.content.clone();
        Ok(Block { context, kind, labels, span: self.span, body })
    }

    fn labels(&self, context: &Context<'d>) -> EvalResult<Vec<Label>> {
        let Some(expr) = self.labels else { return Ok(Vec::new()) };
        let span = expr.span();
        let value = expr.eval(&context.scope)?;
        let misfit = || Fault::new(span, "`labels` must be a list of strings");
        let labels = value.as_list().ok_or_else(misfit)?.iter().map(|label| {
            let text = label.to_text().ok_or_else(misfit)?.into_owned();
            Ok(Label { text, span })
        });
        labels.collect()
    }
}

/// Cost of a copy of a block with this body. The parser limits the nesting, and so this recursion.
fn native_cost(body: &Body) -> usize {
    let costs = body.iter().map(|structure| match structure {
        Structure::Attribute(attribute) => ATTRIBUTE_COST + attribute.key.len(),
        Structure::Block(block) => {
            let labels: usize = block.labels.iter().map(|label| ATTRIBUTE_COST + label.as_str().len()).sum();
            block.ident.len() + labels + native_cost(&block.body)
        }
    });
    BLOCK_COST + costs.sum::<usize>()
}

/// The same in JSON, where any object may be a block.
fn json_cost(node: &Node) -> usize {
    match &node.kind {
        NodeKind::Object(properties) => {
            let costs =
                properties.iter().map(|property| ATTRIBUTE_COST + property.name.len() + json_cost(&property.value));
            BLOCK_COST + costs.sum::<usize>()
        }
        NodeKind::Array(elements) => elements.iter().map(json_cost).sum(),
        NodeKind::Null | NodeKind::Bool(_) | NodeKind::Number(_) | NodeKind::String(_) => 0,
    }
}
