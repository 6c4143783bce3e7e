//! Spans, and how their IDs follow from those of evaluations and allocations.

use orch_model::evaluation::Trigger;
use orch_model::{AllocId, EvalId, Timestamp};
use uuid::Uuid;

/// Identifies a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpanContext {
    pub(super) trace: u128,
    pub(super) span: u64,
}

impl SpanContext {
    /// The request that has created an evaluation.
    pub fn request(eval: EvalId) -> Self {
        Self::derive(eval, eval.as_uuid(), "request")
    }

    pub fn evaluation(eval: EvalId) -> Self {
        Self::derive(eval, eval.as_uuid(), "evaluation")
    }

    /// One of the steps of an evaluation, which can be repeated.
    pub fn step(eval: EvalId) -> Self {
        Self::derive(eval, Uuid::new_v4(), "step")
    }

    /// The start of an allocation that `eval` has placed.
    pub fn allocation(eval: EvalId, alloc: AllocId) -> Self {
        Self::derive(eval, alloc.as_uuid(), "allocation")
    }

    /// The first start of one of its tasks.
    pub fn task(eval: EvalId, alloc: AllocId, task: &str) -> Self {
        Self::derive(eval, alloc.as_uuid(), &format!("task/{task}"))
    }

    /// Parses the header `traceparent` of W3C Trace Context.
    pub fn from_traceparent(header: &str) -> Option<Self> {
        let mut fields = header.split('-');
        let mut hex = |digits: usize| {
            let field =
                fields.next().filter(|field| field.len() == digits && field.bytes().all(|b| b.is_ascii_hexdigit()))?;
            u128::from_str_radix(field, 16).ok()
        };
        let version = hex(2)?;
        let trace = hex(32)?;
        let span = u64::try_from(hex(16)?).ok()?;
        let _flags = hex(2)?;
        (version != 0xff && trace != 0 && span != 0).then_some(Self { trace, span })
    }

    fn derive(eval: EvalId, owner: Uuid, role: &str) -> Self {
        // The variant bits of a UUID keep this half from being 0, which is no valid ID.
        Self { trace: eval.as_uuid().as_u128(), span: Uuid::new_v5(&owner, role.as_bytes()).as_u64_pair().1 }
    }
}

/// Whether evaluations with this trigger have the span of a request as their parent.
///
/// The other triggers can also come from the leader, and an evaluation does not record its origin.
pub const fn is_requested(trigger: Trigger) -> bool {
    matches!(trigger, Trigger::JobRegister | Trigger::JobDeregister)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpanKind {
    Internal,
    Server,
}

/// A finished span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    pub context: SpanContext,
    /// A span of the same trace.
    pub parent: Option<SpanContext>,
    /// A span of another trace that has caused this span.
    pub link: Option<SpanContext>,
    pub name: String,
    pub kind: SpanKind,
    pub start: Timestamp,
    pub end: Timestamp,
    pub attributes: Vec<(&'static str, String)>,
    pub events: Vec<(Timestamp, &'static str)>,
    /// Why it has failed.
    pub error: Option<String>,
}

impl Span {
    /// An internal span without a parent.
    pub fn new(context: SpanContext, name: &str, start: Timestamp, end: Timestamp) -> Self {
        Self {
            context,
            parent: None,
            link: None,
            name: name.to_owned(),
            kind: SpanKind::Internal,
            start,
            end: end.max(start),
            attributes: Vec::new(),
            events: Vec::new(),
            error: None,
        }
    }

    #[must_use]
    pub fn with(mut self, attribute: &'static str, value: impl std::fmt::Display) -> Self {
        self.attributes.push((attribute, value.to_string()));
        self
    }
}
