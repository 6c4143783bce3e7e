//! Templates of tasks, with the output of consul-template.

use std::collections::BTreeMap;
use std::fs;

use super::*;
use crate::data::{Local, Lookup, ServiceScope, Variable, VariablePath};

mod nomad;
mod task;

/// A task with some files and environment variables.
struct TestTask {
    dir: tempfile::TempDir,
    data: Local,
}

impl TestTask {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("web/local")).unwrap();
        fs::create_dir_all(dir.path().join("alloc")).unwrap();
        fs::write(dir.path().join("web/local/app.json"), r#"{"name": "app", "port": 8080, "tags": ["a", "b"]}"#)
            .unwrap();
        let env = [("NOMAD_PORT_http", "8080"), ("EMPTY", "")];
        let env = env.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        Self { dir, data: Local { env } }
    }

    fn sandbox(&self) -> Sandbox {
        Sandbox::new(self.dir.path().join("web"), self.dir.path().join("alloc"))
    }

    fn render(&self, template: &Template) -> Result<Rendered, Error> {
        render(template, &self.data, &self.sandbox(), Limits::default())
    }
}

fn template(text: &str) -> Template {
    Template::new(Source::Inline(text.to_owned()), "local/out")
}

fn rendered(task: &TestTask, text: &str) -> String {
    match task.render(&template(text)) {
        Ok(rendered) if rendered.missing.is_empty() => String::from_utf8(rendered.content).unwrap(),
        Ok(rendered) => format!("missing: {:?}", rendered.missing),
        Err(error) => format!("error: {error}"),
    }
}

/// Renders each template and compares the output.
fn expect(cases: &[(&str, &str)]) {
    let task = TestTask::new();
    for (text, expected) in cases {
        assert_eq!(rendered(&task, text), *expected, "{text}");
    }
}

/// Renders each template and searches the error for a part.
fn expect_errors(cases: &[(&str, &str)]) {
    let task = TestTask::new();
    for (text, part) in cases {
        let result = rendered(&task, text);
        assert!(result.starts_with("error: template local/out line 1: ") && result.contains(part), "{text}: {result}");
    }
}
