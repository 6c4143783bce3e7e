//! Advised commands. Each acts on the same cluster, region and namespace as the command that prints it.

use orch_api::client::Error;
use orch_api::why::{AllocReasons, JobReasons, Reason};
use orch_model::command::{command, quoted};

use crate::context::Context;

impl Context {
    /// `orch VERB ARGUMENTS`.
    pub(crate) fn command(&self, verb: &str, arguments: &[impl AsRef<str>]) -> String {
        let flags = self.target_flags();
        let words: Vec<&str> = flags.iter().map(String::as_str).chain(arguments.iter().map(AsRef::as_ref)).collect();
        command(verb, &self.namespace().into(), &words)
    }

    /// The reasons of a job, with commands that reach its cluster.
    pub(crate) async fn job_reasons(&self, id: &str) -> Result<JobReasons, Error> {
        let mut why = self.client.job_reasons(id).await?;
        let of_groups = why.groups.iter_mut().flat_map(|group| group.reasons.iter_mut().chain(&mut group.holds_drain));
        let reasons = of_groups.chain([&mut why.summary]).chain(&mut why.failing_deployment).chain(&mut why.revert);
        self.address_all(reasons, why.cause.as_mut().map(|cause| &mut cause.command));
        Ok(why)
    }

    /// The reasons of an allocation, with commands that reach its cluster.
    pub(crate) async fn allocation_reasons(&self, id: &str) -> Result<AllocReasons, Error> {
        let mut why = self.client.allocation_reasons(id).await?;
        let reasons = why.reasons.iter_mut().chain([&mut why.summary]);
        self.address_all(reasons, why.cause.as_mut().map(|cause| &mut cause.command));
        Ok(why)
    }

    fn address_all<'a>(&self, reasons: impl Iterator<Item = &'a mut Reason>, of_cause: Option<&'a mut String>) {
        let flags = self.target_flags();
        for command in reasons.map(|reason| &mut reason.command).chain(of_cause) {
            *command = addressed(command, &flags);
        }
    }
}

/// A server knows the namespace of its advice, but not how the user has reached it.
fn addressed(command: &str, flags: &[String]) -> String {
    let Some((program, rest)) = command.split_once(' ') else { return command.to_owned() };
    let flags: String = flags.iter().map(|flag| format!(" {}", quoted(flag))).collect();
    format!("{program}{flags} {rest}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_of_a_server_gets_the_flags_that_have_reached_it() {
        assert_eq!(addressed("orch job retry db", &["-region=eu".into()]), "orch -region=eu job retry db");
        assert_eq!(
            [addressed("orch job retry db", &[]), addressed("", &["-region=eu".into()])],
            ["orch job retry db", ""]
        );
    }
}
