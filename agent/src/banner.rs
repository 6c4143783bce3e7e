//! Messages on standard output while the agent starts.

use std::fmt::Write as _;
use std::io::{self, Write as _};

use super::parts::AgentParts;
use crate::VERSION;

/// Prints the configuration files that were read.
pub(super) fn loaded(config: &orch_config::Agent) {
    if config.files.is_empty() {
        print("==> No configuration files loaded\n");
    } else {
        let files: Vec<String> = config.files.iter().map(|file| file.display().to_string()).collect();
        print(&format!("==> Loaded configuration from {}\n", files.join(", ")));
    }
    print("==> Starting orch agent...\n");
}

/// Prints the main settings of the running agent.
pub(super) fn started(config: &orch_config::Agent, parts: &AgentParts) {
    let scheme = if config.http.https.as_ref().is_some_and(|https| https.is_required) { "https" } else { "http" };
    let mut lines = vec![
        ("Version", VERSION.to_owned()),
        ("Region", format!("{} (DC: {})", config.region, config.datacenter)),
        ("Name", config.name.clone()),
        ("Server", parts.rpc_addr().is_some().to_string()),
        ("Client", parts.node_id().is_some().to_string()),
        ("HTTP", parts.http_addrs().iter().map(|addr| format!("{scheme}://{addr}")).collect::<Vec<_>>().join(", ")),
        ("Log Level", config.logging.level.as_str().to_uppercase()),
        ("Data Dir", config.data_dir.display().to_string()),
    ];
    if let Some(rpc) = parts.rpc_addr() {
        lines.push(("RPC", rpc.to_string()));
    }
    if let Some(node) = parts.node_id() {
        lines.push(("Node ID", node.to_string()));
    }
    lines.sort_unstable();
    print(&render(&lines));
}

/// Writes a line to standard error, whatever the level and format of the log.
pub(super) fn alert(text: &str) {
    drop(writeln!(io::stderr(), "==> {text}"));
}

/// Writes to standard output and ignores errors: an agent keeps running without its terminal.
fn print(text: &str) {
    let mut out = io::stdout().lock();
    drop(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
}

fn render(lines: &[(&str, String)]) -> String {
    let mut text = "==> orch agent configuration:\n\n".to_owned();
    for (key, value) in lines {
        let _infallible = writeln!(text, "{key:>20}: {value}");
    }
    text.push_str("\n==> orch agent started! Log data will stream in below:\n\n");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_aligned_at_the_colon() {
        let text = render(&[("HTTP", "http://127.0.0.1:4646".into()), ("Log Level", "INFO".into())]);
        assert_eq!(
            text,
            "==> orch agent configuration:\n\n                HTTP: http://127.0.0.1:4646\n           Log Level: INFO\n\n\
             ==> orch agent started! Log data will stream in below:\n\n"
        );
    }
}
