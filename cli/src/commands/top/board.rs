//! What `orch top` shows, and what keys do to it. No I/O.

use super::rows::{MAX_ROWS, Object, Row, View};
use crate::output::{Style, Table, printable};

const SHELL: &str = "command -v bash >/dev/null && exec bash; exec sh";
const HELP: &str = "1-3 lists  Enter open  Esc back  / filter  l log  e shell  r restart  q quit";
/// Title, heading and the last line.
const FIXED_LINES: usize = 3;
/// Width in columns below which the board leaves out the minor columns of a list.
const WIDE: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Key {
    Up,
    Down,
    Enter,
    Escape,
    Backspace,
    Interrupt,
    Letter(char),
}

impl Key {
    /// The keys in one read from a terminal. Unknown escape sequences are skipped.
    pub(super) fn parse(input: &str) -> Vec<Self> {
        let mut keys = Vec::new();
        let mut letters = input.chars().peekable();
        while let Some(letter) = letters.next() {
            keys.extend(match letter {
                '\u{1b}' if letters.next_if(|next| matches!(next, '[' | 'O')).is_some() => {
                    match letters.find(|last| ('@'..='~').contains(last)) {
                        Some('A') => Some(Self::Up),
                        Some('B') => Some(Self::Down),
                        _ => None,
                    }
                }
                '\u{1b}' => Some(Self::Escape),
                '\r' | '\n' => Some(Self::Enter),
                '\u{8}' | '\u{7f}' => Some(Self::Backspace),
                '\u{3}' => Some(Self::Interrupt),
                letter => (!letter.is_control()).then_some(Self::Letter(letter)),
            });
        }
        keys
    }
}

/// What the loop has to do after a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Effect {
    /// Read the rows of another view.
    Read,
    /// Give the terminal to another command of orch.
    Run(Vec<String>),
    Quit,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Mode {
    Moving,
    Filtering,
    /// Holds the row, so that a list that changes meanwhile cannot change what is restarted.
    Confirming(Row),
}

#[derive(Debug)]
pub(super) struct Board {
    pub(super) view: View,
    /// `None` until the view has been read.
    rows: Option<Vec<Row>>,
    /// Namespace and ID, so that the cursor stays on its row when the order changes.
    selected: Option<(String, String)>,
    filter: String,
    mode: Mode,
    error: Option<String>,
}

impl Board {
    pub(super) const fn new(view: View) -> Self {
        Self { view, rows: None, selected: None, filter: String::new(), mode: Mode::Moving, error: None }
    }

    /// After an error, the last rows stay.
    pub(super) fn update(&mut self, read: Result<Vec<Row>, String>) {
        self.error = read.as_ref().err().cloned();
        self.rows = read.ok().or(self.rows.take());
        self.select(self.position());
    }

    fn shown(&self) -> Vec<&Row> {
        let filter = self.filter.to_lowercase();
        let matches = |row: &&Row| {
            let text = row.cells.join(" ").to_lowercase();
            filter.split_whitespace().all(|word| text.contains(word))
        };
        self.rows.iter().flatten().filter(matches).collect()
    }

    fn position(&self) -> usize {
        let is_selected = |row: &&Row| {
            self.selected.as_ref().is_some_and(|selected| selected.0 == row.namespace && selected.1 == row.id)
        };
        self.shown().iter().position(is_selected).unwrap_or(0)
    }

    fn select(&mut self, position: usize) {
        let row = self.shown().get(position).map(|row| (row.namespace.clone(), row.id.clone()));
        self.selected = row.or(self.selected.take());
    }

    pub(super) fn press(&mut self, key: Key) -> Option<Effect> {
        match (std::mem::replace(&mut self.mode, Mode::Moving), key) {
            (_, Key::Interrupt) => return Some(Effect::Quit),
            (Mode::Moving, _) => return self.act(key),
            (Mode::Confirming(row), Key::Letter('y')) => return command(&row, 'r'),
            (Mode::Confirming(_), _) | (Mode::Filtering, Key::Enter | Key::Up | Key::Down) => {}
            (Mode::Filtering, Key::Escape) => self.filter.clear(),
            (Mode::Filtering, Key::Backspace) => {
                self.filter.pop();
                self.mode = Mode::Filtering;
            }
            (Mode::Filtering, Key::Letter(letter)) => {
                self.filter.push(letter);
                self.mode = Mode::Filtering;
            }
        }
        None
    }

    fn act(&mut self, key: Key) -> Option<Effect> {
        let position = self.position();
        let row = self.shown().get(position).map(|row| (*row).clone());
        match (key, row) {
            (Key::Letter('q'), _) => return Some(Effect::Quit),
            (Key::Letter('1'), _) => return self.open(View::Jobs),
            (Key::Letter('2'), _) => return self.open(View::Allocations(None)),
            (Key::Letter('3'), _) => return self.open(View::Nodes),
            (Key::Letter('/'), _) => self.mode = Mode::Filtering,
            (Key::Up | Key::Letter('k'), _) => self.select(position.saturating_sub(1)),
            (Key::Down | Key::Letter('j'), _) => self.select(position + 1),
            (Key::Escape, _) if !self.filter.is_empty() => self.filter.clear(),
            (Key::Escape, _) => {
                let View::Allocations(Some(owner)) = self.view.clone() else { return None };
                let effect = self.open(if owner.object == Object::Node { View::Nodes } else { View::Jobs });
                self.selected = Some((owner.namespace, owner.id));
                return effect;
            }
            (Key::Enter, Some(row)) if matches!(row.object, Object::Allocation { .. }) => return command(&row, 's'),
            (Key::Enter, Some(row)) => return self.open(View::Allocations(Some(row))),
            (Key::Letter('r'), Some(row)) if row.object != Object::Node => self.mode = Mode::Confirming(row),
            (Key::Letter(letter @ ('l' | 'e')), Some(row)) => return command(&row, letter),
            _ => {}
        }
        None
    }

    fn open(&mut self, view: View) -> Option<Effect> {
        *self = Self::new(view);
        Some(Effect::Read)
    }

    /// Exactly `height` lines, if that is more than the fixed lines. The terminal cuts lines that are too wide.
    pub(super) fn render(&self, height: usize, width: usize, style: Style) -> Vec<String> {
        let shown = self.shown();
        let position = self.position();
        let hidden = if width < WIDE { self.view.minor_columns() } else { &[] };
        let is_shown = |column: &&str| !hidden.contains(column);
        let heading = self.view.heading();
        let mut table = Table::new(heading.iter().copied().filter(is_shown));
        for row in &shown {
            table.row(heading.iter().zip(&row.cells).filter(|(column, _)| is_shown(column)).map(|(_, cell)| cell));
        }
        let table = table.render(Style::Plain);
        let mut table = table.lines();
        let mut lines = vec![self.title(style), style.bold(&format!("  {}", table.next().unwrap_or_default()))];
        let room = height.saturating_sub(FIXED_LINES).max(1);
        for (number, (row, text)) in shown.iter().zip(table).enumerate().skip(position / room * room).take(room) {
            let text = format!("{} {text}", if number == position { '>' } else { ' ' });
            lines.push(match row.state.as_str() {
                "failing" | "failed" | "lost" | "down" => style.red(&text),
                "waiting" | "degraded" | "unknown" | "disconnected" | "draining" => style.yellow(&text),
                _ if number == position => style.bold(&text),
                _ => text,
            });
        }
        if shown.is_empty() && self.rows.is_some() {
            lines.push(if self.filter.is_empty() { "  There are none." } else { "  The filter hides all." }.to_owned());
        }
        lines.resize(room + FIXED_LINES - 1, String::new());
        lines.push(self.last_line(style));
        lines
    }

    fn title(&self, style: Style) -> String {
        let (current, owner) = match &self.view {
            View::Jobs => (0, None),
            View::Allocations(owner) => (1, owner.as_ref()),
            View::Nodes => (2, None),
        };
        let tab =
            |(number, name)| if number == current { style.bold(&format!("[{name}]")) } else { format!(" {name} ") };
        let mut title = ["1 Jobs", "2 Allocations", "3 Nodes"].into_iter().enumerate().map(tab).collect::<String>();
        title.extend(owner.map(|owner| format!("  of {}", printable(owner.name.clone()))));
        if self.view != View::Nodes && self.rows.as_ref().is_some_and(|rows| u32::try_from(rows.len()) == Ok(MAX_ROWS))
        {
            title.push_str(&format!("  the first {MAX_ROWS}"));
        }
        if !self.filter.is_empty() {
            title.push_str(&format!("  filter: {}", self.filter));
        }
        title
    }

    fn last_line(&self, style: Style) -> String {
        match (&self.mode, &self.error) {
            (Mode::Confirming(row), _) => style.yellow(&format!("Restart {}? [y/N]", printable(row.name.clone()))),
            (Mode::Filtering, _) => format!("/{}", self.filter),
            (Mode::Moving, Some(error)) => style.red(&printable(error.clone())),
            (Mode::Moving, None) => HELP.to_owned(),
        }
    }
}

/// The command for the log, a shell, a restart or the status of a row.
fn command(row: &Row, letter: char) -> Option<Effect> {
    let (verb, flags, rest): ([&str; 2], &[&str], &[&str]) = match (&row.object, letter) {
        (Object::Job, 'l') => (["job", "logs"], &["-f", "-n=100"], &[]),
        (Object::Job, 'e') => (["alloc", "exec"], &["-job"], &["sh", "-c", SHELL]),
        (Object::Job, 'r') => (["job", "restart"], &["-yes"], &[]),
        (Object::Allocation { task }, 'l') => {
            (["alloc", "logs"], &["-task", task.as_str(), "-f", "-tail", "-n=100"], &[])
        }
        (Object::Allocation { task }, 'e') => (["alloc", "exec"], &["-task", task.as_str()], &["sh", "-c", SHELL]),
        (Object::Allocation { .. }, 'r') => (["alloc", "restart"], &[], &[]),
        (Object::Allocation { .. }, 's') => (["alloc", "status"], &[], &[]),
        _ => return None,
    };
    // After `--`, the ID of a job cannot be taken for a flag.
    let words = [&verb, flags, &["-namespace", row.namespace.as_str(), "--", row.id.as_str()], rest].concat();
    Some(Effect::Run(words.into_iter().map(str::to_owned).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jobs(ids: &[&str]) -> Result<Vec<Row>, String> {
        let row = |id: &&str| Row {
            object: Object::Job,
            id: (*id).to_owned(),
            name: (*id).to_owned(),
            namespace: "apps".into(),
            state: "healthy".into(),
            cells: vec![(*id).to_owned()],
        };
        Ok(ids.iter().map(row).collect())
    }

    fn board(ids: &[&str]) -> Board {
        let mut board = Board::new(View::Jobs);
        board.update(jobs(ids));
        board
    }

    fn press(board: &mut Board, input: &str) -> Vec<Effect> {
        Key::parse(input).into_iter().filter_map(|key| board.press(key)).collect()
    }

    #[test]
    fn a_restart_needs_a_yes_and_concerns_the_row_that_was_named() {
        let mut board = board(&["api", "web"]);
        assert_eq!(press(&mut board, "\u{1b}[Br\r"), []);
        assert_eq!(press(&mut board, "r"), []);
        board.update(jobs(&["api"]));
        let expected = ["job", "restart", "-yes", "-namespace", "apps", "--", "web"].map(str::to_owned);
        assert_eq!(press(&mut board, "y"), [Effect::Run(expected.into())]);
    }

    #[test]
    fn the_cursor_stays_on_its_row_and_on_the_screen() {
        let mut board = board(&["a", "b", "c"]);
        press(&mut board, "j");
        board.update(jobs(&["c", "a", "b"]));
        assert_eq!(board.render(5, WIDE, Style::Plain)[2..4], ["> b", ""]);
    }

    #[test]
    fn a_narrow_terminal_keeps_the_cause() {
        let heading = board(&["api"]).render(5, 80, Style::Plain).remove(1);
        assert_eq!(heading.split_whitespace().collect::<Vec<_>>(), ["Job", "Health", "Running", "Cause"]);
    }

    #[test]
    fn letters_of_a_filter_are_no_commands() {
        let mut board = board(&["api", "query"]);
        assert_eq!(press(&mut board, "/Quex\u{7f}r\r"), []);
        assert_eq!(board.render(5, WIDE, Style::Plain)[2..4], ["> query", ""]);
    }

    #[test]
    fn an_error_keeps_the_rows_and_no_text_controls_the_terminal() {
        let mut board = board(&["a\u{1b}[2J"]);
        board.update(Err("gone\n".into()));
        assert_eq!(board.render(4, WIDE, Style::Plain)[2..], ["> a\\u{1b}[2J", "gone\\n"]);
    }
}
