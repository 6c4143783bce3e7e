//! Runs the program that sets the DNS records for a CA's DNS-01 challenges.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use orch_api::ingress::ChallengeAnswer;
use tokio::process::Command;
use tokio::time::timeout;

use crate::Error;

/// Time for one record, until name servers answer with it.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Runs `HOOK ACTION NAME VALUE` for each record.
pub(crate) async fn run(hook: &Path, action: &str, records: &[ChallengeAnswer]) -> Result<(), Error> {
    for ChallengeAnswer { host, answer, .. } in records {
        let name = format!("_acme-challenge.{}", host.trim_start_matches("*."));
        let mut command = Command::new(hook);
        command.args([action, &name, answer]).stdin(Stdio::null()).kill_on_drop(true);
        let failed = |problem: String| Error::DnsHook(format!("{} {action} {name}: {problem}", hook.display()));
        let output = timeout(TIMEOUT, command.output()).await.map_err(|_| failed("took too long".to_owned()))?;
        let output = output.map_err(|error| failed(error.to_string()))?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            return Err(failed(format!("{}: {said}", output.status)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_hook_gets_the_record_and_its_error_is_passed_on() {
        let record =
            ChallengeAnswer { host: "*.a.example".into(), answer: "value".into(), ..ChallengeAnswer::default() };
        run(Path::new("/bin/true"), "set", std::slice::from_ref(&record)).await.unwrap();
        // `ls` names the first argument that it does not find.
        let error = run(Path::new("/bin/ls"), "/missing", &[record]).await.unwrap_err().to_string();
        assert!(error.contains("/missing") && error.contains("_acme-challenge.a.example"), "{error}");
    }
}
