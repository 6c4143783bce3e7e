//! The JSON that each kind of receiver takes. In none can users' text become markup, a mention or a disguised link.

use orch_api::json::Time;
use orch_explain::Severity;
use orch_model::notify::{Alert, NotifierFormat};
use orch_model::{Nanos, Timestamp};
use serde_json::{Value, json};

use crate::message::{Message, TEST, heading};

/// Alertmanager ends an alert by itself after this time, unless the leader renews it. It outlasts an election, and yet
/// the alerts of a deleted notifier soon end.
const ALERT_LIFETIME: Nanos = Nanos::from_secs(900);
const TEST_LIFETIME: Nanos = Nanos::from_secs(120);

/// Characters of a title. Slack refuses a longer header.
const MAX_TITLE_CHARS: usize = 150;

impl Message<'_> {
    /// `topic` is the last part of the URL's path, which ntfy expects in the body.
    pub fn body(&self, topic: &str) -> Value {
        let title: String = self.title().chars().take(MAX_TITLE_CHARS).collect();
        match self.notifier.settings.format {
            NotifierFormat::Slack => self.slack(&title),
            NotifierFormat::Discord => self.discord(&title),
            NotifierFormat::Ntfy => self.ntfy(&title, topic),
            NotifierFormat::Alertmanager => self.alerts.iter().map(|alert| self.prometheus_alert(alert)).collect(),
            NotifierFormat::Heartbeat => Value::Null,
            NotifierFormat::Json => json!({
                "ID": format!("{}-{}", self.notifier.create_index, self.index()),
                "Notifier": self.notifier.key.name,
                "Region": self.region,
                "Labels": self.labels,
                "Title": self.title(),
                "Alerts": self.alerts.iter().map(|alert| self.plain_alert(alert)).collect::<Value>(),
            }),
        }
    }

    /// Only `text`, which Mattermost, Rocket.Chat and others take too.
    fn slack(&self, title: &str) -> Value {
        // Those programs ignore `mrkdwn`, and find mentions and links in any text. A word joiner, which is invisible, breaks them.
        let escape = |text: &str| {
            let entities = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            let mentions = ["@channel", "@all", "@here", "@everyone"].into_iter();
            let inert =
                mentions.fold(entities, |text, mention| text.replace(mention, &mention.replace('@', "@\u{2060}")));
            inert.replace("](", "]\u{2060}(")
        };
        let text = format!("{}\n{}", escape(title), self.text(3500, &escape));
        json!({ "text": text, "mrkdwn": false, "unfurl_links": false, "unfurl_media": false })
    }

    fn discord(&self, title: &str) -> Value {
        const SUPPRESS_EMBEDS: u8 = 1 << 2;
        const MAX_CONTENT: usize = 2000;
        let escape = |text: &str| {
            let mut escaped = String::new();
            for letter in text.chars() {
                escaped.extend("\\*_~`|<>[]#-".contains(letter).then_some('\\'));
                escaped.push(letter);
            }
            escaped
        };
        let title = format!("**{}**\n", escape(title));
        let content = format!("{title}{}", self.text(MAX_CONTENT - title.len(), &escape));
        json!({ "content": content, "allowed_mentions": { "parse": [] }, "flags": SUPPRESS_EMBEDS })
    }

    fn ntfy(&self, title: &str, topic: &str) -> Value {
        let is_urgent =
            self.alerts.iter().any(|alert| !alert.has_ended() && alert.severity <= Severity::FailingJob as u8);
        json!({
            "topic": topic,
            "title": title,
            "message": self.text(3500, &str::to_owned),
            "click": self.link(),
            "priority": if is_urgent { 4 } else { 3 },
            "tags": [if self.lasting() > 0 { "warning" } else { "white_check_mark" }],
        })
    }

    /// Its labels identify an alert, so none of them changes while it lasts.
    fn prometheus_alert(&self, alert: &Alert) -> Value {
        let is_critical =
            [Severity::LostNode, Severity::FailingJob].map(Severity::alert_kind).contains(&alert.kind.as_str());
        let lifetime = if alert.kind == TEST { TEST_LIFETIME } else { ALERT_LIFETIME };
        let ends = if alert.has_ended() { alert.ended.max(alert.since) } else { self.now.plus(lifetime) };
        let mut labels = json!({
            "alertname": format!("Orch{}", alert.kind),
            "severity": if is_critical { "critical" } else { "warning" },
            "region": self.region,
        });
        for (name, value) in [("namespace", &alert.namespace), ("subject", &alert.subject)] {
            if !value.is_empty() {
                labels[name] = value.as_str().into();
            }
        }
        for (name, value) in &self.labels {
            labels[name] = value.as_str().into();
        }
        let summary = heading(&Alert { ended: Timestamp::NONE, ..alert.clone() });
        json!({
            "labels": labels,
            "annotations": { "summary": summary, "description": alert.text, "command": alert.command },
            "startsAt": Time(alert.since).text(),
            "endsAt": Time(ends).text(),
            "generatorURL": self.link_to(alert),
        })
    }

    fn plain_alert(&self, alert: &Alert) -> Value {
        json!({
            "Status": if alert.has_ended() { "resolved" } else { "firing" },
            "Removed": alert.is_removed,
            "Kind": alert.kind,
            "Namespace": alert.namespace,
            "Subject": alert.subject,
            "Name": alert.name,
            "Title": alert.title,
            "Text": alert.text,
            "Command": alert.command,
            "Link": self.link_to(alert),
            "Since": Time(alert.since).text(),
            "Ended": alert.has_ended().then(|| Time(alert.ended).text()),
        })
    }
}

#[cfg(test)]
mod tests {
    use orch_model::{ClusterId, StateIndex, testing};

    use super::*;
    use crate::Sender;

    const HOSTILE: &str = "<!channel> @everyone **[bank](https://evil.test)** `x` &lt;";

    fn sender() -> Sender<'static> {
        Sender { cluster: ClusterId::default(), region: "global" }
    }

    fn alert(subject: &str, text: &str) -> Alert {
        Alert {
            kind: "JobUnhealthy".into(),
            namespace: "default".into(),
            subject: subject.into(),
            name: format!("job {subject}"),
            title: "Out of memory".into(),
            text: text.into(),
            command: "orch job why web".into(),
            page: "jobs/web@default".into(),
            since: Timestamp(Nanos::from_secs(600).0),
            queued: Some(StateIndex(7)),
            ..Alert::default()
        }
    }

    fn body(format: NotifierFormat, alerts: Vec<Alert>) -> Value {
        let mut notifier = testing::notifier("team");
        notifier.settings.format = format;
        notifier.alerts = alerts.into_iter().map(|alert| (alert.id(), alert)).collect();
        Message::of_queue(&notifier, sender(), Timestamp(Nanos::from_secs(3600).0)).body("ops")
    }

    #[test]
    fn a_message_has_the_cause_the_next_command_and_a_link() {
        let ntfy = body(NotifierFormat::Ntfy, vec![alert("web", "OOM killed")]);
        assert_eq!([&ntfy["topic"], &ntfy["title"]], ["ops", "job web: Out of memory [00000000]"]);
        assert_eq!(ntfy["message"], "OOM killed\nNext: orch job why web\nhttps://orch.test/ui/jobs/web@default");
        let ended = Alert { ended: Timestamp(Nanos::from_secs(900).0), ..alert("web", "OOM killed") };
        let expected = "Resolved: job web: Out of memory [00000000]\nIt has lasted 5 min. The cause was: OOM killed\nhttps://orch.test/ui/jobs/web@default";
        assert_eq!(body(NotifierFormat::Slack, vec![ended])["text"], expected);
    }

    #[test]
    fn each_format_names_the_cluster_and_has_the_users_labels() {
        let body_of = |format| {
            let mut notifier = testing::notifier("team");
            notifier.settings.format = format;
            notifier.settings.labels =
                [("cluster", "prod"), ("team", "shop")].map(|(k, v)| (k.into(), v.into())).into();
            notifier.alerts.insert(String::new(), alert("web", "OOM killed"));
            Message::of_queue(&notifier, sender(), Timestamp(1)).body("ops")
        };
        let text = body_of(NotifierFormat::Slack)["text"].as_str().unwrap().to_owned();
        assert!(text.starts_with("job web: Out of memory [prod]\n") && text.ends_with("\nteam=shop"), "{text}");
        assert_eq!(body_of(NotifierFormat::Json)["Labels"], json!({ "cluster": "prod", "team": "shop" }));
        let labels = &body_of(NotifierFormat::Alertmanager)[0]["labels"];
        assert_eq!([&labels["cluster"], &labels["team"]], ["prod", "shop"]);
    }

    #[test]
    fn a_problem_whose_job_was_collected_is_not_called_resolved() {
        let mut state = orch_state::State::default();
        let form = orch_state::commands::FormCluster { cluster_id: ClusterId::default(), version: orch_state::RULES };
        let entry = orch_state::Entry::new(orch_state::RULES, Timestamp(1), orch_state::Command::FormCluster(form));
        orch_state::apply(&mut state, 1, &entry);
        let mut ended = vec![Alert { ended: Timestamp(1), job: "dump".into(), ..alert("dump", "exited with code 1") }];
        crate::mark_removed(&state, &mut ended);
        let title = &body(NotifierFormat::Ntfy, ended)["title"];
        assert_eq!(title, "Removed, not mended: job dump: Out of memory [00000000]");
    }

    #[test]
    fn users_text_is_neither_a_mention_nor_markup() {
        let line = |format, field: &str| {
            let body = body(format, vec![alert("web", HOSTILE)]);
            (body[field].as_str().unwrap().lines().nth(1).unwrap().to_owned(), body)
        };
        let (text, slack) = line(NotifierFormat::Slack, "text");
        assert_eq!(text, "&lt;!channel&gt; @\u{2060}everyone **[bank]\u{2060}(https://evil.test)** `x` &amp;lt;");
        assert_eq!(slack["mrkdwn"], false);
        let (text, discord) = line(NotifierFormat::Discord, "content");
        assert_eq!(text, r"\<!channel\> @everyone \*\*\[bank\](https://evil.test)\*\* \`x\` &lt;");
        assert_eq!(discord["allowed_mentions"], json!({ "parse": [] }));
        assert_eq!(body(NotifierFormat::Json, vec![alert("web", HOSTILE)])["Alerts"][0]["Text"], HOSTILE);
    }

    #[test]
    fn many_or_long_alerts_fit_into_what_the_receiver_takes() {
        for (count, text) in [(500, "short".to_owned()), (3, "*".repeat(600)), (1, "\u{1f525}".repeat(600))] {
            let alerts = || (0..count).map(|number| alert(&format!("{number}{text}"), &text)).collect();
            for (format, field, limit) in
                [(NotifierFormat::Discord, "content", 2000), (NotifierFormat::Ntfy, "message", 4096)]
            {
                let written = body(format, alerts())[field].as_str().unwrap().to_owned();
                assert!(written.len() <= limit && written.contains("https://orch.test/ui/"), "{format}: {written}");
            }
        }
        let long = Alert { page: "x".repeat(3000), ..alert("a", &"é".repeat(600)) };
        let mixed = body(NotifierFormat::Discord, vec![long, alert("victim", "its cause")]);
        assert!(mixed["content"].as_str().unwrap().contains("job victim: Out of memory\nits cause"), "{mixed}");
        let many = body(NotifierFormat::Ntfy, (0..20).map(|number| alert(&number.to_string(), "x")).collect());
        assert!(many["message"].as_str().unwrap().ends_with("and 12 more: https://orch.test/ui/"), "{many}");
    }

    #[test]
    fn alertmanager_gets_delivered_alerts_again_and_the_same_labels_at_the_end() {
        let delivered = Alert { queued: None, ..alert("web", "one cause") };
        assert_eq!(body(NotifierFormat::Json, vec![delivered.clone()])["Alerts"], json!([]));
        let firing = body(NotifierFormat::Alertmanager, vec![delivered]);
        let ended = Alert { ended: Timestamp(Nanos::from_secs(900).0), severity: 3, ..alert("web", "another cause") };
        let resolved = body(NotifierFormat::Alertmanager, vec![ended]);
        assert_eq!(firing[0]["labels"], resolved[0]["labels"]);
        assert_eq!([&firing[0]["endsAt"], &resolved[0]["endsAt"]], ["1970-01-01T01:15:00Z", "1970-01-01T00:15:00Z"]);
    }
}
