//! Decodes objects so that no field is dropped in silence.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Deref;

use orch_documents::tree::{Content, Node, Position};
use orch_import::{Fate, quoted};
use orch_model::Nanos;

use crate::object::Object;
use crate::report::{Finding, Report};
use crate::{fates, quantity};

/// A field as messages name it.
#[derive(Debug, Clone)]
pub(crate) struct Site<'a> {
    pub(crate) object: &'a Object,
    pub(crate) report: &'a Report,
    position: Position,
    /// Such as `Container.ports.hostPort`: a path that begins at the nearest kind or type, without indexes.
    key: String,
}

impl Site<'_> {
    /// The program runs as before, although the field does not do what it does in Kubernetes.
    pub(crate) fn warn(&self, reason: impl AsRef<str>) {
        // A stored object has passed when it was applied, whatever `-strict` says now.
        if self.object.file.is_some() {
            self.add(self.report.warning(self.message(reason.as_ref()), &self.object.settings, &self.key));
        }
    }

    /// The translation goes on without the field, which the user can accept with `-ignore`.
    pub(crate) fn refuse(&self, reason: impl AsRef<str>) {
        self.add(Report::refusal(self.message(reason.as_ref()), &self.object.settings, &self.key));
    }

    /// There is no job without the field, or Kubernetes would refuse it too.
    pub(crate) fn fail(&self, reason: impl AsRef<str>) {
        self.add(Finding::error(self.message(reason.as_ref())));
    }

    fn message(&self, reason: &str) -> String {
        format!("`{}`: {reason}", self.key)
    }

    fn add(&self, finding: Finding) {
        self.report.add_for(self.object, self.position, finding);
    }
}

/// A value of an object, which may be missing. When it is dropped, it reports the fields that nobody has asked it for.
///
/// A value of the wrong type is reported, and then counts as missing. No message quotes a value, which may be secret.
#[derive(Debug)]
pub(crate) struct Field<'a> {
    site: Site<'a>,
    /// `None` also for null.
    content: Option<&'a Content>,
    asked: RefCell<Vec<&'static str>>,
    /// Whether the value has been dealt with as a whole.
    is_done: Cell<bool>,
}

impl<'a> Deref for Field<'a> {
    type Target = Site<'a>;

    fn deref(&self) -> &Site<'a> {
        &self.site
    }
}

impl<'a> Field<'a> {
    /// The object, whose type is known.
    pub(crate) fn of(object: &'a Object, report: &'a Report) -> Self {
        let position = crate::object::node_at(&object.node, &["kind"]).unwrap_or(&object.node).position;
        let site = Site { object, report, position, key: object.id.kind.name().to_owned() };
        let asked = RefCell::new(vec!["apiVersion", "kind"]);
        Self { site, content: Some(&object.node.content), asked, is_done: Cell::new(false) }
    }

    /// The `spec` of an object whose metadata has no effect.
    pub(crate) fn spec_of(object: &'a Object, report: &'a Report) -> Self {
        let root = Self::of(object, report);
        root.skip_metadata();
        root.part("spec", object.id.kind.name())
    }

    pub(crate) fn skip_metadata(&self) {
        let metadata = self.part("metadata", "Metadata");
        ["name", "labels", "annotations"].into_iter().for_each(|name| metadata.get(name).skip());
    }

    pub(crate) fn get(&self, name: &'static str) -> Self {
        let key = format!("{}.{name}", self.key);
        debug_assert!(fates::mentions(&key), "the table lacks {key}");
        self.part(name, &key)
    }

    /// Like [`Self::get`], for a field whose own fields have keys that begin with `key`.
    pub(crate) fn part(&self, name: &'static str, key: &str) -> Self {
        self.asked.borrow_mut().push(name);
        let node = match self.content {
            Some(Content::Map(entries)) => entries.get(name),
            Some(_) => self.mismatch("a map"),
            None => None,
        };
        self.child(node, key)
    }

    /// The same value, whose fields have keys that begin with `key`.
    pub(crate) fn named(mut self, key: &str) -> Self {
        key.clone_into(&mut self.site.key);
        self
    }

    fn child(&self, node: Option<&'a Node>, key: &str) -> Self {
        let position = node.map_or(self.position, |node| node.position);
        let site = Site { object: self.object, report: self.report, position, key: key.to_owned() };
        let is_null = |content: &&Content| matches!(content, Content::Plain(text) if text == "null");
        let content = node.map(|node| &node.content).filter(|content| !is_null(content));
        Self { site, content, asked: RefCell::default(), is_done: Cell::new(false) }
    }

    fn mismatch<T>(&self, expected: &str) -> Option<T> {
        self.fail(format!("it takes {expected}"));
        self.is_done.set(true);
        None
    }

    fn take(&self) -> Option<&'a Content> {
        self.is_done.set(true);
        self.content
    }

    pub(crate) fn site(&self) -> Site<'a> {
        self.site.clone()
    }

    /// Also true of `{}`, which often means something.
    pub(crate) fn exists(&self) -> bool {
        self.content.is_some()
    }

    /// Whether it exists and is neither empty nor false.
    pub(crate) fn is_set(&self) -> bool {
        self.content.is_some_and(|content| match content {
            Content::Plain(text) => text != "false",
            Content::Text(text) => !text.is_empty(),
            Content::List(nodes) => !nodes.is_empty(),
            Content::Map(entries) => !entries.is_empty(),
        })
    }

    /// A field as JSON, which does not count as asking for it.
    pub(crate) fn peek(&self, name: &str) -> String {
        let Some(Content::Map(entries)) = self.content else { return String::new() };
        entries.get(name).map(|node| crate::object::to_json(node).to_string()).unwrap_or_default()
    }

    pub(crate) fn skip(&self) {
        self.take();
    }

    /// Leaves the field out, with a warning if it is set.
    pub(crate) fn warn_if_set(&self, reason: impl AsRef<str>) {
        self.skip();
        if self.is_set() {
            self.warn(reason);
        }
    }

    /// Leaves the field out, with a refusal if it is set.
    pub(crate) fn refuse_if_set(&self, reason: impl AsRef<str>) {
        self.skip();
        if self.is_set() {
            self.refuse(reason);
        }
    }

    pub(crate) fn opt_text(&self) -> Option<&'a str> {
        match self.take()? {
            Content::Text(text) => Some(text),
            Content::Plain(_) => self.mismatch("text: put the value in quotes"),
            Content::List(_) | Content::Map(_) => self.mismatch("text"),
        }
    }

    pub(crate) fn text(&self) -> &'a str {
        self.opt_text().unwrap_or_default()
    }

    /// One of `choices`. The first is the default.
    pub(crate) fn choice(&self, choices: &[&'static str]) -> &'static str {
        let text = self.text();
        let found = choices.iter().find(|choice| **choice == text || text.is_empty());
        found.copied().or_else(|| self.mismatch(&choices.join(", "))).unwrap_or(choices[0])
    }

    /// A text that is needed, and that `is_valid` accepts. Otherwise it is empty.
    pub(crate) fn checked(&self, is_valid: fn(&str) -> bool, expected: &str) -> &'a str {
        Some(self.text()).filter(|text| is_valid(text)).or_else(|| self.mismatch(expected)).unwrap_or_default()
    }

    fn plain<T>(&self, expected: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let parsed = if let Content::Plain(text) = self.take()? { parse(text) } else { None };
        parsed.or_else(|| self.mismatch(expected))
    }

    pub(crate) fn opt_flag(&self) -> Option<bool> {
        self.plain("true or false", |text| text.parse().ok())
    }

    pub(crate) fn flag(&self) -> bool {
        self.opt_flag().unwrap_or(false)
    }

    /// A number that is not negative. Its 32 bits leave room to calculate.
    pub(crate) fn count(&self) -> Option<i64> {
        self.plain("a whole number that is not negative", |text| text.parse::<u32>().ok().map(i64::from))
    }

    pub(crate) fn seconds(&self) -> Option<Nanos> {
        self.count().map(seconds)
    }

    /// 0 counts as missing, because programs that write manifests leave it in.
    pub(crate) fn port(&self) -> Option<u16> {
        self.plain("a port from 1 to 65535", |text| text.parse().ok()).filter(|port| *port > 0)
    }

    pub(crate) fn is_text(&self) -> bool {
        matches!(self.content, Some(Content::Text(_)))
    }

    /// A quantity such as `100m` or `1Gi`, in thousandths.
    pub(crate) fn millis(&self) -> Option<i128> {
        let parsed =
            if let Content::Plain(text) | Content::Text(text) = self.take()? { quantity::millis(text) } else { None };
        parsed.or_else(|| self.mismatch("a quantity such as 100m or 128Mi"))
    }

    pub(crate) fn bytes(&self) -> Option<i64> {
        let millis = self.millis()?;
        if (1..1000).contains(&millis) {
            return self.mismatch("bytes, and `m` stands for thousandths: write `M` or `Mi`");
        }
        i64::try_from((millis + 999) / 1000).ok().or_else(|| self.mismatch("less than 8Ei"))
    }

    /// A number, or a percentage.
    pub(crate) fn amount(&self) -> Option<Amount> {
        if !self.is_text() {
            return self.count().map(Amount::Count);
        }
        let percent = self.text().strip_suffix('%').and_then(|number| number.parse::<u16>().ok());
        percent.map(|percent| Amount::Percent(percent.into())).or_else(|| self.mismatch("a number or a percentage"))
    }

    pub(crate) fn list(&self) -> Vec<Self> {
        match self.take() {
            Some(Content::List(nodes)) => nodes.iter().map(|node| self.child(Some(node), &self.key)).collect(),
            Some(_) => self.mismatch("a list").unwrap_or_default(),
            None => Vec::new(),
        }
    }

    pub(crate) fn texts(&self) -> Vec<&'a str> {
        self.list().iter().map(Self::text).collect()
    }

    /// The entries of a map whose keys the user chooses.
    pub(crate) fn entries(&self) -> Vec<(&'a str, Self)> {
        match self.take() {
            Some(Content::Map(entries)) => {
                entries.iter().map(|(name, node)| (name.as_str(), self.child(Some(node), &self.key))).collect()
            }
            Some(_) => self.mismatch("a map").unwrap_or_default(),
            None => Vec::new(),
        }
    }

    pub(crate) fn text_map(&self) -> BTreeMap<&'a str, &'a str> {
        self.entries().iter().map(|(name, value)| (*name, value.text())).collect()
    }

    fn report_leftover(&self, name: &str, node: &'a Node) {
        let is_word = name.len() <= 63 && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let left = self.child(Some(node), &if is_word { format!("{}.{name}", self.key) } else { self.key.clone() });
        left.skip();
        match fates::of(&left.key).filter(|_| is_word) {
            Some((Fate::NoEffect, _)) => {}
            Some((Fate::Warned, reason)) => left.warn_if_set(format!("it has no effect: {reason}")),
            Some((Fate::Refused, reason)) => left.refuse_if_set(reason),
            Some((Fate::Translated, _)) => left.refuse_if_set("it cannot be used here"),
            None if !left.exists() => {}
            None if is_word => left.refuse("orch knows no such field; is it misspelt, or indented wrongly?"),
            None => left.refuse(format!("orch knows no field {}", quoted(name))),
        }
    }
}

impl Drop for Field<'_> {
    fn drop(&mut self) {
        match self.content.filter(|_| !self.is_done.get()) {
            Some(Content::Map(entries)) => {
                let asked = self.asked.borrow();
                let left = entries.iter().filter(|(name, _)| !asked.contains(&name.as_str()));
                left.for_each(|(name, node)| self.report_leftover(name, node));
            }
            Some(_) => self.refuse_if_set("it cannot be used here"),
            None => {}
        }
    }
}

pub(crate) fn seconds(count: i64) -> Nanos {
    Nanos(count.saturating_mul(1_000_000_000))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Amount {
    Count(i64),
    Percent(i64),
}

impl Amount {
    pub(crate) fn rounded_down(self, total: i64) -> i64 {
        match self {
            Self::Count(count) => count,
            Self::Percent(percent) => total * percent / 100,
        }
    }

    pub(crate) fn rounded_up(self, total: i64) -> i64 {
        match self {
            Self::Count(count) => count,
            Self::Percent(percent) => (total * percent + 99) / 100,
        }
    }
}
