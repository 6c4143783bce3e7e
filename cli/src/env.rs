//! Environment variables of the commands.

/// [`env()`] or [`orch_env`].
pub(crate) type EnvLookup = fn(&str) -> Option<String>;

/// The environment variable `ORCH_<name>`, else `NOMAD_<name>`; `None` if both are unset or empty.
pub(crate) fn env(name: &str) -> Option<String> {
    orch_env(name).or_else(|| read("NOMAD", name))
}

/// The environment variable `ORCH_<name>` alone, for commands that talk to Nomad as well.
pub(crate) fn orch_env(name: &str) -> Option<String> {
    read("ORCH", name)
}

/// The environment variable `VAULT_<name>`, else `BAO_<name>`, which the tools of Vault and OpenBao read.
pub(crate) fn vault_env(name: &str) -> Option<String> {
    read("VAULT", name).or_else(|| read("BAO", name))
}

/// The environment variable `AWS_<name>`.
pub(crate) fn aws_env(name: &str) -> Option<String> {
    read("AWS", name)
}

/// The environment variable `CONSUL_<name>`.
pub(crate) fn consul_env(name: &str) -> Option<String> {
    read("CONSUL", name)
}

#[expect(clippy::disallowed_methods, reason = "the one place where commands read their environment variables")]
fn read(prefix: &str, name: &str) -> Option<String> {
    std::env::var(format!("{prefix}_{name}")).ok().filter(|value| !value.is_empty())
}

pub(crate) fn env_flag(name: &str) -> bool {
    is_true(env(name))
}

pub(crate) fn is_true(variable: Option<String>) -> bool {
    variable.is_some_and(|value| !matches!(value.as_str(), "0" | "false"))
}

/// Whether the program was started under the name `nomad`, to stand in for it.
pub(crate) fn is_called_nomad() -> bool {
    std::env::args_os().next().is_some_and(|program| std::path::Path::new(&program).ends_with("nomad"))
}
