//! One request to the receiver of a notifier.

use std::collections::BTreeMap;

use orch_model::notify::{Alert, CLUSTER_LABEL, Notifier, NotifierFormat};
use orch_model::{ClusterId, StateIndex, Timestamp};

/// Alerts that a message for people spells out.
const MAX_SHOWN: usize = 8;

/// Leaves room in a title for the name of the cluster.
const MAX_HEADING_CHARS: usize = 110;

/// Characters of the labels in a chat.
const MAX_LABEL_CHARS: usize = 150;

/// Characters in each line of an alert that is too long for its message.
const SHORT_CHARS: usize = 70;

/// The cluster that sends a message.
#[derive(Debug, Clone, Copy)]
pub struct Sender<'a> {
    pub cluster: ClusterId,
    pub region: &'a str,
}

#[derive(Debug, Clone)]
pub struct Message<'a> {
    pub(crate) notifier: &'a Notifier,
    pub(crate) region: &'a str,
    /// Those of the notifier, and the name of the cluster.
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) now: Timestamp,
    /// Lasting problems come first, and among them the worst.
    pub(crate) alerts: Vec<Alert>,
}

impl<'a> Message<'a> {
    /// The alerts that are queued. Alertmanager gets the lasting ones too, because it forgets them when it restarts.
    pub fn of_queue(notifier: &'a Notifier, sender: Sender<'a>, now: Timestamp) -> Self {
        let region = sender.region;
        let is_stateless = notifier.settings.format == NotifierFormat::Alertmanager;
        let mut alerts: Vec<_> =
            notifier.alerts.values().filter(|alert| is_stateless || alert.queued.is_some()).cloned().collect();
        alerts.sort_by_key(|alert| (alert.has_ended(), alert.severity));
        // The reader may be talking to another region.
        for alert in alerts.iter_mut().filter(|alert| region != "global" && !alert.command.is_empty()) {
            alert.command = format!("{} -region={}", alert.command, orch_model::command::quoted(region));
        }
        Self::new(notifier, sender, now, alerts)
    }

    fn new(notifier: &'a Notifier, Sender { cluster, region }: Sender<'a>, now: Timestamp, alerts: Vec<Alert>) -> Self {
        let mut labels = notifier.settings.labels.clone();
        labels.entry(CLUSTER_LABEL.to_owned()).or_insert_with(|| cluster.to_string().chars().take(8).collect());
        Self { notifier, region, labels, now, alerts }
    }

    pub fn test(notifier: &'a Notifier, sender: Sender<'a>, now: Timestamp) -> Self {
        let alert = Alert {
            kind: TEST.to_owned(),
            namespace: notifier.key.namespace.to_string(),
            subject: notifier.key.name.clone(),
            name: format!("notifier {}", notifier.key.name),
            severity: u8::MAX,
            title: "This is a test".to_owned(),
            text: "Messages of orch arrive here. Nothing is broken".to_owned(),
            since: now,
            ..Alert::default()
        };
        Self::new(notifier, sender, now, vec![alert])
    }

    pub const fn is_empty(&self) -> bool {
        self.alerts.is_empty()
    }

    /// The index of its newest change.
    pub fn index(&self) -> StateIndex {
        self.alerts.iter().filter_map(|alert| alert.queued).max().unwrap_or_default()
    }

    pub(crate) fn lasting(&self) -> usize {
        self.alerts.iter().filter(|alert| !alert.has_ended()).count()
    }

    /// The overview, unless the message is about one alert.
    pub(crate) fn link(&self) -> String {
        match &self.alerts[..] {
            [only] => self.link_to(only),
            _ => format!("{}/ui/", self.notifier.settings.link),
        }
    }

    pub(crate) fn link_to(&self, alert: &Alert) -> String {
        format!("{}/ui/{}", self.notifier.settings.link, alert.page)
    }

    pub(crate) fn title(&self) -> String {
        let ended = self.alerts.len() - self.lasting();
        let title = match (&self.alerts[..], self.lasting()) {
            ([only], _) => heading(only),
            (_, 0) if self.alerts.iter().any(|alert| alert.is_removed) => format!("{ended} problems have ended"),
            (_, 0) => format!("{ended} problems are resolved"),
            (_, 1) => format!("1 problem needs you, {ended} resolved"),
            (_, lasting) if ended == 0 => format!("{lasting} problems need you"),
            (_, lasting) => format!("{lasting} problems need you, {ended} resolved"),
        };
        let title: String = title.chars().take(MAX_HEADING_CHARS).collect();
        let cluster = self.labels.get(CLUSTER_LABEL).map_or("", String::as_str);
        if self.region == "global" {
            format!("{title} [{cluster}]")
        } else {
            format!("{title} [{cluster}, {}]", self.region)
        }
    }

    /// The user's labels as the last line of a text; empty without any.
    pub(crate) fn label_line(&self) -> String {
        let own = self.labels.iter().filter(|(name, _)| *name != CLUSTER_LABEL);
        let line = own.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ");
        if line.is_empty() { line } else { format!("\n{}", line.chars().take(MAX_LABEL_CHARS).collect::<String>()) }
    }

    /// The alerts as plain text of at most `max_bytes`. `escape` makes text inert in the receiver's markup.
    pub(crate) fn text(&self, max_bytes: usize, escape: &dyn Fn(&str) -> String) -> String {
        let labels = escape(&self.label_line());
        let max_bytes = max_bytes.saturating_sub(labels.len());
        let more = |count: usize| format!("and {count} more: {}", self.link());
        let mut text = String::new();
        let mut shown = 0;
        for alert in &self.alerts {
            let room = max_bytes.saturating_sub(text.len() + more(self.alerts.len()).len());
            // One alert with long texts must leave room for the others, which may be those of another tenant.
            let room = if self.alerts.len() > 1 { room.min(max_bytes / 2) } else { room };
            let paragraph = [self.paragraph(alert, escape), self.short_paragraph(alert, escape)];
            let Some(paragraph) = paragraph.into_iter().find(|paragraph| paragraph.len() <= room) else { break };
            text.push_str(&paragraph);
            shown += 1;
            if shown == MAX_SHOWN {
                break;
            }
        }
        text.extend((shown < self.alerts.len()).then(|| more(self.alerts.len() - shown)));
        format!("{}{labels}", text.trim_end())
    }

    fn paragraph(&self, alert: &Alert, escape: &dyn Fn(&str) -> String) -> String {
        let heading = (self.alerts.len() > 1).then(|| heading(alert));
        let command = (!alert.has_ended() && !alert.command.is_empty()).then(|| format!("Next: {}", alert.command));
        let lines = heading.into_iter().chain([detail(alert)]).chain(command).map(|line| escape(&line));
        lines.chain([self.link_to(alert)]).collect::<Vec<_>>().join("\n") + "\n\n"
    }

    /// The beginning of its heading and its cause, with a link to the overview.
    fn short_paragraph(&self, alert: &Alert, escape: &dyn Fn(&str) -> String) -> String {
        let cut = |text: String| escape(&text.chars().take(SHORT_CHARS).collect::<String>());
        format!("{}\n{}…\n{}/ui/\n\n", cut(heading(alert)), cut(detail(alert)), self.notifier.settings.link)
    }
}

/// The kind of the alert of `orch notify test`.
pub(crate) const TEST: &str = "Test";

pub(crate) fn heading(alert: &Alert) -> String {
    let resolved = match (alert.has_ended(), alert.is_removed) {
        (true, true) => "Removed, not mended: ",
        (true, false) => "Resolved: ",
        (false, _) => "",
    };
    let is_plain = ["", "default"].contains(&alert.namespace.as_str());
    let namespace = if is_plain { String::new() } else { format!(" in {}", alert.namespace) };
    format!("{resolved}{}{namespace}: {}", alert.name, alert.title)
}

fn detail(alert: &Alert) -> String {
    if alert.has_ended() {
        let seconds = alert.ended.since(alert.since).to_std().as_secs();
        let lasted = if seconds < 120 { format!("{seconds} s") } else { format!("{} min", seconds / 60) };
        return format!("It has lasted {lasted}. The cause was: {}", alert.text);
    }
    let flapping = if alert.returns > 0 { ". This has come back, so its end will be reported later" } else { "" };
    format!("{}{flapping}", alert.text)
}
