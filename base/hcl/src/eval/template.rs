//! String templates: interpolations, `%{if}` and `%{for}`, and the `~` markers that trim adjacent whitespace.

use hcl_edit::expr::Expression;
use hcl_edit::template::{Directive, Element, ForDirective, IfDirective, Interpolation, Strip, Template};
use hcl_edit::{Span as _, Spanned};

use super::{EvalResult, Evaluator, Fault};
use crate::scope::{Scope, UnknownRoots};
use crate::source::Span;
use crate::value::Value;

/// At which ends whitespace is trimmed, because of an adjacent `~`.
#[derive(Debug, Clone, Copy, Default)]
struct Trim {
    start: bool,
    end: bool,
}

impl Trim {
    fn apply(self, text: &str) -> &str {
        let text = if self.start { text.trim_start() } else { text };
        if self.end { text.trim_end() } else { text }
    }
}

/// A template or the body of a directive, and how the markers around it trim it.
#[derive(Debug, Clone, Copy)]
struct TemplatePart<'t> {
    template: &'t Template,
    trim: Trim,
    /// Whether it is the whole template, which begins with a line and ends with one.
    is_whole: bool,
}

/// How the literals of a template are written.
#[derive(Debug, Clone, Copy)]
enum Layout {
    Quoted,
    /// A `~` trims within one line, and each line loses `indent` characters.
    Heredoc {
        indent: usize,
    },
}

/// A literal with its place in a template.
#[derive(Debug, Clone, Copy)]
struct Literal<'t> {
    text: &'t Spanned<String>,
    trim: Trim,
    begins_line: bool,
}

impl<'t> TemplatePart<'t> {
    fn whole(template: &'t Template) -> Self {
        Self { template, trim: Trim::default(), is_whole: true }
    }

    /// The body between two tags of a directive.
    fn between(template: &'t Template, opening: Strip, closing: Strip) -> Self {
        Self { template, trim: Trim { start: sides(opening).end, end: sides(closing).start }, is_whole: false }
    }

    /// The literal that is the element at `index`.
    fn literal(self, index: usize, text: &'t Spanned<String>) -> Literal<'t> {
        let before = index.checked_sub(1).and_then(|index| self.template.get(index));
        let start = before.map_or(self.trim.start, |element| strips(element).end);
        let end = self.template.get(index + 1).map_or(self.trim.end, |element| strips(element).start);
        Literal { text, trim: Trim { start, end }, begins_line: self.is_whole && index == 0 }
    }
}

impl Evaluator<'_> {
    /// The value of a template that is a single interpolation; a string for any other template.
    pub(super) fn template_value(&self, template: &Template, scope: &Scope) -> EvalResult<Value> {
        let mut elements = template.iter();
        match (elements.next(), elements.next()) {
            (Some(Element::Interpolation(interpolation)), None) => match self.kept_literal(interpolation, scope) {
                Some(text) => Ok(Value::String(text.to_owned())),
                None => self.eval(&interpolation.expr, scope),
            },
            _ => self.template_text(TemplatePart::whole(template), Layout::Quoted, scope).map(Value::String),
        }
    }

    /// Renders a heredoc. One that begins with `<<-` loses the indentation that its lines share.
    pub(super) fn heredoc(&self, expression: &Expression, template: &Template, scope: &Scope) -> EvalResult<String> {
        let whole = TemplatePart::whole(template);
        let source = self.slice(expression.span());
        let mut indent = 0;
        if source.starts_with("<<-") && matches!(template.get(0), Some(Element::Literal(_))) {
            self.charge(scope, source.len(), self.span_of(expression))?;
            indent = self.shared_indent(whole).unwrap_or(0);
        }
        self.template_text(whole, Layout::Heredoc { indent }, scope)
    }

    fn template_text(&self, part: TemplatePart<'_>, layout: Layout, scope: &Scope) -> EvalResult<String> {
        let mut text = String::new();
        self.render(part, layout, scope, &mut text)?;
        Ok(text)
    }

    /// The least indentation of the lines that are not blank, also in branches that are not rendered.
    fn shared_indent(&self, part: TemplatePart<'_>) -> Option<usize> {
        let element_indent = |(index, element): (usize, &Element)| match element {
            Element::Literal(text) => {
                let lines = self.heredoc_lines(part.literal(index, text));
                let is_last = part.is_whole && index + 1 == part.template.len();
                if !is_last && lines.last().is_some_and(|(line, _)| line.ends_with('\n')) {
                    // The next line begins with `${` or `%{`.
                    return Some(0);
                }
                let indented = lines.into_iter().filter(|(_, is_indented)| *is_indented);
                indented.map(|(line, _)| line.chars().take_while(|c| c.is_whitespace()).count()).min()
            }
            Element::Interpolation(_) => None,
            Element::Directive(directive) => {
                let bodies = match directive.as_ref() {
                    Directive::If(directive) => [branch(directive, true), branch(directive, false)],
                    Directive::For(directive) => [Some(loop_body(directive)), None],
                };
                bodies.into_iter().flatten().filter_map(|body| self.shared_indent(body)).min()
            }
        };
        part.template.iter().enumerate().filter_map(element_indent).min()
    }

    /// The trimmed lines of a literal in a heredoc, each with whether its indentation counts.
    ///
    /// They are taken from the source: the parser's own removal of indentation cuts characters off unindented lines.
    fn heredoc_lines(&self, literal: Literal<'_>) -> Vec<(&str, bool)> {
        let mut lines = self.slice(literal.text.span()).split_inclusive('\n').enumerate().peekable();
        let mut trimmed = Vec::new();
        let mut begins_line = literal.begins_line;
        while let Some((number, line)) = lines.next() {
            let trim =
                Trim { start: literal.trim.start && number == 0, end: literal.trim.end && lines.peek().is_none() };
            let line = trim.apply(line);
            let is_blank = line.ends_with('\n') && line.trim().is_empty();
            trimmed.push((line, begins_line && !is_blank));
            begins_line = line.ends_with('\n');
        }
        trimmed
    }

    fn literal_text(&self, literal: Literal<'_>, layout: Layout) -> String {
        let Layout::Heredoc { indent } = layout else { return literal.trim.apply(literal.text.as_str()).to_owned() };
        let mut text = String::new();
        for (line, is_indented) in self.heredoc_lines(literal) {
            text.extend(line.chars().skip(if is_indented { indent } else { 0 }));
        }
        let text = text.replace("$${", "${").replace("%%{", "%{");
        // Scripts in files from Windows rely on it.
        if indent > 0 { text.replace("\r\n", "\n") } else { text }
    }

    /// The unchanged source text of an interpolation that refers to an undefined name, if the scope keeps such names.
    fn kept_literal(&self, interpolation: &Interpolation, scope: &Scope) -> Option<&str> {
        let keeps =
            scope.unknown_roots() != UnknownRoots::Error && self.is_unknown_reference(&interpolation.expr, scope);
        keeps.then(|| self.slice(interpolation.span()))
    }

    fn render(&self, part: TemplatePart<'_>, layout: Layout, scope: &Scope, text: &mut String) -> EvalResult<()> {
        for (index, element) in part.template.iter().enumerate() {
            match element {
                Element::Literal(literal) => {
                    self.charge(scope, literal.len(), self.locate(literal.span()))?;
                    text.push_str(&self.literal_text(part.literal(index, literal), layout));
                }
                Element::Interpolation(interpolation) => match self.kept_literal(interpolation, scope) {
                    Some(source) => {
                        self.charge(scope, source.len(), self.span_of(&interpolation.expr))?;
                        text.push_str(source);
                    }
                    None => self.interpolate(&interpolation.expr, scope, text)?,
                },
                Element::Directive(directive) => match directive.as_ref() {
                    Directive::If(directive) => self.if_directive(directive, layout, scope, text)?,
                    Directive::For(directive) => self.for_directive(directive, layout, scope, text)?,
                },
            }
        }
        Ok(())
    }

    fn interpolate(&self, expression: &Expression, scope: &Scope, text: &mut String) -> EvalResult<()> {
        let span: Span = self.span_of(expression);
        let value = self.eval(expression, scope)?;
        let Some(part) = value.to_text() else {
            let message = format!("{} cannot be part of a string", value.kind());
            let help = (!value.is_null()).then(|| "use `join` or `jsonencode` to turn it into a string".to_owned());
            return Err(Fault::new(span, message).with_help(help));
        };
        self.charge(scope, part.len(), span)?;
        text.push_str(&part);
        Ok(())
    }

    fn if_directive(
        &self,
        directive: &IfDirective,
        layout: Layout,
        scope: &Scope,
        text: &mut String,
    ) -> EvalResult<()> {
        let holds = self.bool_operand(&directive.if_expr.cond_expr, scope, "if")?;
        branch(directive, holds).map_or(Ok(()), |part| self.render(part, layout, scope, text))
    }

    fn for_directive(
        &self,
        directive: &ForDirective,
        layout: Layout,
        scope: &Scope,
        text: &mut String,
    ) -> EvalResult<()> {
        let intro = &directive.for_expr;
        let key_name = intro.key_var.as_ref().map(|name| name.as_str());
        for inner in self.iterate(&intro.collection_expr, key_name, intro.value_var.as_str(), scope)? {
            self.render(loop_body(directive), layout, &inner, text)?;
        }
        Ok(())
    }
}

/// The body of an `if` for this value of its condition.
fn branch(directive: &IfDirective, holds: bool) -> Option<TemplatePart<'_>> {
    let otherwise = directive.else_expr.as_ref();
    let closing = directive.endif_expr.strip;
    if holds {
        let next = otherwise.map_or(closing, |otherwise| otherwise.strip);
        return Some(TemplatePart::between(&directive.if_expr.template, directive.if_expr.strip, next));
    }
    otherwise.map(|otherwise| TemplatePart::between(&otherwise.template, otherwise.strip, closing))
}

fn loop_body(directive: &ForDirective) -> TemplatePart<'_> {
    TemplatePart::between(&directive.for_expr.template, directive.for_expr.strip, directive.endfor_expr.strip)
}

/// Whether an element trims the whitespace before (`start`) and after (`end`) it.
fn strips(element: &Element) -> Trim {
    match element {
        Element::Literal(_) => Trim::default(),
        Element::Interpolation(interpolation) => sides(interpolation.strip),
        Element::Directive(directive) => {
            let (first, last) = match directive.as_ref() {
                Directive::If(directive) => (directive.if_expr.strip, directive.endif_expr.strip),
                Directive::For(directive) => (directive.for_expr.strip, directive.endfor_expr.strip),
            };
            Trim { start: sides(first).start, end: sides(last).end }
        }
    }
}

fn sides(strip: Strip) -> Trim {
    match strip {
        Strip::None => Trim::default(),
        Strip::Start => Trim { start: true, end: false },
        Strip::End => Trim { start: false, end: true },
        Strip::Both => Trim { start: true, end: true },
    }
}
