//! The HTTP API of orch and of Nomad: statuses, fields, indexes and the texts of errors.
//!
//! `tests/compare/api/cases.txt` explains the requests.

use std::collections::BTreeMap;
use std::fs;

use anyhow::ensure;
use orch_tests::http::Response;
use orch_tests::nomad::Nomad;
use orch_tests::wait::wait_for;
use orch_tests::{Api, Cluster, Role, address};
use serde_json::{Value, json};

use super::shape::{self, Depth};
use super::{Answers, assert_recorded, data_file, differences, read_answers};
use crate::SOON;

const CONFIG: &str = "acl { enabled = true }";
const TOKEN: &str = "5e0c7d1a-3b52-4c86-9f40-6a1d2e8b7c93";

/// Runs the lines of the cases, one after the other.
struct Script {
    api: Api,
    section: String,
    variables: BTreeMap<String, String>,
    ignored_fields: Vec<String>,
    answers: Answers,
}

impl Script {
    fn run(api: Api) -> Answers {
        wait_for("a first token", SOON, || api.put("/v1/acl/bootstrap", &json!({"BootstrapSecret": TOKEN})));
        let mut script = Self {
            api,
            section: String::new(),
            variables: BTreeMap::from([("TOKEN".to_owned(), TOKEN.to_owned())]),
            ignored_fields: differences::ignored_fields("api"),
            answers: Answers::new(),
        };
        let cases = fs::read_to_string(data_file("api/cases.txt")).unwrap().replace("\n  ", " ");
        cases.lines().filter_map(|line| line.split_once(' ')).for_each(|(word, rest)| script.step(word, rest));
        script.answers
    }

    fn step(&mut self, word: &str, rest: &str) {
        let (first, others) = rest.split_once(' ').unwrap_or((rest, ""));
        match word {
            "#" => {}
            "##" => rest.clone_into(&mut self.section),
            "let" => drop(self.variables.insert(first.to_owned(), self.expand(others))),
            "wait" => wait_for(rest, SOON, || {
                let text = self.send("GET", first, "").text();
                ensure!(text.contains(others), "{text}");
                Ok(())
            }),
            method => self.ask(method, first, others),
        }
    }

    fn expand(&self, text: &str) -> String {
        self.variables.iter().fold(text.to_owned(), |text, (name, value)| text.replace(&format!("<{name}>"), value))
    }

    fn send(&self, method: &str, path: &str, body: &str) -> Response {
        let mut connection = self.api.connect().unwrap().with_token(&self.variables["TOKEN"]);
        connection.send(method, &self.expand(path), self.expand(body).as_bytes()).unwrap()
    }

    fn ask(&mut self, method: &str, path: &str, rest: &str) {
        let mut parts = rest.split("| ").map(str::trim);
        let response = self.send(method, path, parts.next().unwrap_or_default());
        let document = serde_json::from_slice::<Value>(&response.body).ok();
        let mut lines = vec![format!("status: {}", response.status)];
        lines.extend((response.index > 0 && response.status < 300).then(|| "index: present".to_owned()));
        let mut depth = Some(Depth::Types);
        for option in parts {
            match option.split_once(' ').unwrap_or((option, "")) {
                ("values", _) => depth = Some(Depth::Values),
                ("status", _) => depth = None,
                ("says", words) if response.text().contains(&self.expand(words)) => {
                    lines.push(format!("says: {words}"))
                }
                ("says", _) => lines.push(format!("says: instead {:?}", response.text())),
                (name, pointer) => {
                    let value = document.as_ref().and_then(|document| document.pointer(pointer));
                    let value = value.unwrap_or_else(|| panic!("{method} {path}: no {pointer} in {}", response.text()));
                    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                    self.variables.insert(name.to_owned(), text);
                }
            }
        }
        let fields = document.zip(depth).map(|(document, depth)| shape::of(&document, depth)).unwrap_or_default();
        let is_ignored =
            |path: &str| self.ignored_fields.iter().any(|field| format!("{path}.").contains(&format!("{field}.")));
        lines.extend(fields.iter().filter(|(path, _)| !is_ignored(path)).map(|(path, it)| format!("{path}: {it}")));
        let case = format!("{}: {method} {path}", self.section);
        let mut names = [case.clone()].into_iter().chain((2..).map(|count| format!("{case} ({count})")));
        let name = names.find(|name| !self.answers.contains_key(name)).unwrap();
        self.answers.insert(name, format!("? {method}\n{}\n", lines.join("\n")));
    }
}

/// The lines of orch's answer that Nomad's has a counterpart for: further fields harm no client.
fn as_far_as(of_nomad: &str, of_orch: &str) -> String {
    fn subject(line: &str) -> &str {
        line.split_once(": ").map_or(line, |(subject, _)| subject)
    }
    let own: BTreeMap<_, _> = of_orch.lines().map(|line| (subject(line), line)).collect();
    let counterpart = |line| match (line, *own.get(subject(line))?) {
        // A listed difference, which would otherwise hide the others in a hundred cases.
        ("status: 500", "status: 400" | "status: 404" | "status: 409") => Some(line),
        (_, own) => Some(own),
    };
    of_nomad.lines().filter_map(counterpart).flat_map(|line| [line, "\n"]).collect()
}

#[test]
fn requests_are_answered_as_nomad_answers_them() {
    let cluster = Cluster::empty();
    if let Some(nomad) = Nomad::start(&cluster, "c1", &["-dev"], CONFIG) {
        assert_recorded("api/answers.txt", &Script::run(nomad.api()));
    }
    let mut agent = cluster.agent("c1", address::claim(), Role::Dev, "");
    agent.configure(CONFIG);
    agent.spawn();
    let of_nomad = read_answers("api/answers.txt");
    let mut of_orch = Script::run(agent.api().with_timeout(SOON));
    for (case, answer) in &mut of_orch {
        *answer = as_far_as(of_nomad.get(case).unwrap_or(answer), answer);
    }
    differences::assert_only_listed("api", of_orch);
}
