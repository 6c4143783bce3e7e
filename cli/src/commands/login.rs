//! `orch login`.

use anyhow::{Context as _, bail};
use orch_api::acl_login::{AclLoginRequest, AclOidcAuthUrlRequest, AclOidcCompleteAuthRequest};
use orch_api::client::QueryOptions;
use orch_model::ids::Secret;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::acl::print_token;
use crate::context::Context;
use crate::exit::CommandResult;
use crate::output::DataFormat;
use crate::terminal;

/// The path at which the browser comes back.
const CALLBACK: &str = "/oidc/callback";

#[derive(Debug, clap::Args)]
pub(crate) struct LoginArgs {
    /// Name of the auth method; default: the default one
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    method: String,
    /// Its type, if there is a default method of both
    #[arg(long, value_name = "OIDC|JWT")]
    r#type: Option<String>,
    /// Token of a program (JWT); a person logs in with a browser
    #[arg(long, value_name = "token")]
    login_token: Option<String>,
    /// Address on this machine at which the browser comes back
    #[arg(long, value_name = "address", default_value = "localhost:4649")]
    oidc_callback_addr: String,
    #[command(flatten)]
    format: DataFormat,
}

pub(crate) async fn run(context: &Context, args: LoginArgs) -> CommandResult {
    let kind = match &args.r#type {
        Some(kind) => kind.clone(),
        None => kind_of(context, &args).await?,
    };
    let token = match (kind.to_uppercase().as_str(), args.login_token) {
        ("JWT", Some(token)) => {
            let request = AclLoginRequest { auth_method_name: args.method, login_token: Secret::new(token) };
            context.client.acl_login(&request).await?
        }
        ("JWT", None) => bail!("this auth method is for programs: pass their token with -login-token"),
        ("OIDC", Some(_)) => {
            bail!("this auth method is for people, who log in with a browser: name another with -method")
        }
        ("OIDC", None) => with_browser(context, args.method, &args.oidc_callback_addr).await?,
        (other, _) => bail!("the type must be OIDC or JWT, not {other:?}"),
    };
    if !args.format.is_requested() {
        terminal::line("Successfully logged in. Use the secret ID as ORCH_TOKEN:\n");
    }
    print_token(context, &token, &args.format)
}

/// The type of the method that the flags mean.
async fn kind_of(context: &Context, args: &LoginArgs) -> anyhow::Result<String> {
    let (methods, _) = context.client.acl_auth_methods(&QueryOptions::default()).await?;
    let is_wanted =
        |name: &str, is_default: bool| if args.method.is_empty() { is_default } else { name == args.method };
    let found: Vec<_> = methods.into_iter().filter(|method| is_wanted(&method.name, method.default)).collect();
    match &found[..] {
        [one] => Ok(one.r#type.clone()),
        [] if args.method.is_empty() => bail!("there is no default auth method: name one with -method"),
        [] => bail!("auth method {:?} not found", args.method),
        _ => Ok(if args.login_token.is_some() { "JWT" } else { "OIDC" }.to_owned()),
    }
}

async fn with_browser(context: &Context, method: String, address: &str) -> anyhow::Result<orch_api::acl::AclToken> {
    let listener = TcpListener::bind(address).await;
    let listener =
        listener.with_context(|| format!("cannot listen on {address}, where the browser would come back"))?;
    let redirect_uri = format!("http://{address}{CALLBACK}");
    let client_nonce = Secret::new(uuid::Uuid::new_v4().to_string());
    let begin = AclOidcAuthUrlRequest {
        auth_method_name: method.clone(),
        redirect_uri: redirect_uri.clone(),
        client_nonce: client_nonce.clone(),
    };
    let begun = context.client.acl_oidc_auth_url(&begin).await?;
    terminal::line(format!("Open this address in your browser to log in:\n\n    {}\n", begun.auth_url));
    let answer = wait_for_browser(&listener).await?;
    let value =
        |name: &str| answer.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone()).unwrap_or_default();
    if !value("error").is_empty() {
        bail!("the identity provider refuses the login: {} {}", value("error"), value("error_description"));
    }
    let complete = AclOidcCompleteAuthRequest {
        auth_method_name: method,
        client_nonce,
        state: value("state"),
        code: Secret::new(value("code")),
        iss: value("iss"),
        redirect_uri,
    };
    Ok(context.client.acl_oidc_complete_auth(&complete).await?)
}

/// The parameters with which the browser comes back.
async fn wait_for_browser(listener: &TcpListener) -> anyhow::Result<Vec<(String, String)>> {
    loop {
        let (stream, _) = listener.accept().await?;
        let mut stream = BufReader::new(stream);
        let mut line = String::new();
        // Browsers also open connections that they do not use, and ask for an icon.
        if stream.read_line(&mut line).await.is_err() {
            continue;
        }
        let target = line.split(' ').nth(1).unwrap_or_default();
        let query = target.strip_prefix(CALLBACK).and_then(|rest| rest.strip_prefix('?'));
        let (status, text) = match query {
            Some(_) => ("200 OK", "You can close this window and return to the terminal."),
            None => ("404 Not Found", "There is nothing here."),
        };
        let length = text.len();
        let answer = format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{text}"
        );
        let _browser_gone = stream.get_mut().write_all(answer.as_bytes()).await;
        if let Some(query) = query {
            return Ok(form_urlencoded::parse(query.as_bytes()).into_owned().collect());
        }
    }
}
