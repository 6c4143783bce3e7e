//! Raw mode and size of the user's terminal.

use std::io;

use anyhow::Context as _;
use orch_api::TtySize;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};

/// A terminal in raw mode, which passes on each key as it is pressed. Dropping this restores the old settings.
#[derive(Debug)]
pub(crate) struct RawMode {
    original: Termios,
}

impl RawMode {
    /// Puts the terminal of standard input into raw mode.
    pub(crate) fn enter() -> anyhow::Result<Self> {
        Self::with(Termios::make_raw)
    }

    /// Passes on keys at once and without an echo, but leaves output and Ctrl+C as they are.
    pub(crate) fn for_keys() -> anyhow::Result<Self> {
        Self::with(|settings| settings.local_modes -= LocalModes::ICANON | LocalModes::ECHO)
    }

    fn with(change: fn(&mut Termios)) -> anyhow::Result<Self> {
        let original = tcgetattr(io::stdin()).context("cannot read the terminal's settings")?;
        let mut raw = original.clone();
        change(&mut raw);
        tcsetattr(io::stdin(), OptionalActions::Now, &raw).context("cannot change the terminal's settings")?;
        Ok(Self { original })
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // Fails only if the terminal has been closed.
        let _closed = tcsetattr(io::stdin(), OptionalActions::Drain, &self.original);
    }
}

/// The size of the terminal; `None` without a terminal.
pub(crate) fn size() -> Option<TtySize> {
    let size = tcgetwinsize(io::stdout()).or_else(|_| tcgetwinsize(io::stdin())).ok()?;
    let height = i64::from(size.ws_row);
    let width = i64::from(size.ws_col);
    (height > 0 && width > 0).then_some(TtySize { height, width })
}
