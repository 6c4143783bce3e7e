//! Keys of the `vault` blocks.

use super::{BlockLabel, Kind, Section, SectionContents, ignored, keys, supported};

const BY_IDENTITY: &str = "tasks log in with their identities";

pub(super) const SECTIONS: &[Section] = &[
    Section {
        path: "vault",
        label: BlockLabel::OptionalName,
        contents: SectionContents::Keys(&[
            supported("enabled", Kind::Bool, "Let tasks use this [Vault](vault.md) or OpenBao; default `false`"),
            supported("name", Kind::Text, "Name of the cluster in jobs, if the block has no label; default `default`"),
            supported("address", Kind::Text, "Clients: URL of its API; default `https://127.0.0.1:8200`"),
            supported(
                "jwt_auth_backend_path",
                Kind::Text,
                "Clients: path of the auth method at which tasks log in; default `jwt-nomad`",
            ),
            supported(
                "create_from_role",
                Kind::Text,
                "Clients: role of tasks that name none; default that of the auth method",
            ),
            supported("namespace", Kind::Text, "Clients: namespace of tasks that name none"),
            supported(
                "ca_file",
                Kind::Text,
                "Clients: file with the authorities of its certificate; default those of the system",
            ),
            supported("ca_path", Kind::Text, "Clients: directory of such files"),
            supported("cert_file", Kind::Text, "Clients: file with a client certificate"),
            supported("key_file", Kind::Text, "Clients: file with its key"),
            supported(
                "tls_server_name",
                Kind::Text,
                "Clients: name in its certificate, if it is not that in `address`",
            ),
            supported("tls_skip_verify", Kind::Bool, "Clients: accept any certificate; default `false`"),
            ignored("token", Kind::Text, BY_IDENTITY),
            ignored("allow_unauthenticated", Kind::Bool, BY_IDENTITY),
            ignored("task_token_ttl", Kind::Duration, BY_IDENTITY),
        ]),
    },
    keys(
        "vault.default_identity",
        &[
            supported(
                "aud",
                Kind::List,
                "Servers: audience of the identities with which tasks log in; default `[\"vault.io\"]`",
            ),
            supported("ttl", Kind::Duration, "Servers: how long they are valid; default `1h`"),
            supported("env", Kind::Bool, "Servers: also set them as `NOMAD_TOKEN_vault_default`; default `false`"),
            supported(
                "file",
                Kind::Bool,
                "Servers: also write them to `secrets/nomad_vault_default.jwt`; default `false`",
            ),
            supported("extra_claims", Kind::Map, "Servers: further claims, such as `{ team = \"${job.meta.team}\" }`"),
        ],
    ),
];
