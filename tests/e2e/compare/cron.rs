//! Cron expressions in orch and in Nomad: the next launch that `job plan` tells.

use std::collections::BTreeMap;

use jiff::Timestamp;
use orch_tests::nomad::Nomad;
use orch_tests::{Api, Cluster, jobs};
use serde_json::json;

use super::{Answers, assert_recorded, differences, read_toml};
use crate::SOON;

/// In 2090, these months begin on Sunday, Monday .. Saturday.
const MONTHS: [&str; 7] = ["1", "5", "8", "2", "6", "9", "4"];

/// `tests/compare/cron/cases.toml` explains the lines.
fn answers(api: Api) -> Answers {
    let answer = |line: &str| {
        let (cron, format) = line.split_once(" as ").unwrap_or((line, "%a %F %T"));
        let (cron, zone) = cron.split_once(" in ").unwrap_or((cron, "UTC"));
        let months = if cron.contains("MONTH") { &MONTHS[..] } else { &MONTHS[..1] };
        let launches = months.iter().map(|month| next_launch(api, &cron.replace("MONTH", month), zone, format) + "\n");
        format!("? {line}\n{}", launches.collect::<String>())
    };
    let cases: BTreeMap<String, String> = read_toml("cron/cases.toml");
    cases.iter().map(|(name, case)| (name.clone(), case.lines().map(answer).collect())).collect()
}

fn next_launch(api: Api, cron: &str, zone: &str, format: &str) -> String {
    let mut job = jobs::sleeper("cron");
    job["Type"] = json!("batch");
    job["Periodic"] = json!({"Enabled": true, "SpecType": "cron", "Specs": [cron], "TimeZone": zone});
    let response = api.send("PUT", "/v1/job/cron/plan", &json!({"Job": job})).unwrap();
    if response.status != 200 {
        let reason = response.text().to_lowercase();
        assert!(reason.contains("cron") || reason.contains("time zone"), "{cron}: {reason}");
        return "refused".to_owned();
    }
    let launch = response.json().unwrap()["NextPeriodicLaunch"].as_str().map(|time| time.parse::<Timestamp>().unwrap());
    launch
        .filter(|launch| launch.as_second() > 0)
        .map_or("never".to_owned(), |launch| launch.strftime(format).to_string())
}

#[test]
fn jobs_are_launched_when_nomad_launches_them() {
    let cluster = Cluster::empty();
    if let Some(nomad) = Nomad::dev(&cluster, "") {
        assert_recorded("cron/answers.txt", &answers(nomad.api()));
    }
    let agent = cluster.dev();
    differences::assert_only_listed("cron", answers(agent.api().with_timeout(SOON)));
}
