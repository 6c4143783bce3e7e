//! Keys of the `ingress` block.

use super::{BlockLabel, Kind, Section, SectionContents, keys, supported};

pub(super) const SECTIONS: &[Section] = &[
    keys(
        "server.acme",
        &[
            supported(
                "directory",
                Kind::Text,
                "The certificate authority for [services](ingress.md#certificates), the URL of its directory; default Let's \
                 Encrypt. The block itself has the leader get certificates",
            ),
            supported(
                "email",
                Kind::Text,
                "The contact of the account. Let's Encrypt sends no mail about expiry: add a notifier for that",
            ),
            supported("ca_file", Kind::Text, "Certificate of a private authority, a PEM file"),
            supported(
                "eab_key_id",
                Kind::Text,
                "External account binding, which some authorities require: the key ID from your account there",
            ),
            supported("eab_hmac_key", Kind::Text, "The HMAC key of that binding, in base64"),
            supported(
                "challenge",
                Kind::Text,
                "How the authority checks host names: `http-01` at port 80 (default), `tls-alpn-01` at port 443, or `dns-01`",
            ),
            supported(
                "dns_hook",
                Kind::Text,
                "Program for `dns-01`, called with `set NAME VALUE` and `delete NAME VALUE` for TXT records",
            ),
            supported(
                "domains",
                Kind::List,
                "Domains for which certificates are issued; default all that services name",
            ),
        ],
    ),
    keys(
        "ingress",
        &[
            supported(
                "default_rule",
                Kind::Text,
                "Rule of services that ask for ingress without one, such as ``Host(`{{ .Name }}.example.com`)``; default none. \
                 The block itself makes this client bring requests from outside to [services](ingress.md)",
            ),
            supported(
                "trusted_proxies",
                Kind::List,
                "Networks of proxies in front of this node, such as `[\"10.0.0.0/8\"]`: their `X-Forwarded-*` headers and PROXY \
                 protocol tell who the client is",
            ),
            supported(
                "access_log",
                Kind::Bool,
                "Write a line for each request to the log of the proxy; default `false`",
            ),
            supported(
                "threads",
                Kind::Int,
                "Threads of the proxy; default half as many as there are cores. Use all on a node that does nothing else",
            ),
        ],
    ),
    Section {
        path: "ingress.middleware",
        label: BlockLabel::Name,
        contents: SectionContents::Keys(&[supported(
            "options",
            Kind::List,
            "Settings of a middleware that tags can name, as in tags after `traefik.http.middlewares.NAME.`: for example \
             `[\"basicauth.users=ann:$apr1$...\"]`",
        )]),
    },
    Section {
        path: "ingress.servers_transport",
        label: BlockLabel::Name,
        contents: SectionContents::Keys(&[
            supported(
                "ca_file",
                Kind::Text,
                "CAs of the certificates of [instances that speak HTTPS](ingress.md#https-to-instances), a PEM file; default \
                 those of the system",
            ),
            supported(
                "server_name",
                Kind::Text,
                "Name that instances are asked for, and that their certificates must have; default their IP address",
            ),
            supported("insecure_skip_verify", Kind::Bool, "Accept any certificate; default `false`"),
        ]),
    },
    Section {
        path: "ingress.entrypoint",
        label: BlockLabel::Name,
        contents: SectionContents::Keys(&[
            supported(
                "address",
                Kind::Text,
                "Address and port for requests, such as `:443`, or `:53/udp`. Without any such block: `web` at `:80`, `websecure` \
                 at `:443`",
            ),
            supported("tls", Kind::Bool, "Whether connections are encrypted; default `true` for `websecure`"),
            supported(
                "cert_file",
                Kind::Text,
                "Certificate for names that have no other, a PEM file; default one that the proxy signs itself",
            ),
            supported("key_file", Kind::Text, "Its private key"),
        ]),
    },
];
