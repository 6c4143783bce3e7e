//! Files in the task's directory: `template` and `artifact` blocks.

use orch_model::job::{ChangeScript, TaskArtifact, Template, WaitConfig};
use orch_model::time::Nanos;

use super::{Body, Or, Required, block};

block!(
    Template {
        source_path: "source",
        dest_path: "destination",
        envvars: "env",
        perms: Or("perms", "0644"),
        uid: "uid",
        gid: "gid",
        left_delim: "left_delimiter",
        right_delim: "right_delimiter",
        err_missing_key: "error_on_missing_key",
        once: "once",
        change_mode: Or("change_mode", "restart"),
        change_signal: "change_signal",
        splay: Or("splay", Nanos::from_secs(5)),
        vault_grace: "vault_grace",
        embedded_tmpl: "data",
        change_script: "change_script",
        wait: "wait"
    },
    // Servers find them.
    no_key = [variable_indexes],
    then = warn_of_vault_grace
);

fn warn_of_vault_grace(_: &mut Template, body: &mut Body<'_, '_>) {
    if body.has("vault_grace") {
        body.warn("vault_grace", "`vault_grace` is deprecated and has no effect");
    }
}

block!(ChangeScript {
    command: Required("command"),
    args: "args",
    timeout: Or("timeout", Nanos::from_secs(5)),
    fail_on_error: Required("fail_on_error"),
    run_on_first_render: "run_on_first_render"
});

block!(WaitConfig { min: "min", max: "max" });

block!(TaskArtifact {
    getter_source: "source",
    relative_dest: "destination",
    getter_mode: "mode",
    getter_insecure: "insecure",
    chown: "chown",
    getter_options: "options",
    getter_headers: "headers"
});
