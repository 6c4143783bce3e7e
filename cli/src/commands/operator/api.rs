//! `orch operator api`.

use std::io::{IsTerminal as _, Read as _};

use anyhow::Context as _;
use http::{HeaderName, HeaderValue};

use crate::context::Context;
use crate::env::env;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct OperatorApiArgs {
    /// Path and query, such as /v1/jobs?prefix=a
    path: String,
    /// HTTP method [default: GET, or POST with a body on standard input]
    #[arg(short = 'X', value_name = "method")]
    method: Option<http::Method>,
    /// Further header; repeatable
    #[arg(short = 'H', value_name = "name: value", value_parser = parse_header)]
    headers: Vec<(HeaderName, HeaderValue)>,
    /// Print the request as a command of curl, and send nothing
    #[arg(long)]
    dryrun: bool,
    /// Filter expression to add to the query
    #[arg(long, value_name = "expression")]
    filter: Option<String>,
    /// Print status and headers on standard error
    #[arg(long)]
    verbose: bool,
}

fn parse_header(text: &str) -> Result<(HeaderName, HeaderValue), &'static str> {
    let parsed = text.split_once(':').and_then(|(name, value)| name.trim().parse().ok().zip(value.trim().parse().ok()));
    parsed.ok_or("must be a header such as 'Accept: text/plain'")
}

pub(super) async fn run(context: &Context, args: OperatorApiArgs) -> CommandResult {
    let with_body = !std::io::stdin().is_terminal() && args.method != Some(http::Method::GET);
    let mut body = Vec::new();
    if with_body {
        std::io::stdin().read_to_end(&mut body).context("cannot read the body from standard input")?;
    }
    let method = args.method.clone().unwrap_or(if body.is_empty() { http::Method::GET } else { http::Method::POST });
    let mut path = match args.path.split_once("://") {
        // Scheme and host of a full URL are ignored: -address names the agent.
        Some((_, rest)) => rest.find('/').map_or("/", |slash| &rest[slash..]).to_owned(),
        None if args.path.starts_with('/') => args.path.clone(),
        None => match args.path.split_once('/') {
            Some((host, path)) if host == "localhost" || host.contains([':', '.']) && !host.starts_with('.') => {
                format!("/{path}")
            }
            Some(_) | None => format!("/{}", args.path),
        },
    };
    if let Some(filter) = &args.filter {
        path += if path.contains('?') { "&filter=" } else { "?filter=" };
        path.extend(form_urlencoded::byte_serialize(filter.as_bytes()));
    }
    if args.dryrun {
        terminal::line(curl(context, &args, &method, path, !body.is_empty())?);
        return Ok(SUCCESS);
    }
    let client =
        args.headers.into_iter().fold(context.client.clone(), |client, (name, value)| client.with_header(name, value));
    let body = (!body.is_empty()).then(|| body.into());
    if args.verbose {
        terminal::err(format!("> {method} {path}"));
    }
    let response = client.raw(method, &path, body).await?;
    if args.verbose {
        terminal::err(format!("< {}", response.status));
        for (name, value) in &response.headers {
            terminal::err(format!("< {name}: {}", String::from_utf8_lossy(value.as_bytes())));
        }
    }
    terminal::raw(&response.body);
    Ok(SUCCESS)
}

/// The token is only named, so that the command can be shown to others.
fn curl(
    context: &Context,
    args: &OperatorApiArgs,
    method: &http::Method,
    mut path: String,
    has_body: bool,
) -> anyhow::Result<String> {
    let mut origin = context.client.origin().context("-dryrun needs an -address with http:// or https://")?;
    let config = context.client.config();
    for (name, value) in [("namespace", &config.namespace), ("region", &config.region)] {
        if !value.is_empty() && !path.split(['?', '&']).any(|pair| pair.starts_with(&format!("{name}="))) {
            path = format!("{path}{}{name}=", if path.contains('?') { '&' } else { '?' });
            path.extend(form_urlencoded::byte_serialize(value.as_bytes()));
        }
    }
    let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    let mut parts = vec!["curl".to_owned(), format!("-X {}", quoted(method.as_str()))];
    let header =
        |(name, value): &(HeaderName, HeaderValue)| format!("{name}: {}", String::from_utf8_lossy(value.as_bytes()));
    parts.extend(args.headers.iter().map(|given| format!("-H {}", quoted(&header(given)))));
    if !config.token.is_empty() && args.headers.iter().all(|(name, _)| name != "x-nomad-token") {
        parts.push(r#"-H "X-Nomad-Token: ${ORCH_TOKEN:-$NOMAD_TOKEN}""#.to_owned());
    }
    parts.extend(env("HTTP_AUTH").map(|_| r#"-u "${ORCH_HTTP_AUTH:-$NOMAD_HTTP_AUTH}""#.to_owned()));
    if let Some(address) = origin.strip_prefix("https://").map(str::to_owned) {
        let files = context.https.files(env)?;
        let (certificate, key) = files.identity.unzip();
        let paths = [
            ("--cacert", files.authorities),
            ("--capath", files.authority_dir),
            ("--cert", certificate),
            ("--key", key),
        ];
        parts.extend(
            paths.into_iter().filter_map(|(flag, path)| Some(format!("{flag} {}", quoted(&path?.to_string_lossy())))),
        );
        parts.extend(files.skip_verify.then(|| "--insecure".to_owned()));
        if let Some(name) = context.https.server_name(env) {
            parts.push(format!("--connect-to {}", quoted(&format!("::{address}"))));
            origin = format!("https://{name}");
        }
    }
    parts.extend(has_body.then(|| "--data-binary @-".to_owned()));
    parts.push(quoted(&format!("{origin}{path}")));
    Ok(parts.join(" \\\n  "))
}
