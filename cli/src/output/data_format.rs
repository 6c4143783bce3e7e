//! The flags `-json` and `-t`, which print a command's result for scripts.

use anyhow::Context as _;
use serde::Serialize;

use super::to_json;

#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct DataFormat {
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// Print the result with a Go template, which sees the fields of -json
    #[arg(short = 't', value_name = "template", value_parser = parse_template, conflicts_with = "json")]
    template: Option<String>,
}

impl DataFormat {
    /// Whether one of the flags is set.
    pub(crate) const fn is_requested(&self) -> bool {
        self.json || self.template.is_some()
    }

    pub(crate) const fn has_template(&self) -> bool {
        self.template.is_some()
    }

    /// Renders `value` with the template, or else as JSON.
    pub(crate) fn render(&self, value: &impl Serialize) -> anyhow::Result<String> {
        apply_template(self.template.as_deref(), to_json(value)?)
    }
}

/// Formats a JSON text with a template, if there is one.
pub(crate) fn apply_template(template: Option<&str>, json: String) -> anyhow::Result<String> {
    let Some(template) = template else { return Ok(json) };
    crate::terminal::yield_to_template();
    let document = serde_json::from_str(&json).context("cannot pass the result to the template")?;
    let text = orch_go_template::format_document(template, document)?;
    Ok(format!("{}\n", String::from_utf8_lossy(&text)))
}

/// Checks the value of a flag, so that a mistake does not cost the secret that a command has just created.
pub(crate) fn parse_template(text: &str) -> Result<String, String> {
    orch_go_template::check_document_template(text).map(|()| text.to_owned()).map_err(|error| error.cause)
}
