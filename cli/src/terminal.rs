//! Output to the terminal.
//!
//! Names and messages come from other users, so text is escaped here. Only logs, files, the output of tasks and of
//! templates, and single values pass unchanged.

use std::io::{self, BufRead as _, ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use orch_failure::ErrorChain;

/// The sequences that `Style` writes.
const COLOURS: [&str; 5] = ["\u{1b}[0m", "\u{1b}[1m", "\u{1b}[31m", "\u{1b}[32m", "\u{1b}[33m"];

static HAS_COLOURS: AtomicBool = AtomicBool::new(false);
static HAS_TEMPLATE: AtomicBool = AtomicBool::new(false);

/// Lets the colours of `Style` pass from now on.
pub(crate) fn allow_colours() {
    HAS_COLOURS.store(true, Ordering::Relaxed);
}

/// Leaves standard output unchanged from now on, because the user's template makes it.
pub(crate) fn yield_to_template() {
    HAS_TEMPLATE.store(true, Ordering::Relaxed);
}

/// Writes text to standard output. If its reader has gone, as in `orch job status | head -1`, the process exits.
pub(crate) fn out(text: impl AsRef<str>) {
    if HAS_TEMPLATE.load(Ordering::Relaxed) { raw(text.as_ref()) } else { raw(escaped(text.as_ref())) }
}

/// Like [`out`], without escaping.
pub(crate) fn raw(bytes: impl AsRef<[u8]>) {
    exit_on_error(write(io::stdout().lock(), bytes.as_ref()));
}

/// Writes a line to standard output.
pub(crate) fn line(text: impl AsRef<str>) {
    out(format!("{}\n", text.as_ref()));
}

/// Writes a line to standard error.
pub(crate) fn err(text: impl AsRef<str>) {
    err_bytes(format!("{}\n", escaped(text.as_ref())).as_bytes());
}

/// Text that cannot command the terminal, for output that moves the cursor and so goes through [`raw`].
pub(crate) fn escaped(text: &str) -> String {
    escape(text, if HAS_COLOURS.load(Ordering::Relaxed) { &COLOURS } else { &[] })
}

/// Writes control characters as escapes, except line ends, tabs, and escapes that begin one of the `allowed` sequences.
fn escape(text: &str, allowed: &[&str]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, letter) in text.char_indices() {
        let begins = |sequence: &&str| text[at..].starts_with(*sequence);
        if !letter.is_control() || ["\n", "\r\n", "\t"].iter().chain(allowed).any(begins) {
            escaped.push(letter);
        } else if letter < ' ' {
            escaped.extend(letter.escape_default());
        } else {
            // JSON has these unescaped in its strings. In this form they keep their value.
            escaped.push_str(&format!("\\u{:04x}", u32::from(letter)));
        }
    }
    escaped
}

/// Writes bytes to standard error, without escaping.
pub(crate) fn err_bytes(bytes: &[u8]) {
    exit_on_error(write(io::stderr().lock(), bytes));
}

/// Asks a question, which only `y` and `yes` affirm.
pub(crate) fn confirm(question: &str) -> anyhow::Result<bool> {
    out(format!("==> {question} [y/N] "));
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line).context("cannot read standard input")?;
    Ok(matches!(line.trim(), "y" | "Y" | "yes"))
}

/// An error and its causes in one line.
pub(crate) fn describe(error: &anyhow::Error) -> String {
    ErrorChain(error.as_ref()).to_string()
}

fn write(mut to: impl Write, bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes)?;
    to.flush()
}

#[expect(
    clippy::disallowed_methods,
    reason = "a command that cannot print has nothing left to do, and nothing to clean up"
)]
fn exit_on_error(result: io::Result<()>) {
    match result {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => std::process::exit(0),
        // Such as a full disk behind a redirect. The exit code is the only place left to report it.
        Err(_) => std::process::exit(1),
        Ok(()) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_command_the_terminal() {
        let text = "a\u{1b}]0;title\u{7}\rb\u{1b}[8m\u{1b}[1m\tä\r\n";
        assert_eq!(escape(text, &[]), "a\\u{1b}]0;title\\u{7}\\rb\\u{1b}[8m\\u{1b}[1m\tä\r\n");
    }

    #[test]
    fn colours_and_the_values_of_json_pass() {
        let style = crate::output::Style::Coloured;
        let coloured = [style.bold("a"), style.red("b"), style.green("c"), style.yellow("d")].concat();
        assert_eq!(escape(&coloured, &COLOURS), coloured);
        let value = "\u{1b}\u{7f}\u{9b}\\";
        let json = escape(&crate::output::to_json(&value).unwrap(), &[]);
        assert!(!json.trim_end().contains(char::is_control));
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), value);
    }

    #[tokio::test]
    async fn the_error_for_an_unreachable_agent_names_its_address_and_the_setting() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        drop(listener);
        let config = orch_api::Config { address: address.to_string().parse().unwrap(), ..orch_api::Config::default() };
        let error = orch_api::Client::new(config).leader().await.unwrap_err();
        assert_eq!(
            describe(&error.into()),
            format!(
                "cannot reach an agent at http://{address}: Connection refused (os error 111) (is it running? set ORCH_ADDR \
                 or -address)"
            )
        );
    }
}
