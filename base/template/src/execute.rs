//! Executes templates by the rules of Go's `text/template`.

use gotmpl::parse::{BranchNode, Expr, ListNode, Node, Number, PipeNode, Pos, SmolStr, TemplateNode};

use crate::context::{Limits, RenderContext};
use crate::display;
use crate::error::LineError;
use crate::functions::{Callee, fields};
use crate::inner_declaration;
use crate::parse::{ParsedTemplate, position};
use crate::stack::on_large_stack;
use crate::value::{EvalError, Value};

/// Maximum nesting of blocks and named templates during execution.
const MAX_DEPTH: usize = 400;

/// Settings of one execution.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    pub limits: Limits,
    /// Whether access to a missing map key is an error.
    pub error_on_missing_key: bool,
    /// Whether two things are errors that would leave a gap in the output: a field of a missing key, as in `.missing.port`,
    /// and a change by `set` that nothing can see, because maps are values here and references in Go.
    pub refuses_silent_gaps: bool,
    /// The output of an action whose value is nil.
    pub nil_text: &'static str,
}

impl Default for Options {
    /// Go's behaviour, within the default limits.
    fn default() -> Self {
        Self {
            limits: Limits::default(),
            error_on_missing_key: false,
            refuses_silent_gaps: false,
            nil_text: "<no value>",
        }
    }
}

/// Runs a function that the table has marked as [`Callee::External`], given its name and its arguments.
pub type ExternalCall<'a> = dyn FnMut(&mut RenderContext, &str, &[Value]) -> Result<Value, EvalError> + Send + 'a;

/// Executes a template with `dot` as its data. Blocks, so it must not run on an async thread.
pub fn execute(
    parsed: &ParsedTemplate,
    dot: &Value,
    options: Options,
    external: Option<&mut ExternalCall<'_>>,
) -> Result<Vec<u8>, LineError> {
    on_large_stack(|| {
        let ctx = &mut RenderContext::new(options.limits);
        let variables = vec![(SmolStr::new_static("$"), dot.clone())];
        let out = Vec::new();
        let mut executor = Executor { parsed, ctx, options, external, variables, depth: 0, out, has_named_file: false };
        executor.list(&parsed.body, dot)?;
        Ok(executor.out)
    })
}

struct Executor<'a, 'r, 'e> {
    parsed: &'a ParsedTemplate,
    ctx: &'r mut RenderContext,
    options: Options,
    external: Option<&'r mut ExternalCall<'e>>,
    variables: Vec<(SmolStr, Value)>,
    depth: usize,
    out: Vec<u8>,
    /// Whether the error that is being returned names the other file in which it has occurred.
    has_named_file: bool,
}

/// Control flow after a node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flow {
    Next,
    Break,
    Continue,
}

impl<'a> Executor<'a, '_, '_> {
    fn list(&mut self, list: &'a ListNode, dot: &Value) -> Result<Flow, LineError> {
        for node in &list.nodes {
            let flow = self.node(node, dot)?;
            if flow != Flow::Next {
                return Ok(flow);
            }
        }
        Ok(Flow::Next)
    }

    fn node(&mut self, node: &'a Node, dot: &Value) -> Result<Flow, LineError> {
        let at = position(node);
        self.ctx.count_step().map_err(at_line(at))?;
        match node {
            Node::Text(text) => self.print(at, |out| out.extend_from_slice(text.text.as_bytes()))?,
            Node::List(list) => return self.list(list, dot),
            Node::Define(_) => {}
            Node::Action(action) => {
                let value = self.pipe(&action.pipe, dot)?;
                if action.pipe.decl.is_empty() {
                    let nil_text = self.options.nil_text;
                    self.ctx.check_text_size(value.weight()).map_err(at_line(at))?;
                    self.print(at, |out| display::write_action(&value, nil_text, out))?;
                }
            }
            Node::If(branch) => return self.nested(at, |own| own.conditional(branch, dot, false)),
            Node::With(branch) => return self.nested(at, |own| own.conditional(branch, dot, true)),
            Node::Range(branch) => return self.nested(at, |own| own.range(branch, dot)),
            Node::Template(call) => return self.nested(at, |own| own.template(call, dot)),
            Node::Break(_) => return Ok(Flow::Break),
            Node::Continue(_) => return Ok(Flow::Continue),
        }
        Ok(Flow::Next)
    }

    fn print(&mut self, at: Pos, append: impl FnOnce(&mut Vec<u8>)) -> Result<(), LineError> {
        append(&mut self.out);
        self.ctx.check_output_size(self.out.len()).map_err(at_line(at))
    }

    /// Runs a block in its own variable scope.
    fn nested(&mut self, at: Pos, work: impl FnOnce(&mut Self) -> Result<Flow, LineError>) -> Result<Flow, LineError> {
        if self.depth == MAX_DEPTH {
            return Err(LineError::at(
                at.line,
                format!("blocks and templates are nested more than {MAX_DEPTH} levels deep"),
            ));
        }
        let known = self.variables.len();
        self.depth += 1;
        let flow = work(self);
        self.depth -= 1;
        self.variables.truncate(known);
        flow
    }

    fn conditional(&mut self, branch: &'a BranchNode, dot: &Value, with: bool) -> Result<Flow, LineError> {
        let value = self.pipe(&branch.pipe, dot)?;
        match &branch.else_body {
            _ if value.is_true() => self.list(&branch.body, if with { &value } else { dot }),
            Some(list) => self.list(list, dot),
            None => Ok(Flow::Next),
        }
    }

    fn range(&mut self, branch: &'a BranchNode, dot: &Value) -> Result<Flow, LineError> {
        let value = self.value(&branch.pipe, dot)?;
        let mut iterations = 0_usize;
        match &value {
            Value::List(list) => {
                for (index, item) in list.items.iter().enumerate() {
                    iterations += 1;
                    if self.iteration(branch, Value::int(index), item)? == Flow::Break {
                        break;
                    }
                }
            }
            Value::Map(map) | Value::Object(map, _) => {
                for (key, item) in &map.entries {
                    iterations += 1;
                    if self.iteration(branch, Value::Text(key.clone()), item)? == Flow::Break {
                        break;
                    }
                }
            }
            Value::Int(_) | Value::Numeral(_) if let Some(count) = value.as_int() => {
                if branch.pipe.decl.len() > 1 {
                    let cause = "{{ range }} over a number takes one variable";
                    return Err(LineError::at(branch.pos.line, cause));
                }
                for number in 0..count.max(0) {
                    iterations += 1;
                    if self.iteration(branch, Value::Int(number), &Value::Int(number))? == Flow::Break {
                        break;
                    }
                }
            }
            Value::Nil => {}
            Value::Bool(_)
            | Value::Int(_)
            | Value::Float(_)
            | Value::Text(_)
            | Value::Numeral(_)
            | Value::Item(_)
            | Value::Bytes(_)
            | Value::Time(_)
            | Value::Scratch => {
                return Err(LineError::at(branch.pos.line, format!("cannot range over {}", value.kind())));
            }
        }
        match &branch.else_body {
            Some(list) if iterations == 0 => self.list(list, dot),
            Some(_) | None => Ok(Flow::Next),
        }
    }

    fn iteration(&mut self, branch: &'a BranchNode, key: Value, item: &Value) -> Result<Flow, LineError> {
        self.ctx.count_step().map_err(at_line(branch.pos))?;
        let known = self.variables.len();
        let values = match branch.pipe.decl.len() {
            0 => Vec::new(),
            1 => vec![item.clone()],
            _ => vec![key, item.clone()],
        };
        for (name, value) in branch.pipe.decl.iter().zip(values) {
            self.bind(name, value, branch.pipe.is_assign);
        }
        let flow = self.list(&branch.body, item);
        self.variables.truncate(known);
        flow
    }

    fn template(&mut self, call: &'a TemplateNode, dot: &Value) -> Result<Flow, LineError> {
        let parsed = self.parsed;
        let name = call.name.as_str();
        let (file, body) = match (parsed.defined.get(name), parsed.shared.0.get(name)) {
            (Some(own), _) => (None, own),
            (None, Some(shared)) => (Some(&shared.0), &shared.1),
            (None, None) => return Err(LineError::at(call.pos.line, format!("template {name:?} is not defined"))),
        };
        let data = match &call.pipe {
            Some(pipe) => self.pipe(pipe, dot)?,
            None => Value::Nil,
        };
        let callers = std::mem::replace(&mut self.variables, vec![(SmolStr::new_static("$"), data.clone())]);
        let flow = self.list(body, &data);
        self.variables = callers;
        match (flow, file) {
            (Ok(_), _) => Ok(Flow::Next),
            (Err(error), None) => Err(error),
            (Err(error), Some(_)) if self.has_named_file => Err(LineError::at(call.pos.line, error.cause)),
            (Err(LineError { line, cause }), Some(file)) => {
                self.has_named_file = true;
                Err(LineError::at(call.pos.line, format!("in {file}:{}: {cause}", line.unwrap_or(1))))
            }
        }
    }

    fn bind(&mut self, name: &SmolStr, value: Value, assign: bool) {
        let known = if assign { self.variables.iter_mut().rev().find(|(known, _)| known == name) } else { None };
        match known {
            Some((_, slot)) => *slot = value,
            None => self.variables.push((name.clone(), value)),
        }
    }

    /// Evaluates a pipeline and assigns the variable that it declares.
    fn pipe(&mut self, pipe: &'a PipeNode, dot: &Value) -> Result<Value, LineError> {
        if self.options.refuses_silent_gaps && self.loses_change(pipe) {
            let cause = "the change would be lost: only a dictionary in a variable of its own can be changed in place";
            return Err(LineError::at(pipe.pos.line, cause));
        }
        let value = self.value(pipe, dot)?;
        if let Some(name) = pipe.decl.first() {
            self.bind(name, value.clone(), pipe.is_assign);
        }
        Ok(value)
    }

    /// Whether the pipeline is like `$_ := set .a "key" 1`, which drops its result.
    fn loses_change(&self, pipe: &PipeNode) -> bool {
        let Some([Expr::Identifier(_, function), target, ..]) = pipe.commands.last().map(|last| &last.args[..]) else {
            return false;
        };
        pipe.decl.first().is_some_and(|name| name == "$_")
            && matches!((self.parsed.functions)(function), Some(Callee::Mutating(_)))
            && !matches!(target, Expr::Variable(_, name, chain) if name != "$" && chain.is_empty())
    }

    fn value(&mut self, pipe: &'a PipeNode, dot: &Value) -> Result<Value, LineError> {
        let (declared, commands) = inner_declaration::split(pipe);
        let mut value = None;
        for words in commands {
            value = Some(self.command(words, dot, value.take())?);
        }
        let value = value.unwrap_or(Value::Nil);
        if let Some(name) = declared {
            self.bind(name, value.clone(), false);
        }
        Ok(value)
    }

    fn command(&mut self, words: &'a [Expr], dot: &Value, piped: Option<Value>) -> Result<Value, LineError> {
        let Some((first, rest)) = words.split_first() else { return Ok(Value::Nil) };
        let at = first.pos();
        if let Expr::Identifier(_, name) = first {
            return self.call(at, name, rest, dot, piped);
        }
        if let Expr::Chain(_, inner, chain) = first
            && let Expr::Identifier(_, name) = inner.as_ref()
            && name != "scratch"
        {
            let value = self.call(at, name, rest, dot, piped)?;
            return self.walk(at, value, chain);
        }
        if rest.is_empty() && piped.is_none() {
            if matches!(first, Expr::Nil(_)) {
                return Err(LineError::at(at.line, "nil is not a command"));
            }
            return self.expr(first, dot);
        }
        // With arguments, the last name of a chain is a method.
        let (receiver, chain) = match first {
            Expr::Field(_, chain) => (dot.clone(), chain),
            Expr::Variable(_, name, chain) if !chain.is_empty() => (self.variable(at, name)?, chain),
            Expr::Chain(_, inner, chain) => (self.expr(inner, dot)?, chain),
            Expr::Dot(_)
            | Expr::Variable(..)
            | Expr::Identifier(..)
            | Expr::String(..)
            | Expr::Number(..)
            | Expr::Bool(..)
            | Expr::Nil(_)
            | Expr::Pipe(..) => {
                return Err(LineError::at(at.line, "a value that is not a function cannot have arguments"));
            }
        };
        let Some((method, path)) = chain.split_last() else { return Ok(receiver) };
        let receiver = self.walk(at, receiver, path)?;
        let args = self.arguments(rest, dot, piped)?;
        self.ctx.count_step().map_err(at_line(at))?;
        let result = fields::call(self.ctx, &receiver, method, &args);
        result.map_err(|EvalError(cause)| LineError::at(at.line, format!(".{method}: {cause}")))
    }

    fn arguments(&mut self, exprs: &'a [Expr], dot: &Value, piped: Option<Value>) -> Result<Vec<Value>, LineError> {
        let mut args = Vec::with_capacity(exprs.len() + 1);
        for expr in exprs {
            args.push(self.expr(expr, dot)?);
        }
        args.extend(piped);
        Ok(args)
    }

    fn call(
        &mut self,
        at: Pos,
        name: &str,
        exprs: &'a [Expr],
        dot: &Value,
        piped: Option<Value>,
    ) -> Result<Value, LineError> {
        self.ctx.count_step().map_err(at_line(at))?;
        let callee = (self.parsed.functions)(name);
        let function = match callee {
            Some(Callee::Plain(function) | Callee::Mutating(function)) => Some(function),
            Some(Callee::External) => None,
            Some(Callee::ShortCircuit) => return self.short_circuit(at, name, exprs, dot, piped),
            Some(Callee::Unsupported(reason)) => {
                return Err(LineError::at(at.line, format!("function {name:?} {reason}")));
            }
            None => return Err(LineError::at(at.line, format!("function {name:?} is not defined"))),
        };
        let args = self.arguments(exprs, dot, piped)?;
        let result = match (function, &mut self.external) {
            (Some(function), _) => function(self.ctx, &args),
            (None, Some(external)) => external(self.ctx, name, &args),
            (None, None) => Err("is not available here".into()),
        };
        let failed = |EvalError(cause)| LineError::at(at.line, format!("{name}: {cause}"));
        let value = result.map_err(failed)?;
        self.ctx.allocate(value.own_size()).map_err(failed)?;
        if let (Some(Callee::Mutating(_)), Some(Expr::Variable(_, variable, chain))) = (callee, exprs.first())
            && chain.is_empty()
        {
            self.bind(variable, value.clone(), true);
        }
        Ok(value)
    }

    /// Evaluates `and` and `or`, which stop at the argument that decides the result.
    fn short_circuit(
        &mut self,
        at: Pos,
        name: &str,
        exprs: &'a [Expr],
        dot: &Value,
        piped: Option<Value>,
    ) -> Result<Value, LineError> {
        let decides = name == "or";
        let mut last = None;
        for expr in exprs {
            let value = self.expr(expr, dot)?;
            if value.is_true() == decides {
                return Ok(value);
            }
            last = Some(value);
        }
        piped.or(last).ok_or_else(|| LineError::at(at.line, format!("{name}: takes at least one argument")))
    }

    fn variable(&self, at: Pos, name: &str) -> Result<Value, LineError> {
        let known = self.variables.iter().rev().find(|(known, _)| known == name);
        known
            .map(|(_, value)| value.clone())
            .ok_or_else(|| LineError::at(at.line, format!("variable {name} is not defined")))
    }

    fn walk(&mut self, at: Pos, mut value: Value, chain: &[SmolStr]) -> Result<Value, LineError> {
        // As in Go, a template that was called without data has all fields.
        let refuses_gaps = self.options.refuses_silent_gaps && !matches!(value, Value::Nil);
        for (position, name) in chain.iter().enumerate() {
            if refuses_gaps && matches!(value, Value::Nil) {
                let owner = &chain[position - 1];
                return Err(LineError::at(at.line, format!("`{owner}` is not set, so it has no field `{name}`")));
            }
            let is_computed = matches!(value, Value::Object(..) | Value::Item(_));
            value = fields::get(&value, name, self.options.error_on_missing_key).map_err(at_line(at))?;
            // Fields such as `.Tuples` are built on each access.
            if is_computed && value.as_text().is_none() {
                self.ctx.allocate(value.weight()).map_err(at_line(at))?;
            }
        }
        Ok(value)
    }

    fn expr(&mut self, expr: &'a Expr, dot: &Value) -> Result<Value, LineError> {
        match expr {
            Expr::Dot(_) => Ok(dot.clone()),
            Expr::Field(at, chain) => self.walk(*at, dot.clone(), chain),
            Expr::Variable(at, name, chain) => {
                let value = self.variable(*at, name)?;
                self.walk(*at, value, chain)
            }
            Expr::String(_, text) => Ok(Value::Text(text.clone())),
            Expr::Number(_, Number::Int(number)) => Ok(Value::Int(*number)),
            Expr::Number(at, Number::Uint(number)) => {
                Err(LineError::at(at.line, format!("the number {number} is too large")))
            }
            Expr::Number(_, Number::Float(number)) => Ok(Value::Float(*number)),
            Expr::Bool(_, value) => Ok(Value::Bool(*value)),
            Expr::Nil(_) => Ok(Value::Nil),
            Expr::Pipe(_, pipe) => self.value(pipe, dot),
            Expr::Identifier(at, name) => self.call(*at, name, &[], dot, None),
            Expr::Chain(at, inner, chain) => {
                let value = self.expr(inner, dot)?;
                if let (Value::Scratch, Some((method, []))) = (&value, chain.split_last()) {
                    let result = fields::call(self.ctx, &value, method, &[]);
                    return result.map_err(|EvalError(cause)| LineError::at(at.line, format!(".{method}: {cause}")));
                }
                self.walk(*at, value, chain)
            }
        }
    }
}

fn at_line(at: Pos) -> impl Fn(EvalError) -> LineError {
    move |EvalError(cause)| LineError::at(at.line, cause)
}
