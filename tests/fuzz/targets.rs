//! Each target does with its input what an agent would.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;

use orch_go_template::Limits;
use orch_ingress_tags::{Operator, Subject};
use orch_jobspec::{ParseOptions, Source};
use orch_model::Timestamp;
use orch_model::admission::{self, AdmissionContext};
use orch_model::job::{PeriodicConfig, Schedule};
use orch_template::{Local, Sandbox, Template};

const CONTEXT: AdmissionContext<'static> =
    AdmissionContext::new(&["docker", "exec", "mock_driver", "raw_exec", "wasm"]);

pub(crate) fn job_file(text: &str) {
    let checked = orch_jobspec::check(Source::new("job.hcl", text), &ParseOptions::default(), &CONTEXT);
    assert!(checked.parsed.is_some() || !checked.diagnostics.to_string().is_empty());
}

pub(crate) fn job_json(text: &str) {
    let Ok(mut job) = orch_jobspec::parse_api_json(&Source::new("job.json", text)) else { return };
    admission::canonicalize(&mut job, &CONTEXT);
    if admission::validate(&job, None, &CONTEXT).is_accepted() {
        assert!(job.task_groups.iter().all(|group| group.ask().is_ok()), "the scheduler cannot place an accepted job");
    }
}

pub(crate) fn hcl1(text: &str) {
    if let Err(diagnostics) = orch_hcl::parse_hcl1(Source::new("agent.hcl", text)) {
        assert!(!diagnostics.to_string().is_empty());
    }
}

pub(crate) fn policy(text: &str) {
    if let Err(error) = orch_acl::Policy::parse("fuzz", text) {
        assert!(!error.to_string().is_empty());
    }
}

pub(crate) fn documents(text: &str) {
    drop(orch_documents::json(text, 64 << 20));
    drop(orch_documents::yaml(text, 64 << 20));
}

/// The text is the Compose file, and then the file `.env` of another.
pub(crate) fn compose(text: &str) {
    struct Texts<'a>([&'a str; 2]);
    impl orch_compose::Files for Texts<'_> {
        fn read(&self, path: &Path, _: usize) -> io::Result<Vec<u8>> {
            let position = ["compose.yaml", ".env"].iter().position(|name| path.ends_with(name));
            Ok(self.0[position.ok_or(io::ErrorKind::NotFound)?].into())
        }

        fn list(&self, _: &Path, _: &Path, _: usize) -> io::Result<Vec<orch_compose::ListedFile>> {
            Err(io::ErrorKind::NotFound.into())
        }
    }
    let options = orch_compose::LoadOptions { working_directory: "/app".into(), ..Default::default() };
    for files in [Texts([text, ""]), Texts(["services: {web: {image: $A, env_file: .env}}", text])] {
        let Ok(project) = orch_compose::load(&files, &options) else { continue };
        assert!(!project.print(orch_compose::Format::Yaml).is_empty());
        for job in project.convert(&files, &Default::default()).into_iter().flat_map(|conversion| conversion.jobs) {
            let parsed = orch_hcl::parse(Source::new("job.hcl", &job.text));
            assert!(parsed.is_ok(), "a text of the file has become syntax:\n{}", job.text);
        }
    }
}

pub(crate) fn kube(text: &str) {
    let options = orch_kube::Options { is_strict: false, may_wait: true };
    let mut reader =
        orch_kube::Reader::new(orch_kube::Settings { ignored: vec!["*".into()], ..Default::default() }, &options);
    reader.read("app.yaml", text.as_bytes());
    let Ok((objects, _)) = reader.finish() else { return };
    let stored =
        |object: &orch_kube::Object| orch_kube::Object::from_json(&object.to_json(), object.settings.clone()).unwrap();
    let [given, later] = [objects.clone(), objects.iter().map(stored).collect()].map(|objects| {
        let translation = orch_kube::translate(&objects, "default", &options).ok()?;
        Some(translation.jobs.into_iter().map(|job| job.file.text).collect::<Vec<_>>())
    });
    assert_eq!(given, later, "a stored object gives another job");
}

pub(crate) fn go_syntax(text: &str) {
    drop(orch_go_syntax::regexp::check(text));
    if let Ok(nanos) = orch_go_syntax::duration::parse(text) {
        assert_eq!(orch_go_syntax::duration::parse(&orch_go_syntax::duration::format(nanos)).ok(), Some(nanos));
    }
}

pub(crate) fn cron(text: &str) {
    let config = PeriodicConfig { spec: text.to_owned(), time_zone: "Europe/Berlin".into(), ..Default::default() };
    let now = Timestamp(1_800_000_000_000_000_000);
    let next = Schedule::parse(&config).ok().and_then(|schedule| schedule.next_after(now));
    assert!(next.is_none_or(|next| next > now));
}

/// One tag a line.
pub(crate) fn route_tags(text: &str) {
    let tags: Vec<_> = text.lines().map(str::to_owned).collect();
    drop(orch_ingress_tags::check("web", &tags));
    let headers = Default::default();
    let client = Ipv4Addr::LOCALHOST.into();
    let request =
        Subject { host: "a.test", path: "/a%20b/é", query: "x=%&y", method: "GET", headers: &headers, client };
    for router in orch_ingress_tags::read("web", &tags, &Operator::default()).routers {
        let is_listed = router.rule.required_hosts().is_none_or(|hosts| !hosts.is_empty());
        assert!(is_listed || !router.rule.matches(&request), "the proxy would never try a rule that matches");
    }
}

pub(crate) fn template(text: &str) {
    let dir = tempfile::tempdir().unwrap();
    let template = Template::new(orch_template::Source::Inline(text.to_owned()), "out");
    // Endless loops would take all the time of a run.
    let limits = Limits { steps: 20_000, output: 1 << 20, values: 16 << 20, ..Limits::default() };
    if let Err(error) =
        orch_template::render(&template, &Local::default(), &Sandbox::new(dir.path(), dir.path()), limits)
    {
        // The renderer has a thread of its own, and turns its panic into an error.
        assert!(!error.to_string().contains("rendering panicked"), "{error}");
    }
}

/// The proxy must see the same response however the network cuts it.
pub(crate) fn response(text: &str) {
    let read = |piece: usize| orch_proxy::http1::replay::replay_response(text.as_bytes(), piece).ok();
    let whole = read(text.len() + 1);
    for piece in [1 + text.len() / 200, 7 + text.len() / 50] {
        assert_eq!(read(piece), whole, "in pieces of {piece} bytes");
    }
}
