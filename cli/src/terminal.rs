//! Output to the terminal.

use std::io::{self, BufRead as _, ErrorKind, Write};

use anyhow::Context as _;
use orch_failure::ErrorChain;

/// Writes to standard output. If its reader has gone, as in `orch job status | head -1`, the process exits.
pub(crate) fn out(text: impl AsRef<[u8]>) {
    exit_on_error(write(io::stdout().lock(), text.as_ref()));
}

/// Writes a line to standard output.
pub(crate) fn line(text: impl AsRef<str>) {
    out(format!("{}\n", text.as_ref()));
}

/// Writes a line to standard error.
pub(crate) fn err(text: impl AsRef<str>) {
    exit_on_error(write(io::stderr().lock(), format!("{}\n", text.as_ref()).as_bytes()));
}

/// Writes bytes to standard error.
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
