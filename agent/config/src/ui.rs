//! Builds the settings of the web UI.

use orch_http::{UiLabel, UiSettings, base_path};

use crate::merged::MergedSettings;

const DIRECTIVES: [&str; 7] =
    ["connect-src", "default-src", "form-action", "frame-ancestors", "img-src", "script-src", "style-src"];

pub(crate) fn build(merged: &mut MergedSettings) -> UiSettings {
    let base_path = base_path(merged.text("ui.base_path").unwrap_or_default()).unwrap_or_else(|| {
        merged.reject("ui.base_path", "must be a path such as \"/orch\", of letters, digits and `-._~`");
        String::new()
    });
    let text = |key: &str| merged.text(key).unwrap_or_default().to_owned();
    let links = [("Consul", text("ui.consul.ui_url")), ("Vault", text("ui.vault.ui_url"))];
    let sources = |directive: &'static str| {
        let given = merged.list(&format!("ui.content_security_policy.{}", directive.replace('-', "_")));
        // A header has no line breaks, and the browser splits sources at white space anyway.
        let sources: Vec<String> =
            given.iter().flat_map(|source| source.split_whitespace()).map(str::to_owned).collect();
        (!sources.is_empty()).then_some((directive, sources))
    };
    UiSettings {
        is_disabled: merged.bool("ui.enabled") == Some(false),
        is_read_only: merged.bool("ui.read_only").unwrap_or(false),
        base_path,
        label: UiLabel {
            text: text("ui.label.text"),
            background_color: text("ui.label.background_color"),
            text_color: text("ui.label.text_color"),
        },
        links: links.into_iter().filter(|(_, address)| !address.is_empty()).collect(),
        policy: DIRECTIVES.into_iter().filter_map(sources).collect(),
        ..UiSettings::default()
    }
}
