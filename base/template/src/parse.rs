//! Parses templates with the `gotmpl` crate and adds the checks of Go's parser that the crate lacks.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use gotmpl::TemplateError;
use gotmpl::parse::{BranchNode, CommandNode, Expr, ListNode, Node, Parser, PipeNode, Pos};

use crate::error::LineError;
use crate::functions::{Callee, FunctionTable};
use crate::inner_declaration;
use crate::stack::on_large_stack;

/// A parsed and checked template.
#[derive(Debug)]
pub struct ParsedTemplate {
    pub(crate) body: ListNode,
    /// Named templates, from `define` and `block`.
    pub(crate) defined: BTreeMap<String, ListNode>,
    pub(crate) functions: FunctionTable,
    /// The external functions that its text names.
    externals: BTreeSet<String>,
    /// For the names that it does not define itself.
    pub(crate) shared: Arc<SharedDefinitions>,
}

impl ParsedTemplate {
    /// Whether the text calls a function that is [`Callee::External`].
    pub fn calls_external(&self, name: &str) -> bool {
        self.externals.contains(name)
    }

    /// Lets the template call the named templates of other files.
    pub fn share(&mut self, definitions: &Arc<SharedDefinitions>) {
        self.shared = Arc::clone(definitions);
    }
}

/// The named templates of several files, each with the name of its file.
#[derive(Debug, Clone, Default)]
pub struct SharedDefinitions(pub(crate) BTreeMap<String, Arc<(String, ListNode)>>);

impl SharedDefinitions {
    /// Adds the named templates of a file. As in Go, they replace earlier ones unless they are empty.
    pub fn add(&mut self, file: &str, parsed: &ParsedTemplate) {
        for (name, body) in &parsed.defined {
            if !body.is_empty_tree() || !self.0.contains_key(name) {
                self.0.insert(name.clone(), Arc::new((file.to_owned(), body.clone())));
            }
        }
    }
}

/// Text of a string action that is appended to each template.
///
/// gotmpl accepts missing and surplus `{{ end }}`s. They are found by the position of this action in the syntax tree.
const END_MARKER: &str = "the end of the template";
/// The parser recurses for each `else if`, which could overflow the stack.
const MAX_ELSE: usize = 2000;
/// The text is parsed once more for each declaration in parentheses.
const MAX_REPARSED_BYTES: usize = 4 << 20;

/// Parses a template that may call the `functions`. Empty delimiters mean `{{` and `}}`.
pub fn parse(text: &str, left: &str, right: &str, functions: FunctionTable) -> Result<ParsedTemplate, LineError> {
    on_large_stack(|| parse_and_check(text, left, right, functions))
}

fn parse_and_check(text: &str, left: &str, right: &str, functions: FunctionTable) -> Result<ParsedTemplate, LineError> {
    let left = if left.is_empty() { "{{" } else { left };
    let right = if right.is_empty() { "}}" } else { right };
    if text.match_indices("else").count() > MAX_ELSE {
        return Err(LineError::without_line(format!("the template has more than {MAX_ELSE} occurrences of \"else\"")));
    }
    // First without the marker, whose delimiters could close an action or comment that is open at the end.
    Parser::new(text, left, right).map_err(|error| from_parser(error, text))?;
    let mut marked = format!("{text}{left}\"{END_MARKER}\"{right}");
    let mut reparsed_bytes = 0;
    let (mut body, defines) = loop {
        let error = match Parser::new(&marked, left, right).and_then(Parser::parse) {
            Ok(parsed) => break parsed,
            Err(error) => error,
        };
        marked = inner_declaration::rewrite(&marked, &error).ok_or_else(|| from_parser(error, text))?;
        reparsed_bytes += marked.len();
        if reparsed_bytes > MAX_REPARSED_BYTES {
            return Err(LineError::without_line("the template has too many declarations in parentheses for its size"));
        }
    };
    if !ends_with_marker(&body) {
        let bodies = defines.iter().map(|define| (&define.body, define.pos, "define"));
        return Err(unbalanced(&body, bodies));
    }
    body.nodes.pop();
    let mut defined = BTreeMap::<String, ListNode>::new();
    for define in defines {
        let known = defined.get(define.name.as_str());
        if known.is_some_and(|known| !known.is_empty_tree()) {
            if define.body.is_empty_tree() {
                continue;
            }
            return Err(LineError::at(define.pos.line, format!("template {:?} is defined twice", define.name)));
        }
        defined.insert(define.name.to_string(), define.body);
    }
    let mut externals = check(&body, functions)?;
    for list in defined.values() {
        externals.append(&mut check(list, functions)?);
    }
    Ok(ParsedTemplate { body, defined, functions, externals, shared: Arc::default() })
}

fn from_parser(error: TemplateError, text: &str) -> LineError {
    match error {
        TemplateError::Parse { line, message, .. } | TemplateError::Lex { line, message, .. } => {
            let last = text.lines().count().max(1);
            LineError { line: (line > 0).then_some(line.min(last)), ..LineError::without_line(message) }
        }
        other => LineError::without_line(other.to_string()),
    }
}

fn ends_with_marker(list: &ListNode) -> bool {
    let Some(Node::Action(action)) = list.nodes.last() else { return false };
    matches!(action.pipe.commands.as_slice(), [CommandNode { args, .. }] if matches!(args.as_slice(), [Expr::String(_, text)] if &**text == END_MARKER))
}

/// The error for a marker that is not on the top level: names the unclosed block, or the line after which an
/// `{{ end }}` is surplus.
fn unbalanced<'a>(body: &'a ListNode, defines: impl Iterator<Item = (&'a ListNode, Pos, &'static str)>) -> LineError {
    let mut open: Vec<(&ListNode, Option<(Pos, &str)>)> = vec![(body, None)];
    open.extend(defines.map(|(list, pos, word)| (list, Some((pos, word)))));
    while let Some((list, owner)) = open.pop() {
        match owner {
            Some((pos, word)) if ends_with_marker(list) => {
                return LineError::at(pos.line, format!("{{{{ {word} }}}} has no {{{{ end }}}}"));
            }
            Some(_) | None => {}
        }
        for node in &list.nodes {
            let (branch, word) = match node {
                Node::If(branch) => (branch, "if"),
                Node::Range(branch) => (branch, "range"),
                Node::With(branch) => (branch, "with"),
                Node::List(_)
                | Node::Text(_)
                | Node::Action(_)
                | Node::Template(_)
                | Node::Define(_)
                | Node::Break(_)
                | Node::Continue(_) => continue,
            };
            open.push((&branch.body, Some((branch.pos, word))));
            open.extend(branch.else_body.as_ref().map(|list| (list, Some((branch.pos, word)))));
        }
    }
    let line = body.nodes.last().map_or(1, |node| position(node).line);
    LineError::at(line, "unexpected {{ end }} or {{ else }} after this line")
}

/// Position of a node.
pub(crate) fn position(node: &Node) -> Pos {
    match node {
        Node::List(list) => list.pos,
        Node::Text(text) => text.pos,
        Node::Action(action) => action.pos,
        Node::If(branch) | Node::Range(branch) | Node::With(branch) => branch.pos,
        Node::Template(call) => call.pos,
        Node::Define(define) => define.pos,
        Node::Break(pos) | Node::Continue(pos) => *pos,
    }
}

/// Checks that functions and variables are defined and that `break` and `continue` are in a loop.
///
/// Returns the external functions that are called.
fn check(list: &ListNode, functions: FunctionTable) -> Result<BTreeSet<String>, LineError> {
    let known = HashMap::from([("$", 1)]);
    let mut checker = Checker { variables: Vec::new(), known, loops: 0, functions, externals: BTreeSet::new() };
    checker.list(list)?;
    Ok(checker.externals)
}

struct Checker<'a> {
    /// Declared variables in their order, so that the end of a scope can remove its own.
    variables: Vec<&'a str>,
    /// Number of declarations of each variable, for fast lookups.
    known: HashMap<&'a str, usize>,
    /// Nesting depth of loops.
    loops: usize,
    functions: FunctionTable,
    externals: BTreeSet<String>,
}

impl<'a> Checker<'a> {
    fn list(&mut self, list: &'a ListNode) -> Result<(), LineError> {
        let outer = self.variables.len();
        let result = list.nodes.iter().try_for_each(|node| self.node(node));
        self.end_scope(outer);
        result
    }

    /// Ends a scope: removes all variables but the first `count`.
    fn end_scope(&mut self, count: usize) {
        for name in self.variables.split_off(count) {
            self.known.entry(name).and_modify(|times| *times -= 1);
        }
    }

    fn node(&mut self, node: &'a Node) -> Result<(), LineError> {
        match node {
            Node::Text(_) => Ok(()),
            Node::List(list) => self.list(list),
            Node::Define(define) => self.list(&define.body),
            Node::Action(action) => self.pipe(&action.pipe),
            Node::If(branch) | Node::With(branch) => self.branch(branch, 0),
            Node::Range(branch) => self.branch(branch, 1),
            Node::Template(call) => call.pipe.as_ref().map_or(Ok(()), |pipe| self.pipe(pipe)),
            Node::Break(pos) | Node::Continue(pos) if self.loops == 0 => {
                Err(LineError::at(pos.line, "{{ break }} and {{ continue }} are only allowed inside a {{ range }}"))
            }
            Node::Break(_) | Node::Continue(_) => Ok(()),
        }
    }

    fn branch(&mut self, branch: &'a BranchNode, loops: usize) -> Result<(), LineError> {
        let outer = self.variables.len();
        self.pipe(&branch.pipe)?;
        self.loops += loops;
        self.list(&branch.body)?;
        self.loops -= loops;
        if let Some(list) = &branch.else_body {
            self.list(list)?;
        }
        self.end_scope(outer);
        Ok(())
    }

    fn pipe(&mut self, pipe: &'a PipeNode) -> Result<(), LineError> {
        let (declared, commands) = inner_declaration::split(pipe);
        for expr in commands.flatten() {
            self.expr(expr)?;
        }
        for name in pipe.decl.iter().chain(declared) {
            if pipe.is_assign {
                self.variable(pipe.pos, name)?;
            } else {
                self.variables.push(name);
                *self.known.entry(name).or_default() += 1;
            }
        }
        Ok(())
    }

    fn expr(&mut self, expr: &'a Expr) -> Result<(), LineError> {
        match expr {
            Expr::Dot(_) | Expr::Field(..) | Expr::String(..) | Expr::Number(..) | Expr::Bool(..) | Expr::Nil(_) => {
                Ok(())
            }
            Expr::Variable(pos, name, _) => self.variable(*pos, name),
            Expr::Identifier(pos, name) => match (self.functions)(name) {
                Some(Callee::Plain(_) | Callee::Mutating(_) | Callee::ShortCircuit) => Ok(()),
                Some(Callee::External) => {
                    self.externals.insert(name.to_string());
                    Ok(())
                }
                Some(Callee::Unsupported(reason)) => {
                    Err(LineError::at(pos.line, format!("function {name:?} {reason}")))
                }
                None => Err(LineError::at(pos.line, format!("function {name:?} is not defined"))),
            },
            Expr::Pipe(_, pipe) => self.pipe(pipe),
            Expr::Chain(_, inner, _) => self.expr(inner),
        }
    }

    fn variable(&self, pos: Pos, name: &str) -> Result<(), LineError> {
        if self.known.get(name).is_some_and(|times| *times > 0) {
            return Ok(());
        }
        Err(LineError::at(pos.line, format!("variable {name} is not defined")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::functions::consul_template;

    fn parse_error(text: &str) -> (Option<usize>, String) {
        let error = parse(text, "", "", consul_template).unwrap_err();
        (error.line, error.cause)
    }

    #[test]
    fn syntax_errors_name_line_and_cause() {
        for (text, line, cause) in [
            ("a\n{{ if true }}\nb\n", Some(2), "{{ if }} has no {{ end }}"),
            ("{{ range 3 }}{{ with 1 }}\n{{ end }}", Some(1), "{{ range }} has no {{ end }}"),
            ("{{ if true }}{{ end }}\n{{ if 1 }}{{ else if 2 }}", Some(2), "has no {{ end }}"),
            ("\n\n{{ define \"x\" }}", Some(3), "{{ define }} has no {{ end }}"),
            ("a\nb{{ 1 }}{{ end }}c", Some(2), "unexpected {{ end }}"),
            ("{{ 1 }}{{ else }}c", Some(1), "unexpected {{ end }}"),
            ("\n{{ nope 1 }}", Some(2), "function \"nope\" is not defined"),
            ("{{ if false }}\n{{ (printf \"%s\" (nope)).x }}{{ end }}", Some(2), "function \"nope\" is not defined"),
            ("\n\n{{ $x }}", Some(3), "variable $x is not defined"),
            ("{{ if true }}{{ $x := 1 }}{{ end }}{{ $x }}", Some(1), "variable $x is not defined"),
            ("{{ $x = 1 }}", Some(1), "variable $x is not defined"),
            ("{{ $x := 1 }}{{ define \"d\" }}\n{{ $x }}{{ end }}", Some(2), "variable $x is not defined"),
            ("\n{{ break }}", Some(2), "inside a {{ range }}"),
            ("{{ define \"a\" }}x{{ end }}\n{{ define \"a\" }}y{{ end }}", Some(2), "template \"a\" is defined twice"),
            ("x\n{{ .a", Some(2), "unclosed action"),
            ("x\n{{ \"a }}", Some(2), "unterminated"),
            ("x\n{{/* a", Some(2), "comment"),
            ("{{ }}", Some(1), "empty command"),
            ("\n{{ sockaddr \"a\" }}", Some(2), "function \"sockaddr\" is not supported"),
            ("{{ executeTemplate \"a\" }}", Some(1), "function \"executeTemplate\" is denied"),
            ("{{ \"x\" | writeToFile \"/etc/x\" \"\" \"\" \"\" }}", Some(1), "function \"writeToFile\" is denied"),
        ] {
            let (at, message) = parse_error(text);
            assert!(message.contains(cause), "{text:?}: {message}");
            assert_eq!(at, line, "{text:?}: {message}");
        }
    }

    #[test]
    fn deep_nesting_is_rejected_before_the_stack_overflows() {
        let deep = "{{ if 1 }}".repeat(5000);
        assert!(parse_error(&deep).1.contains("nesting depth"));
        let parens = format!("{{{{ {}1{} }}}}", "(".repeat(5000), ")".repeat(5000));
        assert!(parse_error(&parens).1.contains("nesting depth"));
        let chain = format!("{{{{ if 1 }}}}{}{{{{ end }}}}", "{{ else if 1 }}".repeat(100_000));
        assert!(parse_error(&chain).1.contains("\"else\""));
    }

    #[test]
    fn valid_go_templates_are_accepted() {
        for text in [
            "",
            "no action",
            "{{- 1 -}}",
            "{{/* a comment */}}",
            "{{ if 1 }}a{{ else if 2 }}b{{ else }}c{{ end }}",
            "{{ with 1 }}a{{ else with 2 }}b{{ end }}",
            "{{ range $i, $x := split \",\" \"a,b\" }}{{ if $i }}{{ break }}{{ end }}{{ $x }}{{ end }}",
            "{{ define \"a\" }}{{ end }}{{ define \"a\" }}x{{ end }}{{ template \"a\" . }}",
            "{{ block \"b\" 1 }}{{ . }}{{ end }}",
            "{{ $x := 1 }}{{ if true }}{{ $x = 2 }}{{ end }}{{ $x }}",
            "{{ true | and true }}",
        ] {
            parse(text, "", "", consul_template).unwrap_or_else(|error| panic!("{text:?}: {error:?}"));
        }
        parse("<% 1 %> {{ not an action }}", "<%", "%>", consul_template).unwrap();
    }
}
