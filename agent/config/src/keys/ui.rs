//! Keys of the `ui` block.

use super::{Kind, Section, ignored, keys, supported};

pub(super) const SECTIONS: &[Section] = &[
    keys(
        "ui",
        &[
            supported("enabled", Kind::Bool, "Serve the [web UI](ui.md) at `/ui/`; default `true`"),
            supported(
                "read_only",
                Kind::Bool,
                "Hide the controls that change something; default `false`. Only ACLs keep users from changes",
            ),
            supported(
                "base_path",
                Kind::Text,
                "Path under which a proxy serves this agent, such as `/orch`; default: the header `X-Forwarded-Prefix`",
            ),
            ignored("show_cli_hints", Kind::Bool, "commands print no hints about the web UI"),
        ],
    ),
    keys(
        "ui.label",
        &[
            supported("text", Kind::Text, "Name of the cluster on each page and in its title"),
            supported("background_color", Kind::Text, "CSS colour behind the name"),
            supported("text_color", Kind::Text, "CSS colour of the name"),
        ],
    ),
    keys("ui.consul", &[supported("ui_url", Kind::Text, "Address of Consul's pages, for a link")]),
    keys("ui.vault", &[supported("ui_url", Kind::Text, "Address of Vault's pages, for a link")]),
    keys(
        "ui.content_security_policy",
        &[
            supported("connect_src", Kind::List, "Sources of `connect-src`; default `'self'`"),
            supported("default_src", Kind::List, "Sources of `default-src`; default `'none'`"),
            supported("form_action", Kind::List, "Sources of `form-action`; default `'none'`"),
            supported("frame_ancestors", Kind::List, "Sites that may show the pages in a frame; default `'none'`"),
            supported("img_src", Kind::List, "Sources of `img-src`; default `'self'`, `data:` and `blob:`"),
            supported("script_src", Kind::List, "Sources of `script-src`; default `'self'`"),
            supported("style_src", Kind::List, "Sources of `style-src`; default `'self'`"),
        ],
    ),
];
