//! No Kubernetes is at hand to ask, so each test of a meaning names its page below https://kubernetes.io/docs/.

mod access;
mod generated;
mod pods;
mod reading;
mod storage;
mod workloads;

use orch_jobspec::{ParseOptions, Source};
use orch_model::Job;
use orch_model::admission::AdmissionContext;
use orch_model::job::{Task, TaskGroup};

use crate::{Object, Options, Reader, Settings, Translation};

const CONTEXT: AdmissionContext<'static> = AdmissionContext::new(&["docker", "podman"]);

fn text_of(messages: &[orch_import::Message]) -> String {
    messages.iter().map(|message| format!("{message}\n")).collect()
}

fn read_with(text: &str, settings: Settings) -> Result<Vec<Object>, String> {
    let mut reader = Reader::new(settings, &Options::default());
    reader.read("app.yaml", text.as_bytes());
    reader.finish().map(|(objects, _)| objects).map_err(|messages| text_of(&messages))
}

fn translate_with(text: &str, settings: Settings, options: &Options) -> Result<Translation, String> {
    crate::translate(&read_with(text, settings)?, "default", options).map_err(|messages| text_of(&messages))
}

fn translate(text: &str) -> Result<Translation, String> {
    translate_with(text, Settings::default(), &Options::default())
}

/// The jobs as `job run` reads them from their files. They must be valid.
fn jobs_of(translation: &Translation) -> Vec<Job> {
    let read = |text: &str| {
        let checked = orch_jobspec::check(Source::new("job.hcl", text), &ParseOptions::default(), &CONTEXT);
        assert!(!checked.diagnostics.has_errors(), "{}\n{text}", checked.diagnostics);
        checked.parsed.unwrap().job
    };
    translation.jobs.iter().map(|job| read(&job.file.text)).collect()
}

fn jobs(text: &str) -> Vec<Job> {
    jobs_of(&translate(text).unwrap_or_else(|error| panic!("{error}")))
}

fn group(text: &str) -> TaskGroup {
    jobs(text).remove(0).task_groups.remove(0)
}

fn task(text: &str) -> Task {
    group(text).tasks.remove(0)
}

fn warnings(text: &str) -> String {
    text_of(&translate(text).unwrap().warnings)
}

/// A document. `fields` are in YAML's flow style, as all arguments below.
fn object(kind: &str, name: &str, fields: &str) -> String {
    let group = match kind {
        "Deployment" | "StatefulSet" | "DaemonSet" => "apps/",
        "Job" | "CronJob" => "batch/",
        "Ingress" | "NetworkPolicy" => "networking.k8s.io/",
        "Gateway" | "HTTPRoute" => "gateway.networking.k8s.io/",
        "HorizontalPodAutoscaler" => "autoscaling/",
        "PodDisruptionBudget" => "policy/",
        "StorageClass" => "storage.k8s.io/",
        _ => "",
    };
    format!("---\n{{apiVersion: {group}v1, kind: {kind}, metadata: {{name: {name}}},\n {fields}}}\n")
}

/// A workload whose pods have the label `app: NAME`, and one container with an image.
fn workload(kind: &str, name: &str, [spec, pod, container]: [&str; 3]) -> String {
    let pod = format!("{{containers: [{{name: main, image: 'app:1', {container}}}], {pod}}}");
    object(kind, name, &format!("spec: {{template: {{metadata: {{labels: {{app: {name}}}}}, spec: {pod}}}, {spec}}}"))
}

fn web(spec: &str, pod: &str, container: &str) -> String {
    workload("Deployment", "web", [spec, pod, container])
}

fn service(name: &str, spec: &str) -> String {
    object("Service", name, &format!("spec: {{selector: {{app: web}}, {spec}}}"))
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, String>, parts: &[&str]) {
    let error = result.unwrap_err();
    assert!(parts.iter().all(|part| error.contains(part)), "{parts:?} are not all in {error:.2000}");
}
