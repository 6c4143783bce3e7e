//! The receivers of notifiers: which URLs are taken, and sending to them.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderMap, RETRY_AFTER, USER_AGENT};
use orch_http::control::CheckedReceiver;
use orch_http_client::{AddressGuard, Proxy, Url, cause};
use orch_model::Timestamp;
use orch_model::gitops::is_link_local;
use orch_model::notify::{MAX_URL_BYTES, Notifier, NotifierFormat};
use orch_notify::{Message, Sender};
use orch_state::State;

use crate::consensus::MemberStatus;
use crate::keyring::Keyring;

const TIMEOUT: Duration = Duration::from_secs(10);
const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(3600);
const ALERTMANAGER_PATH: &str = "/api/v2/alerts";

/// Characters of a receiver's answer that `notify test` shows.
const MAX_ANSWER_CHARS: usize = 200;

/// Why a message was not delivered.
#[derive(Debug)]
pub(crate) struct DeliveryError {
    /// The rest of a sentence about the receiver. It has no part of the URL, so it may be stored and shown.
    pub(crate) reason: String,
    /// The beginning of the receiver's answer.
    pub(crate) answer: String,
    /// The pause that the receiver asks for; zero if it names none.
    pub(crate) retry_after: Duration,
    /// Whether the receiver forbids another attempt with this URL.
    pub(crate) is_final: bool,
}

impl From<String> for DeliveryError {
    fn from(reason: String) -> Self {
        Self { reason, answer: String::new(), retry_after: Duration::ZERO, is_final: false }
    }
}

pub(crate) fn sender<'a>(state: &State, region: &'a str) -> Sender<'a> {
    Sender { cluster: state.meta().cluster_id.unwrap_or_default(), region }
}

/// Decides which addresses a notifier may reach.
pub(crate) fn guard(is_of_operator: bool, state: &State, members: &[MemberStatus]) -> AddressGuard {
    if is_of_operator {
        return AddressGuard::new(Arc::new(|address| is_link_local(address).then_some("is link-local")));
    }
    // Machines that are rented one by one have public addresses, and trust each other by them.
    let of_servers = members.iter().flat_map(|status| [&status.member.rpc_addr, &status.member.http_addr]);
    let mut machines: BTreeSet<IpAddr> =
        of_servers.filter_map(|address| Some(address.parse::<SocketAddr>().ok()?.ip())).collect();
    for node in state.nodes() {
        let addresses = node.described.resources.networks.iter().flat_map(|network| &network.addresses);
        machines.extend(addresses.filter_map(|address| address.address.parse::<IpAddr>().ok()));
    }
    AddressGuard::new(Arc::new(move |address| {
        // Only an address of this machine can be bound.
        let is_inside = !is_public(address) || machines.contains(&address) || UdpSocket::bind((address, 0)).is_ok();
        is_inside.then_some("is private or belongs to the cluster, and such a notifier needs a management token")
    }))
}

fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => !matches!(
            address.octets(),
            [0 | 10 | 127 | 224.., ..]
                | [100, 64..=127, ..]
                | [169, 254, ..]
                | [172, 16..=31, ..]
                | [192, 168, ..]
                | [192, 0, 0, _]
                | [198, 18..=19, ..]
                // Azure's host agent.
                | [168, 63, 129, 16]
        ),
        // Teredo and 6to4 lead to addresses of IPv4.
        IpAddr::V6(address) => match address.segments() {
            [0x2001, 0, ..] | [0x2002, ..] => false,
            [first, ..] => (0x2000..0x4000).contains(&first),
        },
    }
}

/// Reads the URL of a new notifier. No error quotes it.
pub(crate) fn check(
    url: &str,
    format: Option<NotifierFormat>,
    guard: &AddressGuard,
) -> Result<CheckedReceiver, String> {
    let malformed = || format!("the URL must begin with https:// or http://, and have at most {MAX_URL_BYTES} bytes");
    let url = Some(url.trim()).filter(|url| url.len() <= MAX_URL_BYTES).ok_or_else(malformed)?;
    let url = orch_http_client::parse_url(url).map_err(|_| malformed())?;
    guard.check(&url).map_err(|refusal| format!("the URL is refused: {refusal}"))?;
    let format = format.unwrap_or_else(|| likely_format(&url));
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_topic = |topic: &str| (1..=64).contains(&topic.len()) && topic.bytes().all(is_plain);
    if format == NotifierFormat::Ntfy && !is_topic(topic(&url)) {
        let rule = "of up to 64 letters, digits, `-` and `_`";
        return Err(format!("the URL of ntfy must end in a topic {rule}, such as https://ntfy.sh/my-topic"));
    }
    Ok(CheckedReceiver { origin: url.origin().ascii_serialization(), url: url.into(), format })
}

fn likely_format(url: &Url) -> NotifierFormat {
    let host = url.host_str().unwrap_or_default();
    let is_discord =
        ["discord.com", "discordapp.com"].iter().any(|domain| host == *domain || host.ends_with(&format!(".{domain}")));
    if host == "hooks.slack.com" || is_discord && url.path().ends_with("/slack") {
        NotifierFormat::Slack
    } else if is_discord {
        NotifierFormat::Discord
    } else if host.starts_with("ntfy.") {
        NotifierFormat::Ntfy
    } else if url.path().ends_with(ALERTMANAGER_PATH) {
        NotifierFormat::Alertmanager
    } else {
        NotifierFormat::Json
    }
}

fn topic(url: &Url) -> &str {
    url.path().trim_end_matches('/').rsplit('/').next().unwrap_or_default()
}

/// The URL that takes the JSON of `format`.
fn endpoint(url: &Url, format: NotifierFormat) -> Url {
    let path = url.path().trim_end_matches('/');
    let mut endpoint = url.clone();
    match format {
        NotifierFormat::Ntfy => endpoint.set_path(path.strip_suffix(topic(url)).unwrap_or(path)),
        NotifierFormat::Alertmanager => {
            endpoint.set_path(&format!("{}{ALERTMANAGER_PATH}", path.trim_end_matches(ALERTMANAGER_PATH)));
        }
        NotifierFormat::Discord => {
            // Without a version, Discord's `Retry-After` is in milliseconds.
            if let Some(webhook) = path.strip_prefix("/api/webhooks/") {
                endpoint.set_path(&format!("/api/v10/webhooks/{webhook}"));
            }
            // Without it, Discord confirms a message that it then drops.
            if !url.query_pairs().any(|(name, _)| name == "wait") {
                endpoint.query_pairs_mut().append_pair("wait", "true");
            }
        }
        NotifierFormat::Slack | NotifierFormat::Json | NotifierFormat::Heartbeat => {}
    }
    endpoint
}

/// Sends one message. The receiver has taken it if it answers with a status from 200 to 299.
pub(crate) async fn deliver(
    notifier: &Notifier,
    message: &Message<'_>,
    keyring: &Keyring,
    guard: &AddressGuard,
) -> Result<(), DeliveryError> {
    send(notifier, Some(message), keyring, guard).await
}

/// Sends one heartbeat. It is a `GET`, which all common switches take.
pub(crate) async fn call_switch(
    notifier: &Notifier,
    keyring: &Keyring,
    guard: &AddressGuard,
) -> Result<(), DeliveryError> {
    send(notifier, None, keyring, guard).await
}

async fn send(
    notifier: &Notifier,
    message: Option<&Message<'_>>,
    keyring: &Keyring,
    guard: &AddressGuard,
) -> Result<(), DeliveryError> {
    let settings = &notifier.settings;
    let opened = keyring.open_sealed(&notifier.key.sealed_record().seal_context(), &settings.url);
    let opened = opened.map_err(|error| format!("has a URL that cannot be decrypted: {error}"))?;
    let url = Url::parse(&String::from_utf8_lossy(&opened)).map_err(|_| "has a damaged URL".to_owned())?;
    let proxy = if settings.is_of_operator { Proxy::FromEnvironment } else { Proxy::None };
    let unreachable = |cause: String| format!("cannot be reached: {cause}");
    let client = guard.client(&url, TIMEOUT, proxy).map_err(unreachable)?;
    let endpoint = endpoint(&url, settings.format);
    let request = match message {
        Some(message) => {
            client.post(endpoint).header(CONTENT_TYPE, "application/json").body(message.body(topic(&url)).to_string())
        }
        None => client.get(endpoint),
    };
    let mut response = request.header(USER_AGENT, "orch").send().await.map_err(|error| unreachable(cause(&error)))?;
    if response.status().is_success() {
        return Ok(());
    }
    let redirect = if response.status().is_redirection() { ", and redirects are not followed" } else { "" };
    let mut reason = format!("answers with status {}{redirect}", response.status().as_u16());
    // Discord restricts a sender that keeps calling a deleted webhook.
    let is_final = settings.format == NotifierFormat::Discord && response.status() == StatusCode::NOT_FOUND;
    if is_final {
        reason.push_str(", so its webhook was deleted: add the notifier again with a new one");
    }
    let retry_after = requested_pause(response.headers());
    let answer = response.chunk().await.ok().flatten().unwrap_or_default();
    let answer = without_secrets(&String::from_utf8_lossy(&answer), &url);
    Err(DeliveryError { reason, answer, retry_after, is_final })
}

/// The seconds in `Retry-After`. A date is ignored.
fn requested_pause(headers: &HeaderMap) -> Duration {
    let seconds = headers.get(RETRY_AFTER).and_then(|seconds| seconds.to_str().ok()?.parse().ok());
    Duration::from_secs(seconds.unwrap_or(0)).min(LONGEST_RETRY_AFTER)
}

/// Pages of errors often repeat the path that was asked for.
fn without_secrets(answer: &str, url: &Url) -> String {
    let parts = url.path().split('/').chain(url.query().unwrap_or_default().split(['&', '='])).chain(url.password());
    let answer = parts.filter(|part| part.len() > 3).fold(answer.to_owned(), |answer, part| answer.replace(part, "…"));
    answer.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MAX_ANSWER_CHARS).collect()
}

/// Whether Alertmanager must hear of the lasting alerts again.
pub(crate) fn needs_renewal(notifier: &Notifier, last_sent: Timestamp, now: Timestamp) -> bool {
    notifier.settings.format == NotifierFormat::Alertmanager
        && !notifier.alerts.is_empty()
        && now.since(last_sent) >= notifier.settings.delay.min(orch_model::notify::DEFAULT_DELAY)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(url: &str, is_of_operator: bool) -> Result<CheckedReceiver, String> {
        check(url, None, &guard(is_of_operator, &State::default(), &[]))
    }

    #[test]
    fn a_tenant_reaches_only_public_addresses_and_no_notifier_a_link_local_one() {
        let hosts = [
            "127.0.0.1",
            "10.1.2.3",
            "172.31.0.1",
            "192.168.0.1",
            "100.64.0.1",
            "0.0.0.0",
            "[::1]",
            "[fd00::1]",
            "[64:ff9b::a00:1]",
        ];
        for host in hosts {
            let url = format!("http://{host}/hook");
            assert!(checked(&url, false).is_err() && checked(&url, true).is_ok(), "{host}");
        }
        for host in ["169.254.1.1", "[fe80::1]", "[::ffff:169.254.1.1]"] {
            assert!(checked(&format!("http://{host}/hook"), true).is_err(), "{host}");
        }
        assert!(["203.0.113.7", "2001:db8::7"].into_iter().all(|address| is_public(address.parse().unwrap())));
    }

    #[test]
    fn the_format_follows_from_a_well_known_url_and_decides_where_to_post() {
        for (url, format, expected) in [
            ("https://hooks.slack.com/services/T/B/x", NotifierFormat::Slack, "https://hooks.slack.com/services/T/B/x"),
            (
                "https://discord.com/api/webhooks/1/x",
                NotifierFormat::Discord,
                "https://discord.com/api/v10/webhooks/1/x?wait=true",
            ),
            ("https://:tk_1@ntfy.test/sub/ops?a=b", NotifierFormat::Ntfy, "https://:tk_1@ntfy.test/sub/?a=b"),
            ("http://am.test/api/v2/alerts", NotifierFormat::Alertmanager, "http://am.test/api/v2/alerts"),
            ("http://other.test/hook", NotifierFormat::Json, "http://other.test/hook"),
        ] {
            assert_eq!(checked(url, true).unwrap().format, format);
            assert_eq!(endpoint(&Url::parse(url).unwrap(), format).as_str(), expected);
        }
        let bare = Url::parse("http://am.test:9093/").unwrap();
        assert_eq!(endpoint(&bare, NotifierFormat::Alertmanager).as_str(), "http://am.test:9093/api/v2/alerts");
    }

    #[test]
    fn a_receiver_can_ask_for_a_pause_of_up_to_an_hour() {
        for (value, seconds) in
            [("30", 30), ("18446744073709551615", 3600), ("-1", 0), ("Mon, 04 Jan 2027 12:00:00 GMT", 0)]
        {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, value.parse().unwrap())]);
            assert_eq!(requested_pause(&headers).as_secs(), seconds, "{value}");
        }
    }

    #[test]
    fn neither_an_error_nor_the_origin_has_the_secret_of_a_url() {
        assert!(!checked("ftp://chat.test/s3cret", true).unwrap_err().contains("s3cret"));
        let url = "https://me:s3cret@chat.test:8443/hook/t0ken?key=k3y-k3y";
        assert_eq!(checked(url, true).unwrap().origin, "https://chat.test:8443");
        assert_eq!(
            without_secrets("Cannot\nPOST /hook/t0ken?key=k3y-k3y", &Url::parse(url).unwrap()),
            "Cannot POST /…/…?key=…"
        );
    }
}
