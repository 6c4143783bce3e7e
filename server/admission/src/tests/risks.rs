//! Directories that are deleted with their allocation, and what the mesh reserves.

use orch_model::job::{NetworkResource, Port, Template};
use serde_json::json;

use orch_model::job::Service;

use super::*;

fn container(driver: &str, volumes: &[&str]) -> Job {
    let mut job = job("db", 1);
    let task = &mut job.task_groups[0].tasks[0];
    task.driver = driver.into();
    task.config = serde_json::from_value(json!({"image": "postgres", "volumes": volumes})).unwrap();
    job
}

#[test]
fn dockers_spelling_of_a_volume_is_refused_with_the_lines_to_write() {
    for driver in ["docker", "podman"] {
        for entry in
            ["pgdata:/data", "pgdata:/data:ro", "./pgdata:/data", "pg-${NOMAD_ALLOC_INDEX}:/data", "../pgdata:/data"]
        {
            let errors = Cluster::new(RULES).errors(container(driver, &[entry]));
            assert!(errors.len() == 1 && errors[0].contains("`destination = \"/data\"`"), "{entry}: {errors:?}");
            assert!(errors[0].contains("for temporary data, write `\"local/pg"), "{errors:?}");
        }
    }
}

#[test]
fn a_variable_or_a_parent_directory_hides_no_temporary_volume() {
    for (entry, errors) in [
        ("${NOMAD_JOB_NAME}-data:/data", 1),
        ("${NOMAD_ALLOC_DIR}/data:/data", 0),
        ("${NOMAD_META_root}/data:/data", 0),
        ("${meta.root}/data:/data", 0),
        ("../alloc/data:/data", 0),
        ("../other/local/data:/data", 0),
    ] {
        assert_eq!(Cluster::new(RULES).errors(container("docker", &[entry])).len(), errors, "{entry}");
    }
}

#[test]
fn services_times_instances_are_limited() {
    let with_tags = |count, tag: &str| Service { tags: vec![tag.to_owned(); count], ..Service::default() };
    for (case, instances, services, is_refused) in [
        (
            "a large fleet",
            10_000,
            vec![with_tags(10, "traefik.http.routers.shop.rule=Host(`shop.example.org`)"); 2],
            false,
        ),
        ("many tags", 500, vec![with_tags(1000, "a-short-tag")], true),
        ("a route for each instance", 100, vec![with_tags(1000, "${NOMAD_ALLOC_INDEX}")], true),
        ("long after interpolation", 50, vec![with_tags(100, "${NOMAD_META_long}")], true),
        ("many services", 50, vec![Service::default(); 200], true),
    ] {
        let mut job = Job { meta: [("long".into(), "x".repeat(38_000))].into(), ..job("web", instances) };
        job.task_groups[0].services = services;
        assert_eq!(!crate::risks::judge(&Cluster::new(RULES).state, &job).added.is_empty(), is_refused, "{case}");
    }
}

#[test]
fn a_directory_that_is_filled_or_plainly_temporary_is_admitted() {
    let mut job = container("docker", &["conf:/etc/app", "local/data:/data", "/srv:/srv", "./site:/www:ro"]);
    let template = Template { dest_path: "conf/app.ini".into(), embedded_tmpl: "x".into(), ..Template::default() };
    job.task_groups[0].tasks[0].templates = vec![template];
    assert!(Cluster::new(RULES).warnings(job).contains("write the files to `local/site`"));
}

#[test]
fn a_stored_job_keeps_its_risks_with_a_warning_and_gets_no_other() {
    for stop in [false, true] {
        let mut cluster = Cluster::new(RULES);
        cluster.store(Job { stop, ..container("docker", &["pgdata:/data"]) });
        let edited = Job { priority: 60, ..container("docker", &["pgdata:/data"]) };
        assert!(cluster.warnings(edited).contains("deleted with the allocation"));

        let errors = cluster.errors(container("docker", &["pgdata:/data", "wal:/wal"]));
        assert!(errors.len() == 1 && errors[0].contains("wal:/wal"), "{errors:?}");
    }
}

#[test]
fn only_a_container_may_have_the_user_of_the_relay() {
    let as_user = |mut job: Job, user: &str| {
        job.task_groups[0].tasks[0].user = user.into();
        Cluster::new(RULES).errors(job).join("\n")
    };
    for user in ["65531", "65531:0"] {
        assert!(as_user(job("web", 1), user).contains("user of the mesh's relay"));
    }
    assert_eq!(as_user(job("web", 1), "65532:65531"), "");
    assert_eq!(as_user(container("docker", &[]), "65531"), "");
}

#[test]
fn the_port_of_the_mesh_is_warned_of() {
    let warnings = |value| {
        let mut job = job("web", 1);
        let reserved_ports = vec![Port { label: "http".into(), value, ..Port::default() }];
        job.task_groups[0].networks = vec![NetworkResource { reserved_ports, ..NetworkResource::default() }];
        Cluster::new(RULES).warnings(job)
    };
    assert!(warnings(4650).contains("reserve port 4650 for the mesh"));
    assert_eq!(warnings(4651), "");
}
