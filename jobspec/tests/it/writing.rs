//! Written job files give the same job again.

use std::fs;
use std::path::{Path, PathBuf};

use orch_jobspec::{FileAccess, ParseOptions, Source, Variables, parse, write};
use orch_model::Job;
use serde_json::json;

use super::{golden, job};

fn hcl_files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| hcl_files(&entry.unwrap().path())).collect(),
        Err(_) if path.extension().is_some_and(|extension| extension == "hcl") => vec![path.to_owned()],
        Err(_) => Vec::new(),
    }
}

fn assert_round_trip(original: &Job) {
    let text = write(original).unwrap_or_else(|error| panic!("{}: {error}", original.id));
    let read = job(&text);
    assert_eq!(read, *original, "{text}");
    assert_eq!(write(&read).unwrap(), text);
    assert_eq!(orch_hcl::format(&Source::new("job.hcl", &text)).unwrap(), text);
}

/// The files in `ok/` set every field: see `every_field_of_a_job_can_be_written`.
#[test]
fn each_job_file_of_the_repository_survives_a_round_trip() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    // The variables of the examples that have no default.
    let environment = ["repository", "python", "sha256"].map(|name| (name.to_owned(), format!("/{name}"))).to_vec();
    let variables = Variables { environment, ..Variables::default() };
    for (place, least) in [("examples", 25), ("jobspec/tests", 6), ("tests/options/job.hcl", 1)] {
        let mut jobs = 0;
        for path in hcl_files(&root.join(place)) {
            let text = fs::read_to_string(&path).unwrap();
            let may_fail =
                path.parent().unwrap().ends_with("err") || !text.lines().any(|line| line.starts_with("job "));
            let file_access = FileAccess::Base(path.parent().unwrap().to_owned());
            match parse(Source::new("job.hcl", text), &ParseOptions { file_access, variables: variables.clone() }) {
                Ok(parsed) => {
                    assert_round_trip(&parsed.job);
                    jobs += 1;
                }
                Err(errors) => assert!(may_fail, "{}: {errors}", path.display()),
            }
        }
        assert!(jobs >= least, "{place} has only {jobs} jobs");
    }
}

#[test]
fn written_jobs_match_their_golden_files() {
    golden::run("written", "txt", |_, text| write(&job(text)).unwrap());
}

#[test]
fn a_count_beside_scaling_checks_is_written_only_if_it_was_given() {
    let scaling = "scaling {\n min = 2\n max = 5\n policy {\n check \"cpu\" {}\n }\n }";
    for count in ["", "count = 2"] {
        let original = job(&format!("job \"a\" {{\n group \"b\" {{\n {count}\n {scaling}\n }}\n }}"));
        assert_eq!(write(&original).unwrap().contains("count"), !count.is_empty());
        assert_round_trip(&original);
    }
}

#[test]
fn options_of_drivers_may_be_any_json() {
    let mut built = job("job \"a\" {\n task \"b\" {}\n }");
    let config = json!({"cpus": 2.0, "labels": {"a.b": "c"}, "nothing": null});
    built.task_groups[0].tasks[0].config = serde_json::from_value(config).unwrap();
    let read = job(&write(&built).unwrap());
    assert_eq!(json!(read.task_groups[0].tasks[0].config), json!({"cpus": 2, "labels": {"a.b": "c"}, "nothing": null}));
}

#[test]
fn a_value_that_no_key_gives_is_named() {
    let mut built = job("job \"a\" {\n group \"b\" {\n service {}\n }\n }");
    "prod".clone_into(&mut built.task_groups[0].services[0].namespace);
    assert_eq!(
        write(&built).unwrap_err().to_string(),
        "the job cannot be written as a job file: no key gives Job.TaskGroups[0].Services[0].Namespace its value"
    );
}
