//! YAML as a tree with positions, for formats whose errors name a line.
//!
//! Scalars stay text, because each format has its own rules for `yes` and `010`. Aliases and `<<` are resolved.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};

use granit_parser::{Event, Options, Parser, ScalarStyle, Span, StrInput, Tag};

/// Levels of lists and maps, with those that aliases bring.
pub const MAX_DEPTH: usize = 128;

/// The memory of a node without its text, with its share of the collection around it.
pub const NODE_BYTES: usize = 160;

const MERGE_KEY: &str = "<<";

/// A value of a document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    pub content: Content,
    /// A local tag without its `!`, such as `reset`.
    pub tag: Option<String>,
    /// For the value of a key, the position of that key.
    pub position: Position,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// A scalar without quotes, which may stand for null, a boolean or a number.
    Plain(String),
    /// A scalar that is text, whatever it looks like.
    Text(String),
    List(Vec<Node>),
    Map(BTreeMap<String, Node>),
}

/// A stretch of one line. Lines and columns begin at 1, and columns count characters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub line: usize,
    pub column: usize,
    pub length: usize,
}

impl From<Span> for Position {
    fn from(span: Span) -> Self {
        let is_one_line = span.start.line() == span.end.line();
        let length = if is_one_line { span.end.col().saturating_sub(span.start.col()) } else { 1 };
        Self { line: span.start.line(), column: span.start.col() + 1, length }
    }
}

/// Why a text gives no tree.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct TreeError {
    pub position: Position,
    pub message: String,
}

/// The memory that the trees of one command may still take.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    spent: usize,
}

impl Budget {
    pub fn new(bytes: usize) -> Self {
        Self { limit: bytes, spent: 0 }
    }

    /// Accounts for `bytes` before they are allocated.
    ///
    /// # Errors
    /// The message for a budget that has run out.
    pub fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.spent = self.spent.saturating_add(bytes);
        if self.spent > self.limit {
            return Err(format!("the files would take more than {} MiB of memory once expanded", self.limit >> 20));
        }
        Ok(())
    }
}

/// Reads all documents of `text`. An alias costs as much of the budget as the node that it stands for.
///
/// # Errors
/// Bad syntax, a key that a map has twice, or a limit.
pub fn read(text: &str, budget: &mut Budget) -> Result<Vec<Node>, TreeError> {
    read_documents(text, budget, None)
}

/// Like [`read`], where the last of a repeated key wins. Adds the position of each repetition to `repeats`.
///
/// # Errors
/// Bad syntax, or a limit.
pub fn read_with_repeats(text: &str, budget: &mut Budget, repeats: &mut Vec<Position>) -> Result<Vec<Node>, TreeError> {
    read_documents(text, budget, Some(repeats))
}

fn read_documents(
    text: &str,
    budget: &mut Budget,
    repeats: Option<&mut Vec<Position>>,
) -> Result<Vec<Node>, TreeError> {
    // Compose and Kubernetes read YAML as libyaml does. The parser's defaults follow it in all else that files depend on.
    let mut options = Options::default();
    options.block_scalar_eof_without_line_feed = true;
    let parser = Parser::new_from_str_with_options(text, options);
    let mut reader = Reader { parser, anchors: HashMap::new(), budget, repeats };
    let mut documents = Vec::new();
    loop {
        let (event, span) = reader.next_event()?;
        match event {
            Event::StreamEnd { .. } => return Ok(documents),
            Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. } => {}
            event => documents.push(reader.node(event, span.into(), 0)?),
        }
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, Node>,
    budget: &'a mut Budget,
    /// `None` if a repeated key is an error.
    repeats: Option<&'a mut Vec<Position>>,
}

impl<'a> Reader<'a> {
    fn next_event(&mut self) -> Result<(Event<'a>, Span), TreeError> {
        let event =
            self.parser.next_event().ok_or_else(|| error(Position::default(), "invalid YAML: it ends early"))?;
        event.map_err(|cause| error(Span::empty(*cause.marker()).into(), format!("invalid YAML: {}", cause.info())))
    }

    fn node(&mut self, event: Event<'a>, position: Position, depth: usize) -> Result<Node, TreeError> {
        if depth > MAX_DEPTH {
            return Err(too_deep(position));
        }
        let (content, anchor, tag) = match event {
            Event::Alias { anchor_id, .. } => return self.alias(anchor_id, position, depth),
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                self.spend(value.len(), position)?;
                (scalar(value.into_owned(), style, tag.as_deref()), anchor_id, tag)
            }
            Event::SequenceStart { anchor_id, tag, .. } => (self.list(depth)?, anchor_id, tag),
            Event::MappingStart { anchor_id, tag, .. } => (self.map(depth)?, anchor_id, tag),
            _ => return Err(error(position, "invalid YAML: a value is missing")),
        };
        let tag = tag.filter(|tag| !tag.is_yaml_core_schema()).map(|tag| tag.suffix().to_owned());
        self.spend(NODE_BYTES + tag.as_ref().map_or(0, String::len), position)?;
        let node = Node { content, tag, position };
        // The parser gives 0 to a node without an anchor.
        if anchor != 0 {
            self.spend(measure(&node).bytes, position)?;
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn alias(&mut self, anchor: usize, position: Position, depth: usize) -> Result<Node, TreeError> {
        let node = self.anchors.get(&anchor).ok_or_else(|| error(position, "this alias is inside its own anchor"))?;
        let size = measure(node);
        if depth + size.depth > MAX_DEPTH {
            return Err(too_deep(position));
        }
        self.budget.spend(size.bytes).map_err(|message| error(position, message))?;
        Ok(Node { position, ..node.clone() })
    }

    fn list(&mut self, depth: usize) -> Result<Content, TreeError> {
        let mut nodes = Vec::new();
        loop {
            match self.next_event()? {
                (Event::SequenceEnd { .. }, _) => return Ok(Content::List(nodes)),
                (event, span) => nodes.push(self.node(event, span.into(), depth + 1)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Content, TreeError> {
        let mut entries = BTreeMap::new();
        loop {
            let (event, span) = self.next_event()?;
            if matches!(event, Event::MappingEnd { .. }) {
                break;
            }
            let position = span.into();
            let (Content::Plain(key) | Content::Text(key)) = self.node(event, position, depth + 1)?.content else {
                return Err(error(position, "a key must be text; a value that begins with `{` needs quotes"));
            };
            let (event, _) = self.next_event()?;
            let value = self.node(event, position, depth + 1)?;
            match (entries.entry(key), &mut self.repeats) {
                (Entry::Vacant(entry), _) => drop(entry.insert(value)),
                (Entry::Occupied(mut entry), Some(repeats)) if entry.key() != MERGE_KEY => {
                    repeats.push(position);
                    entry.insert(value);
                }
                (Entry::Occupied(entry), _) => return Err(repeated_key(entry.key(), entry.get(), position)),
            }
        }
        if let Some(merged) = entries.remove(MERGE_KEY) {
            merge(&mut entries, merged)?;
        }
        Ok(Content::Map(entries))
    }

    fn spend(&mut self, bytes: usize, position: Position) -> Result<(), TreeError> {
        self.budget.spend(bytes).map_err(|message| error(position, message))
    }
}

fn scalar(text: String, style: ScalarStyle, tag: Option<&Tag>) -> Content {
    let is_plain = match tag.filter(|tag| tag.is_yaml_core_schema()) {
        Some(tag) => tag.suffix() != "str",
        None => matches!(style, ScalarStyle::Plain { .. }),
    };
    if is_plain { Content::Plain(text) } else { Content::Text(text) }
}

/// Adds the entries of the maps after `<<`. The map's own entries win, and then those of the first map.
fn merge(entries: &mut BTreeMap<String, Node>, merged: Node) -> Result<(), TreeError> {
    let maps = match merged.content {
        Content::List(maps) => maps,
        Content::Plain(_) | Content::Text(_) | Content::Map(_) => vec![merged],
    };
    for map in maps {
        let Content::Map(further) = map.content else {
            return Err(error(map.position, "`<<` takes a map, or a list of maps"));
        };
        for (key, value) in further {
            entries.entry(key).or_insert(value);
        }
    }
    Ok(())
}

#[derive(Default)]
struct Size {
    bytes: usize,
    depth: usize,
}

fn measure(node: &Node) -> Size {
    let mut size = Size { bytes: NODE_BYTES + node.tag.as_ref().map_or(0, String::len), depth: 0 };
    let mut add_child = |key: &str, child: &Node| {
        let child = measure(child);
        size.bytes += key.len() + child.bytes;
        size.depth = size.depth.max(child.depth + 1);
    };
    match &node.content {
        Content::Plain(text) | Content::Text(text) => size.bytes += text.len(),
        Content::List(nodes) => nodes.iter().for_each(|child| add_child("", child)),
        Content::Map(entries) => entries.iter().for_each(|(key, child)| add_child(key, child)),
    }
    size
}

fn repeated_key(key: &str, first: &Node, position: Position) -> TreeError {
    let advice = if key == MERGE_KEY { "; to merge several maps, write `<<: [*a, *b]`" } else { "" };
    error(position, format!("this key is already in line {}{advice}", first.position.line))
}

fn too_deep(position: Position) -> TreeError {
    error(position, format!("lists and maps are nested more than {MAX_DEPTH} levels deep"))
}

fn error(position: Position, message: impl Into<String>) -> TreeError {
    TreeError { position, message: message.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(text: &str) -> Result<Node, TreeError> {
        Ok(read(text, &mut Budget::new(1 << 20))?.remove(0))
    }

    fn entry<'a>(node: &'a Node, key: &str) -> &'a Node {
        let Content::Map(entries) = &node.content else { panic!("{node:?}") };
        &entries[key]
    }

    #[test]
    fn scalars_keep_their_text_their_tag_and_the_position_of_their_key() {
        let top = document("# é\né: {a: 010, bb: '010', c: !!str 1, d: !reset }").unwrap();
        let inner = entry(&top, "é");
        assert_eq!(entry(inner, "a").content, Content::Plain("010".into()));
        assert_eq!(entry(inner, "bb").content, Content::Text("010".into()));
        assert_eq!(entry(inner, "bb").position, Position { line: 2, column: 13, length: 2 });
        assert_eq!(entry(inner, "c").content, Content::Text("1".into()));
        assert_eq!(entry(inner, "d").tag.as_deref(), Some("reset"));
    }

    #[test]
    fn own_keys_win_over_merged_ones_and_the_first_map_over_the_second() {
        let top = document("a: &a {x: a, y: a}\nb: &b {x: b, y: b, z: b}\nc: {<<: [*a, *b], y: c}").unwrap();
        let values = ["x", "y", "z"].map(|key| entry(entry(&top, "c"), key).content.clone());
        assert_eq!(values, ["a", "c", "b"].map(|text| Content::Plain(text.into())));
    }

    #[test]
    fn brackets_and_quotes_may_go_on_at_the_indentation_of_their_key() {
        let content =
            |value: &str| entry(entry(&document(&format!("a:\n  b: {value}")).unwrap(), "a"), "b").content.clone();
        for list in ["[\n    1,\n    2\n  ]", "[\n  1,\n  2]"] {
            assert!(matches!(content(list), Content::List(nodes) if nodes.len() == 2), "{list}");
        }
        assert_eq!(content("\"one\n  two\""), Content::Text("one two".into()));
        assert_eq!(content("|\n    no line end"), Content::Text("no line end".into()));
    }

    #[test]
    fn mistakes_name_their_line() {
        for (text, line, part) in [
            ("a: 1\nb: 2\na: 3", 3, "already in line 1"),
            ("a: &a {}\nb:\n  <<: *a\n  <<: *a", 4, "`<<: [*a, *b]`"),
            ("a: 1\n<<: 2", 2, "takes a map"),
            ("a: 1\nb: {{ name }}", 2, "needs quotes"),
            ("a: &a\n  b: *a", 2, "its own anchor"),
            ("a: 1\nb: *c", 2, "unknown anchor"),
        ] {
            let error = document(text).unwrap_err();
            assert!(error.position.line == line && error.message.contains(part), "{text}: {error:?}");
        }
    }

    #[test]
    fn an_alias_counts_as_what_it_stands_for() {
        let aliases = |count: usize| format!("a: &a {}\nb: [{}]", "x".repeat(100_000), "*a,".repeat(count));
        assert!(document(&aliases(8)).is_ok());
        assert!(document(&aliases(9)).unwrap_err().message.contains("more than 1 MiB"));

        let nested = |inner: &str| format!("{}{inner}{}", "[".repeat(100), "]".repeat(100));
        let text = format!("a: &a {}\nb: {}", nested("1"), nested("*a"));
        assert!(document(&text).unwrap_err().message.contains("128 levels"));
        assert!(document(&nested(&nested("1"))).unwrap_err().message.contains("128 levels"));
    }
}
