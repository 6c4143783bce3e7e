//! Locations of a job's fields in the job file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_hcl::{Source, Span};
use orch_model::admission::{FieldPath, Step};

use crate::keys::{KeyKind, SupportedKey};

/// Locations of the blocks and attributes of a job in the job file, by the paths that admission reports.
///
/// An inherited block, such as the job's `update` in a group, has the location of the original.
#[derive(Debug, Clone)]
pub struct Places {
    source: Arc<Source>,
    spans: BTreeMap<FieldPath, Span>,
    /// Attributes with an invalid value, and types of blocks of which one is invalid.
    failed: BTreeSet<FieldPath>,
    /// Blocks with unknown attributes or blocks, which may be misspelt.
    misspelt: BTreeSet<FieldPath>,
    /// Keys that the parser looked for; `None` if they are not recorded.
    keys: Option<Vec<SupportedKey>>,
}

impl Places {
    pub(crate) fn new(source: Arc<Source>) -> Self {
        Self { source, spans: BTreeMap::new(), failed: BTreeSet::new(), misspelt: BTreeSet::new(), keys: None }
    }

    /// Also records the keys that the parser looks for.
    pub(crate) fn with_keys(source: Arc<Source>) -> Self {
        Self { keys: Some(Vec::new()), ..Self::new(source) }
    }

    pub(crate) fn note_key(&mut self, block: &FieldPath, name: &'static str, kind: KeyKind) {
        if let Some(keys) = &mut self.keys {
            keys.push(SupportedKey { block: block.clone(), name, kind });
        }
    }

    pub(crate) fn into_keys(self) -> Vec<SupportedKey> {
        self.keys.unwrap_or_default()
    }

    /// The job file.
    pub fn source(&self) -> &Source {
        &self.source
    }

    /// Location of a field, or of the innermost enclosing block if the field is not in the job file. `None` without a
    /// job block.
    pub fn locate(&self, path: &FieldPath) -> Option<Span> {
        let mut path = normalized(path);
        loop {
            if let Some(span) = self.spans.get(&path) {
                return Some(*span);
            }
            path.0.pop()?;
        }
    }

    /// Location of the field whose path, as displayed by [`FieldPath`], is at the start of a warning.
    pub(crate) fn locate_warning(&self, warning: &str) -> Option<Span> {
        let warning = without_first_index(warning);
        let begins_with = |path: &FieldPath| {
            let shown = without_first_index(&path.to_string());
            let rest = warning.strip_prefix(&shown)?;
            [": ", " (and ", " > ", "."].iter().any(|end| rest.starts_with(end)).then_some(shown.len())
        };
        let shown = self.spans.iter().filter(|(path, _)| !matches!(path.0.last(), Some(Step::Key(_))));
        let candidates = shown.filter_map(|(path, span)| Some((begins_with(path)?, *span)));
        candidates.max_by_key(|(length, _)| *length).map(|(_, span)| span)
    }

    /// Whether an error of admission about this field is only a consequence of invalid text, which was reported
    /// already.
    pub(crate) fn follows_from_invalid_text(&self, path: &FieldPath) -> bool {
        let path = normalized(path);
        match path.0.split_last() {
            Some((Step::Attr(_), parent)) => {
                let is_absent = !self.spans.contains_key(&path);
                self.failed.contains(&path) || (is_absent && self.misspelt.contains(&FieldPath(parent.to_vec())))
            }
            Some((Step::Block(..) | Step::Nth(..) | Step::Key(_), _)) | None => {
                below(&path, self.failed.range(&path..)).any(|failed| failed.0.len() == path.0.len() + 1)
            }
        }
    }

    /// Records the location of a field. The first one of a path is kept.
    pub(crate) fn note(&mut self, path: &FieldPath, span: Span) {
        self.spans.entry(normalized(path)).or_insert(span);
    }

    pub(crate) fn mark_failed(&mut self, path: &FieldPath) {
        self.failed.insert(normalized(path));
    }

    pub(crate) fn mark_misspelt(&mut self, path: &FieldPath) {
        self.misspelt.insert(normalized(path));
    }

    /// Copies the locations of the fields in the block `from` to those fields of the block `to` that have none.
    pub(crate) fn inherit(&mut self, from: &FieldPath, to: &FieldPath) {
        let from = normalized(from);
        let to = normalized(to);
        let moved = |path: &FieldPath| FieldPath([to.0.as_slice(), &path.0[from.0.len()..]].concat());
        let spans = self.spans.range(&from..).take_while(|(path, _)| path.0.starts_with(&from.0));
        let spans: Vec<_> = spans.map(|(path, span)| (moved(path), *span)).collect();
        let failed: Vec<_> = below(&from, self.failed.range(&from..)).map(moved).collect();
        for (path, span) in spans {
            self.spans.entry(path).or_insert(span);
        }
        self.failed.extend(failed);
    }
}

fn below<'p>(block: &FieldPath, paths: impl Iterator<Item = &'p FieldPath>) -> impl Iterator<Item = &'p FieldPath> {
    paths.take_while(|path| path.0.starts_with(&block.0))
}

/// Normalises a path: a block without label or index is the first of its type.
fn normalized(path: &FieldPath) -> FieldPath {
    let steps = path.0.iter().map(|step| match step {
        Step::Block(name, label) if label.is_empty() => Step::Nth(name, 0),
        Step::Block(..) | Step::Nth(..) | Step::Attr(_) | Step::Key(_) => step.clone(),
    });
    FieldPath(steps.collect())
}

fn without_first_index(text: &str) -> String {
    text.replace("[0]", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(step: Step) -> FieldPath {
        FieldPath(vec![Step::Block("group", "web".into()), step])
    }

    fn places() -> Places {
        let mut places = Places::new(Arc::new(Source::new("x", "")));
        places.note(&FieldPath::default(), Span::new(1, 2));
        places.note(&group(Step::Nth("constraint", 0)), Span::new(3, 4));
        places.note(&group(Step::Attr("count")), Span::new(5, 6));
        places
    }

    #[test]
    fn a_missing_field_is_located_at_the_enclosing_block() {
        let places = places();
        assert_eq!(places.locate(&group(Step::Attr("count"))), Some(Span::new(5, 6)));
        assert_eq!(places.locate(&group(Step::Block("constraint", String::new()))), Some(Span::new(3, 4)));
        assert_eq!(places.locate(&group(Step::Attr("meta"))), Some(Span::new(1, 2)));
        assert_eq!(Places::new(Arc::new(Source::new("x", ""))).locate(&FieldPath::default()), None);
    }

    #[test]
    fn a_warning_is_located_by_its_path() {
        let places = places();
        let at = |warning| places.locate_warning(warning);
        assert_eq!(at("group \"web\" > count: is odd"), Some(Span::new(5, 6)));
        assert_eq!(at("group \"web\" > constraint (and 2 more): are odd"), Some(Span::new(3, 4)));
        assert_eq!(at("job: is odd"), Some(Span::new(1, 2)));
        assert_eq!(at("something else"), None);
    }

    #[test]
    fn inherited_locations_do_not_replace_existing_ones() {
        let mut places = places();
        let at_job = |step| FieldPath(vec![Step::Nth("update", 0), step]);
        places.note(&at_job(Step::Attr("canary")), Span::new(7, 8));
        places.note(&at_job(Step::Attr("stagger")), Span::new(9, 10));
        let mut canary = group(Step::Nth("update", 0));
        canary.0.push(Step::Attr("canary"));
        places.note(&canary, Span::new(11, 12));
        places.inherit(&FieldPath(vec![Step::Nth("update", 0)]), &group(Step::Nth("update", 0)));
        assert_eq!(places.locate(&canary), Some(Span::new(11, 12)));
        canary.0.pop();
        canary.0.push(Step::Attr("stagger"));
        assert_eq!(places.locate(&canary), Some(Span::new(9, 10)));
    }
}
