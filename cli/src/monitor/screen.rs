//! Fits text into a terminal, so that it can be redrawn: the cursor cannot move up to rows that have scrolled away.

const RESET: &str = "\u{1b}[0m";

/// The size of a terminal.
#[derive(Debug, Clone, Copy)]
pub(super) struct Screen {
    pub(super) rows: usize,
    pub(super) columns: usize,
}

impl Screen {
    /// The size of standard output's terminal. A terminal that does not know its size gets the usual size.
    pub(super) fn of_stdout() -> Self {
        let size =
            rustix::termios::tcgetwinsize(std::io::stdout()).ok().filter(|size| size.ws_row > 0 && size.ws_col > 0);
        size.map_or(Self { rows: 24, columns: 80 }, |size| Self {
            rows: size.ws_row.into(),
            columns: size.ws_col.into(),
        })
    }

    /// Whether `text` can be shown whole, above the row of the cursor.
    pub(super) fn holds(self, text: &str) -> bool {
        text.lines().map(|line| self.wrap(line).len()).sum::<usize>() < self.rows
    }

    /// `text` with its lines wrapped. If it is too tall, the longest lines lose their ends, and then the last lines go.
    pub(super) fn fit(self, text: &str) -> String {
        let room = self.rows.saturating_sub(1).max(1);
        let lines: Vec<_> = text.lines().take(room).map(|line| self.wrap(line)).collect();
        let height = |limit: usize| lines.iter().map(|rows| rows.len().min(limit)).sum::<usize>();
        let limit = (1..=room).rev().find(|limit| height(*limit) <= room).unwrap_or(1);
        let shown = |rows: &Vec<String>| match rows.get(..limit).filter(|_| rows.len() > limit) {
            // The end of a colour may be in the part that is left out.
            Some(first) if rows[0].contains('\u{1b}') => format!("{}{RESET}\n", first.join("\n")),
            Some(first) => first.join("\n") + "\n",
            None => rows.join("\n") + "\n",
        };
        lines.iter().map(shown).collect()
    }

    /// The rows of a line. It breaks between words, and inside a word that is longer than a row.
    fn wrap(self, line: &str) -> Vec<String> {
        let indent = " ".repeat((line.len() - line.trim_start_matches(' ').len() + 2).min(self.columns / 2));
        let mut rows = Vec::new();
        let mut row = String::new();
        let mut used = 0;
        for word in line.split_inclusive(' ') {
            let length: usize = widths(word.trim_end_matches(' ')).map(|(_, width)| width).sum();
            let mut moves = used + length > self.columns && indent.len() + length <= self.columns && length > 0;
            for (letter, width) in widths(word) {
                if std::mem::take(&mut moves) || (used + width > self.columns && width > 0 && letter != ' ') {
                    rows.push(std::mem::replace(&mut row, indent.clone()).trim_end().to_owned());
                    used = indent.len();
                }
                row.push(letter);
                used += width;
            }
        }
        rows.push(row);
        rows
    }
}

/// Each character with the columns that it takes at most. Characters that set a colour take none.
fn widths(text: &str) -> impl Iterator<Item = (char, usize)> {
    let mut in_escape = false;
    text.chars().map(move |letter| {
        let is_hidden = in_escape || letter == '\u{1b}';
        in_escape = is_hidden && letter != 'm';
        // Alphabets, punctuation and the cells of progress bars are narrow; East Asian scripts and emoji are wide.
        let is_narrow = matches!(letter, '\0'..='\u{10ff}' | '\u{1e00}'..='\u{22ff}' | '\u{2500}'..='\u{259f}');
        (letter, if is_hidden { 0 } else { 2 - usize::from(is_narrow) })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_wrapped_by_their_visible_width() {
        let fit = |text| Screen { rows: 24, columns: 12 }.fit(text);
        assert_eq!(fit("  image bb:2 not found\n\n"), "  image bb:2\n    not\n    found\n\n");
        assert_eq!(fit("\u{1b}[31m█████ ▒▒▒░░░\u{1b}[0m\n"), "\u{1b}[31m█████ ▒▒▒░░░\u{1b}[0m\n");
        assert_eq!(fit("| 日本語日本語日本語"), "| 日本語日本\n  語日本語\n");
    }

    #[test]
    fn text_that_is_too_tall_loses_the_ends_of_its_longest_lines_first() {
        let fit = |rows| Screen { rows, columns: 6 }.fit("\u{1b}[31maaaa bbbb cccc\u{1b}[0m\nNext\n");
        assert_eq!(fit(4), "\u{1b}[31maaaa\n  bbbb\u{1b}[0m\nNext\n");
        assert_eq!(fit(2), "\u{1b}[31maaaa\u{1b}[0m\n");
    }
}
