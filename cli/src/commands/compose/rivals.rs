//! Containers of Docker Compose that write to the data of a project. A service beside one would be a second writer.

use std::collections::BTreeSet;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use anyhow::bail;
use orch_compose::{MountSource, Project};
use orch_import::Engine;
use serde_json::Value as Json;

use super::engine::LocalEngine;

const PROJECT_LABEL: &str = "com.docker.compose.project";
const DIRECTORY_LABEL: &str = "com.docker.compose.project.working_dir";
/// On all containers of orch. They inherit the labels of Compose from an image that it has built.
const NODE_LABEL: &str = "io.orch.node_id";

/// A container, with one path or volume that it shares with a service.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rival {
    container: String,
    data: String,
}

/// The places that services of a project write to.
struct ProjectData<'a> {
    name: &'a str,
    directory: PathBuf,
    paths: Vec<PathBuf>,
    volumes: Vec<String>,
}

/// The rivals of `services` on this machine. An engine that this user cannot reach has none.
pub(super) async fn find(engine: Engine, project: &Project, services: &[String]) -> BTreeSet<Rival> {
    let mut data = ProjectData {
        name: project.name(),
        directory: resolved(project.directory()),
        paths: Vec::new(),
        volumes: Vec::new(),
    };
    for source in services.iter().flat_map(|service| project.writable_mounts(service)) {
        match source {
            MountSource::Path(path) if is_endpoint(&path) => {}
            MountSource::Path(path) => data.paths.push(resolved(&path)),
            MountSource::Volume(name) => data.volumes.push(name),
        }
    }
    if data.paths.is_empty() && data.volumes.is_empty() {
        return BTreeSet::new();
    }
    let mut containers = LocalEngine::containers_with_label(engine, PROJECT_LABEL).await;
    // A project may move from Docker to Podman at the same time.
    if engine != Engine::Docker {
        containers.extend(LocalEngine::containers_with_label(Engine::Docker, PROJECT_LABEL).await);
    }
    containers.iter().filter_map(|container| data.rival(container)).collect()
}

pub(super) fn refuse(rivals: &BTreeSet<Rival>) -> anyhow::Result<()> {
    if rivals.is_empty() {
        return Ok(());
    }
    let named: Vec<String> = rivals.iter().map(|rival| format!("{} ({})", rival.container, rival.data)).collect();
    bail!(
        "containers of Docker Compose use this project's data, and a second writer would damage it: {}. \
         Run `docker compose down` first, without -v",
        named.join(", ")
    )
}

impl ProjectData<'_> {
    /// `container` is as `docker container inspect` prints it.
    fn rival(&self, container: &Json) -> Option<Rival> {
        let labels = &container["Config"]["Labels"];
        if !labels[NODE_LABEL].is_null() || !may_run(container) {
            return None;
        }
        let directory = labels[DIRECTORY_LABEL].as_str().map(|path| resolved(Path::new(path)));
        let is_of_project = labels[PROJECT_LABEL] == self.name || directory.as_ref() == Some(&self.directory);
        let mut writable = container["Mounts"].as_array()?.iter().filter(|mount| mount["RW"] == true);
        let data = writable.find_map(|mount| self.shared_data(mount, is_of_project))?;
        Some(Rival { container: container["Name"].as_str()?.trim_start_matches('/').to_owned(), data })
    }

    fn shared_data(&self, mount: &Json, is_of_project: bool) -> Option<String> {
        if let Some(name) = mount["Name"].as_str()
            && is_of_project
            && self.volumes.iter().any(|own| own == name)
        {
            return Some(format!("volume {name}"));
        }
        let source = resolved(Path::new(mount["Source"].as_str().filter(|source| source.starts_with('/'))?));
        // Projects share other paths on purpose, such as a library of media.
        let is_inside = source.starts_with(&self.directory) && source != self.directory;
        if !is_of_project && !is_inside {
            return None;
        }
        let overlaps = self.paths.iter().any(|own| own.starts_with(&source) || source.starts_with(own));
        overlaps.then(|| source.display().to_string())
    }
}

/// The engine starts a stopped container with `restart: always` when it starts itself.
fn may_run(container: &Json) -> bool {
    ["Running", "Paused", "Restarting"].into_iter().any(|state| container["State"][state] == true)
        || container["HostConfig"]["RestartPolicy"]["Name"] == "always"
}

/// Whether `path` is a socket or a device such as `/dev/net/tun`, which holds no data.
fn is_endpoint(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.file_type().is_socket() || found.file_type().is_char_device())
}

/// Without links, if this user can follow them.
fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn container(project: &str, source: &str) -> Json {
        json!({
            "Name": "/db-1",
            "State": {"Running": true},
            "Config": {"Labels": {PROJECT_LABEL: project, DIRECTORY_LABEL: format!("/projects/{project}")}},
            "Mounts": [{"Source": source, "RW": true}],
        })
    }

    fn shared_with(container: &Json) -> Option<String> {
        let paths = vec!["/projects/shop/postgres".into(), "/library".into()];
        let data = ProjectData { name: "shop", directory: "/projects/shop".into(), paths, volumes: vec!["db".into()] };
        data.rival(container).map(|rival| rival.data)
    }

    #[test]
    fn a_container_of_the_project_is_a_rival_if_it_writes_to_the_same_files() {
        for source in ["/projects/shop/postgres", "/projects/shop/postgres/wal", "/projects/shop", "/library"] {
            assert_eq!(shared_with(&container("shop", source)).as_deref(), Some(source));
        }
        assert_eq!(shared_with(&container("shop", "/projects/shop/postgres-old")), None);
        let mut other = container("shop", "/engine/volumes/db");
        other["Mounts"][0]["Name"] = json!("db");
        assert_eq!(shared_with(&other).as_deref(), Some("volume db"));
        other["Mounts"][0]["RW"] = json!(false);
        assert_eq!(shared_with(&other), None);
    }

    #[test]
    fn another_project_is_a_rival_only_within_the_directory_of_this_one() {
        assert!(shared_with(&container("other", "/projects/shop/postgres")).is_some());
        for source in ["/library", "/", "/projects/shop"] {
            assert_eq!(shared_with(&container("other", source)), None, "{source}");
        }
        let mut renamed = container("other", "/library");
        renamed["Config"]["Labels"][DIRECTORY_LABEL] = json!("/projects/shop");
        assert!(shared_with(&renamed).is_some());
    }

    #[test]
    fn own_containers_and_those_that_stay_stopped_are_no_rivals() {
        let mut own = container("shop", "/library");
        own["Config"]["Labels"][NODE_LABEL] = json!("1");
        assert_eq!(shared_with(&own), None);
        let mut stopped = container("shop", "/library");
        stopped["State"]["Running"] = json!(false);
        assert_eq!(shared_with(&stopped), None);
        stopped["HostConfig"]["RestartPolicy"]["Name"] = json!("always");
        assert!(shared_with(&stopped).is_some());
    }
}
