//! `orch notify …`.

use std::io::Read as _;

use anyhow::{Context as _, bail};
use clap::{Subcommand, ValueEnum};
use orch_api::client::QueryOptions;
use orch_api::notify::{Notifier, NotifierFormat, NotifierRequest, NotifierScope};
use orch_model::Nanos;
use orch_model::ids::Secret;
use orch_model::notify::MAX_URL_BYTES;

use super::key_value;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Table, ago, duration_with_days, time};
use crate::{retry, terminal};

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum NotifyCommand {
    /// Add a notifier, or replace its settings
    Add(AddArgs),
    /// List the notifiers, and whether their messages arrive
    List(ListArgs),
    /// Send a test message; exits with 1 if it is not taken
    Test(NotifierName),
    /// Hold the messages of a notifier back for a while
    Mute(MuteArgs),
    /// Delete a notifier
    Delete(NotifierName),
}

#[derive(Debug, clap::Args)]
pub(crate) struct NotifierName {
    /// Name of the notifier
    name: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    notifier: NotifierName,
    /// Where to post messages; with @file or - it comes from a file or standard input, and stays out of the shell's history
    #[arg(long, value_name = "url", required_unless_present = "heartbeat")]
    url: Option<String>,
    /// Instead of messages, call this URL of a dead man's switch while the cluster has a leader; also @file or -
    #[arg(long, value_name = "url", conflicts_with_all = ["url", "format", "scope", "after", "link", "labels"])]
    heartbeat: Option<String>,
    /// Time between two heartbeats, from 1s to 1h [default: 1m]
    #[arg(long, value_name = "duration", requires = "heartbeat", conflicts_with = "url", value_parser = positive_duration)]
    every: Option<Nanos>,
    /// Add a label to each message; repeatable. `cluster=NAME` names the cluster [default: the beginning of its ID]
    #[arg(long = "label", value_name = "key=value")]
    labels: Vec<String>,
    /// Form of the messages [default: that of a well-known URL, else json]
    #[arg(long, value_name = "format")]
    format: Option<Format>,
    /// Report on its own namespace, or on all namespaces, nodes and servers [default: cluster in the namespace `default`
    /// if the token may, else namespace]
    #[arg(long, value_name = "scope")]
    scope: Option<Scope>,
    /// How long a problem must last before it is reported, from 1s to 1h
    #[arg(long, value_name = "duration", default_value = "1m", value_parser = positive_duration)]
    after: Nanos,
    /// Address of the web UI for the links in messages [default: -address, or the leader's address if that is local]
    #[arg(long, value_name = "url")]
    link: Option<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Format {
    Slack,
    Discord,
    Ntfy,
    Alertmanager,
    Json,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Scope {
    Namespace,
    Cluster,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct MuteArgs {
    #[command(flatten)]
    notifier: NotifierName,
    /// How long, such as 30m or 3d; 0 ends the mute
    #[arg(long = "for", value_name = "duration", default_value = "1h", value_parser = duration_with_days)]
    time: Nanos,
}

fn positive_duration(text: &str) -> Result<Nanos, &'static str> {
    duration_with_days(text).ok().filter(|duration| *duration > Nanos::ZERO).ok_or("it takes a duration from 1s to 1h")
}

pub(crate) async fn run(context: &Context, command: NotifyCommand) -> CommandResult {
    let client = &context.client;
    match command {
        NotifyCommand::Add(args) => add(context, args).await?,
        NotifyCommand::List(args) => list(context, &args).await?,
        NotifyCommand::Test(NotifierName { name }) => {
            let outcome = client.test_notifier(&name).await?;
            if !outcome.error.is_empty() {
                bail!("the test message was not delivered: {}", outcome.error);
            }
            terminal::line("The test message was delivered");
        }
        NotifyCommand::Mute(MuteArgs { notifier: NotifierName { name }, time: length }) => {
            let muted = retry::idempotent_write(async || client.mute_notifier(&name, length.to_std()).await).await?;
            terminal::line(if length == Nanos::ZERO {
                format!("Notifier {name:?} is not muted")
            } else {
                format!(
                    "Notifier {name:?} is muted until {}. What still lasts then is reported",
                    time(muted.muted_until)
                )
            });
        }
        NotifyCommand::Delete(NotifierName { name }) => {
            retry::write(async || client.delete_notifier(&name).await).await?;
            terminal::line(format!("Notifier {name:?} deleted"));
        }
    }
    Ok(SUCCESS)
}

async fn add(context: &Context, args: AddArgs) -> anyhow::Result<()> {
    let name = args.notifier.name;
    // A link to 127.0.0.1 leads nowhere on a phone.
    let is_local = |origin: &String| ["//127.", "//localhost", "//[::1]"].iter().any(|host| origin.contains(host));
    let labels = args.labels.iter().map(|text| key_value("-label", text)).collect::<anyhow::Result<_>>()?;
    let mut request = NotifierRequest {
        url: Secret::new(read_url(args.url.as_deref().or(args.heartbeat.as_deref()).unwrap_or_default())?),
        labels,
        format: args.format.map(|format| match format {
            Format::Slack => NotifierFormat::Slack,
            Format::Discord => NotifierFormat::Discord,
            Format::Ntfy => NotifierFormat::Ntfy,
            Format::Alertmanager => NotifierFormat::Alertmanager,
            Format::Json => NotifierFormat::Json,
        }),
        scope: args.scope.map(|scope| match scope {
            Scope::Namespace => NotifierScope::Namespace,
            Scope::Cluster => NotifierScope::Cluster,
        }),
        after: args.after,
        link: args.link.or_else(|| context.client.origin().filter(|origin| !is_local(origin))).unwrap_or_default(),
    };
    if args.heartbeat.is_some() {
        request.format = Some(NotifierFormat::Heartbeat);
        request.after = args.every.unwrap_or_default();
    }
    let added = retry::idempotent_write(async || context.client.put_notifier(&name, &request).await).await;
    let added = added.context("cannot add the notifier")?;
    let Notifier { origin, format, namespace, after, link, .. } = &added;
    if *format == NotifierFormat::Heartbeat {
        terminal::line(format!("Notifier {name:?} calls {origin} every {after} while the cluster has a leader"));
    } else {
        let covered = match added.scope {
            NotifierScope::Cluster => "the whole cluster".to_owned(),
            NotifierScope::Namespace => format!("the namespace {namespace:?}"),
        };
        terminal::line(format!("Notifier {name:?} reports on {covered} to {origin}, in the format {format}"));
        if is_local(link) {
            terminal::line(format!("Links in its messages lead to {link}; -link names an address for other machines"));
        }
    }
    if added.muted_until.0.0 > 0 {
        terminal::line(format!("It stays muted until {}", time(added.muted_until)));
    }
    terminal::line(format!(
        "Next: {}",
        orch_model::command::command("notify test", &namespace.as_str().into(), &[&name])
    ));
    Ok(())
}

fn read_url(given: &str) -> anyhow::Result<String> {
    let source: Box<dyn std::io::Read> = match given.strip_prefix('@') {
        Some(file) => Box::new(std::fs::File::open(file).with_context(|| format!("cannot read {file}"))?),
        None if given == "-" => Box::new(std::io::stdin()),
        None => return Ok(given.to_owned()),
    };
    let mut text = String::new();
    // The servers refuse what is longer than their limit.
    source.take(2 * MAX_URL_BYTES as u64).read_to_string(&mut text).context("cannot read the URL as UTF-8")?;
    let url = text.trim_start_matches('\u{feff}').trim();
    if url.contains('\n') {
        bail!("the URL must be the only line");
    }
    Ok(url.to_owned())
}

async fn list(context: &Context, args: &ListArgs) -> anyhow::Result<()> {
    let (notifiers, _) = context.client.notifiers(&QueryOptions::default()).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&notifiers)?);
    } else if notifiers.is_empty() {
        terminal::line("No notifiers. To get a message when something breaks: orch notify add -url URL NAME");
    } else {
        let namespace = |text: &str| context.all_namespaces().then(|| text.to_owned());
        let heading = ["Scope", "Format", "Receiver", "Firing", "Last Message", "Status"].map(str::to_owned);
        let mut table = Table::new(["Name".to_owned()].into_iter().chain(namespace("Namespace")).chain(heading));
        for notifier in &notifiers {
            let scope = if notifier.scope == NotifierScope::Cluster { "cluster" } else { "namespace" };
            let delivered = notifier.delivered_at.0.0;
            let cells = [
                scope.to_owned(),
                notifier.format.to_string(),
                notifier.origin.clone(),
                notifier.firing.to_string(),
                match notifier.format {
                    // Only the first heartbeat is recorded.
                    NotifierFormat::Heartbeat if delivered > 0 => format!("every {}", notifier.after),
                    _ if delivered > 0 => ago(delivered),
                    _ => "never".to_owned(),
                },
                status(notifier),
            ];
            table.row([notifier.name.clone()].into_iter().chain(namespace(&notifier.namespace)).chain(cells));
        }
        terminal::out(table.render(context.style));
    }
    Ok(())
}

fn status(notifier: &Notifier) -> String {
    if notifier.muted_until.0.0 > 0 {
        format!("muted until {}", time(notifier.muted_until))
    } else if notifier.error.is_empty() {
        "ok".to_owned()
    } else {
        format!("failing: it {} ({} undelivered)", notifier.error, notifier.undelivered)
    }
}
