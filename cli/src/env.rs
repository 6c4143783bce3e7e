//! Environment variables of the commands.

/// The environment variable `ORCH_<name>`, else `NOMAD_<name>`; `None` if both are unset or empty.
#[expect(clippy::disallowed_methods, reason = "the one place where commands read their environment variables")]
pub(crate) fn env(name: &str) -> Option<String> {
    let read = |prefix: &str| std::env::var(format!("{prefix}_{name}")).ok().filter(|value| !value.is_empty());
    read("ORCH").or_else(|| read("NOMAD"))
}

/// The environment variable `VAULT_<name>`, else `BAO_<name>`, which the tools of Vault and OpenBao read.
#[expect(clippy::disallowed_methods, reason = "the one place where commands read their environment variables")]
pub(crate) fn vault_env(name: &str) -> Option<String> {
    let read = |prefix: &str| std::env::var(format!("{prefix}_{name}")).ok().filter(|value| !value.is_empty());
    read("VAULT").or_else(|| read("BAO"))
}

pub(crate) fn env_flag(name: &str) -> bool {
    env(name).is_some_and(|value| !matches!(value.as_str(), "0" | "false"))
}

/// Whether the program was started under the name `nomad`, to stand in for it.
pub(crate) fn is_called_nomad() -> bool {
    std::env::args_os().next().is_some_and(|program| std::path::Path::new(&program).ends_with("nomad"))
}
