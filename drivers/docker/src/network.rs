//! Networks that containers share with other tasks of their allocation.
//!
//! The engine puts containers only into networks that it has created. So it creates one for a container that does nothing but
//! wait, the holder, and the containers of the tasks join that.

use std::collections::HashMap;
use std::path::PathBuf;

use bollard::Docker;
use bollard::errors::Error as EngineError;
use bollard::models::{ContainerCreateBody, HostConfig, HostConfigLogConfig, Mount, MountType};
use bollard::query_parameters::{CreateContainerOptions, CreateImageOptions, StartContainerOptions};
use futures::TryStreamExt as _;
use orch_driver::{Error, TaskNetwork, TaskSpec, resolver};
use orch_model::AllocId;
use orch_model::job::DnsConfig;

use crate::engine;
use crate::launch::force_removal;
use crate::plan::{ContainerPlan, NODE_ID_LABEL, holder_name};
use crate::task_config::Network;

/// The image of holders. It has nothing but their program.
const IMAGE: &str = "orch/network";
const IMAGE_TAG: &str = "1";
const PROGRAM: &str = "orch-network";

/// Creates the network of an allocation, unless it exists, and returns the file of its namespace.
pub(crate) async fn create(
    docker: &Docker,
    node_id: &str,
    alloc: AllocId,
    hostname: Option<&str>,
) -> Result<PathBuf, Error> {
    let name = holder_name(alloc);
    let failed = |doing: &str, error: &EngineError| engine::failed(format_args!("{doing} the container {name}"), error);
    if let Some(namespace) = find(docker, &name).await? {
        return Ok(namespace);
    }
    remove(docker, alloc).await?;
    let body = holder(node_id, hostname.map_or_else(|| alloc.default_hostname(), str::to_owned));
    let options = CreateContainerOptions { name: Some(name.clone()), ..CreateContainerOptions::default() };
    let mut created = docker.create_container(Some(options.clone()), body.clone()).await;
    if created.as_ref().is_err_and(engine::is_missing) {
        import_image(docker).await?;
        created = docker.create_container(Some(options), body).await;
    }
    created.map_err(|error| failed("creating", &error))?;
    let started = docker.start_container(&name, None::<StartContainerOptions>).await;
    started.map_err(|error| failed("starting", &error))?;
    find(docker, &name).await?.ok_or_else(|| Error::Failed {
        message: format!("the process of the container {name} cannot be found: the engine must run on this machine"),
        source: None,
    })
}

/// Removes the network of an allocation.
pub(crate) async fn remove(docker: &Docker, alloc: AllocId) -> Result<(), Error> {
    match docker.remove_container(&holder_name(alloc), Some(force_removal())).await {
        Ok(()) => Ok(()),
        Err(error) if engine::is_missing(&error) || engine::is_conflict(&error) => Ok(()),
        Err(error) => Err(engine::failed(format_args!("removing the network of allocation {alloc}"), &error)),
    }
}

fn holder(node_id: &str, hostname: String) -> ContainerCreateBody {
    ContainerCreateBody {
        image: Some(format!("{IMAGE}:{IMAGE_TAG}")),
        hostname: Some(hostname),
        entrypoint: Some(vec![format!("/{PROGRAM}")]),
        labels: Some(HashMap::from([(NODE_ID_LABEL.to_owned(), node_id.to_owned())])),
        host_config: Some(HostConfig {
            network_mode: Some("none".to_owned()),
            cap_drop: Some(vec!["ALL".to_owned()]),
            readonly_rootfs: Some(true),
            log_config: Some(HostConfigLogConfig { typ: Some("none".to_owned()), config: None }),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    }
}

/// The namespace of a running holder.
async fn find(docker: &Docker, name: &str) -> Result<Option<PathBuf>, Error> {
    let found = match engine::inspect(docker, name).await {
        Ok(found) => found,
        Err(error) if engine::is_missing(&error) => return Ok(None),
        Err(error) => return Err(engine::failed(format_args!("inspecting the container {name}"), &error)),
    };
    let pid = found.state.filter(|state| state.running == Some(true)).and_then(|state| state.pid);
    let (Some(pid), Some(id)) = (pid, found.id) else { return Ok(None) };
    let process = tokio::task::spawn_blocking(move || process_of(pid, &id)).await;
    Ok(process.ok().flatten().map(|pid| format!("/proc/{pid}/ns/net").into()))
}

/// The process of a container, in case the engine counts processes otherwise: it may have a process namespace of its own.
fn process_of(reported: i64, container: &str) -> Option<i64> {
    let is_in = |pid: &i64| {
        std::fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|groups| groups.contains(container))
    };
    let all = || std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let others = || all().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).find(is_in);
    Some(reported).filter(is_in).or_else(others)
}

async fn import_image(docker: &Docker) -> Result<(), Error> {
    // Each further import would take the tag, and leave the image before it behind.
    static IMPORTING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _importing = IMPORTING.lock().await;
    if docker.inspect_image(&format!("{IMAGE}:{IMAGE_TAG}")).await.is_ok() {
        return Ok(());
    }
    let program = program().ok_or_else(|| Error::Failed {
        message: "containers cannot share a network on this kind of processor".to_owned(),
        source: None,
    })?;
    let mut header = tar::Header::new_gnu();
    header.set_size(u64::try_from(program.len()).unwrap_or(0));
    header.set_mode(0o755);
    let mut archive = tar::Builder::new(Vec::new());
    let archive = archive.append_data(&mut header, PROGRAM, &program[..]).and_then(|()| archive.into_inner());
    let archive = archive.map_err(|error| Error::failed("the image of networks cannot be made", error))?;
    let options = CreateImageOptions {
        from_src: Some("-".to_owned()),
        repo: Some(IMAGE.to_owned()),
        tag: Some(IMAGE_TAG.to_owned()),
        ..CreateImageOptions::default()
    };
    let imported = docker.create_image(Some(options), Some(bollard::body_full(archive.into())), None);
    let imported = imported.try_collect::<Vec<_>>().await;
    imported.map(drop).map_err(|error| engine::failed("importing the image of networks", &error))
}

/// A program that waits for ever: an ELF file with one segment.
fn program() -> Option<Vec<u8>> {
    const BASE: u64 = 0x40_0000;
    const HEADERS: u64 = 64 + 56;
    // `pause`, or where that is missing `ppoll` without descriptors and timeout, in a loop.
    let (machine, code): (u16, Vec<u8>) = match std::env::consts::ARCH {
        "x86_64" => (62, vec![0xb8, 0x22, 0, 0, 0, 0x0f, 0x05, 0xeb, 0xf7]),
        "aarch64" => {
            let words: [u32; 8] = [
                0xd280_0000,
                0xd280_0001,
                0xd280_0002,
                0xd280_0003,
                0xd280_0004,
                0xd280_0928,
                0xd400_0001,
                0x17ff_fff9,
            ];
            (183, words.iter().flat_map(|word| word.to_le_bytes()).collect())
        }
        _ => return None,
    };
    let size = HEADERS + u64::try_from(code.len()).ok()?;
    let mut file = vec![0x7f, b'E', b'L', b'F', 2, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    file.extend([2, machine].iter().flat_map(|half| half.to_le_bytes()));
    file.extend(1u32.to_le_bytes());
    file.extend([BASE + HEADERS, 64, 0].iter().flat_map(|long| long.to_le_bytes()));
    file.extend(0u32.to_le_bytes());
    file.extend([64u16, 56, 1, 0, 0, 0].iter().flat_map(|half| half.to_le_bytes()));
    // The segment: loaded, readable and executable.
    file.extend([1u32, 5].iter().flat_map(|word| word.to_le_bytes()));
    file.extend([0, BASE, BASE, size, size, 0x1_0000].iter().flat_map(|long| long.to_le_bytes()));
    file.extend(code);
    Some(file)
}

/// Refuses a `network_mode` that joins a container of another allocation, whose loopback interface is private to it.
pub(crate) async fn check_joined(docker: &Docker, spec: &TaskSpec, task: &Network, plugin: &str) -> Result<(), Error> {
    let Some(joined) = task.mode.as_deref().and_then(|mode| mode.strip_prefix("container:")) else { return Ok(()) };
    // One of its own allocation may not exist yet. The engine also takes the beginning of an ID, which has no `-`.
    if joined.ends_with(&format!("-{}", spec.id.alloc_id)) {
        return Ok(());
    }
    let found = engine::inspect(docker, joined).await.map_err(|error| Error::StartFailed {
        message: format!("network_mode: {}", engine::describe(&error)),
        recoverable: true,
    })?;
    if found.config.and_then(|config| config.labels).is_some_and(|labels| labels.contains_key(NODE_ID_LABEL)) {
        return Err(Error::permanent(format_args!(
            "network_mode: container {joined} belongs to another allocation: set allow_privileged in plugin {plugin:?}"
        )));
    }
    Ok(())
}

/// Gives a container that joins the network of its allocation its own files for names: the engine takes no such options for
/// it. Blocks on the disk.
pub(crate) fn mount_names(plan: &mut ContainerPlan, spec: &TaskSpec, task: &Network) -> Result<(), Error> {
    let Some(network) = spec.network.as_ref().filter(|_| task.mode.is_none()) else { return Ok(()) };
    let own = DnsConfig {
        servers: task.dns_servers.clone(),
        searches: task.dns_search_domains.clone(),
        options: task.dns_options.clone(),
    };
    let dns = spec.dns.clone().or_else(|| (own != DnsConfig::default()).then_some(own));
    let resolver = dns.map(|dns| resolver::write(&dns, &spec.dirs)).transpose()?;
    let hostname = network.hostname.clone().unwrap_or_else(|| spec.id.alloc_id.default_hostname());
    let hosts = resolver::write_private("hosts", &hosts(network, &hostname, &task.extra_hosts), &spec.dirs)?;
    let mount = |source: PathBuf, target: &str| Mount {
        target: Some(target.to_owned()),
        source: Some(source.display().to_string()),
        typ: Some(MountType::BIND),
        read_only: Some(true),
        ..Mount::default()
    };
    let mounts = resolver.map(|file| mount(file, resolver::FILE)).into_iter();
    // Writable, like the one of the engine: some images add lines at their start.
    let mounts = mounts.chain([Mount { read_only: None, ..mount(hosts, resolver::HOSTS) }]);
    let container = plan.body.host_config.get_or_insert_default();
    // The job may mount its own, and the engine refuses a second mount at one path.
    let bound = container.binds.iter().flatten().filter_map(|bind| bind.split(':').nth(1));
    let taken: Vec<_> =
        container.mounts.iter().flatten().map(|mount| mount.target.as_deref()).chain(bound.map(Some)).collect();
    let mounts: Vec<_> = mounts.filter(|mount| !taken.contains(&mount.target.as_deref())).collect();
    container.mounts.get_or_insert_default().extend(mounts);
    Ok(())
}

/// The lines of `/etc/hosts`. `extra` has entries such as `name:address`.
fn hosts(network: &TaskNetwork, hostname: &str, extra: &[String]) -> String {
    let mut text = "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n".to_owned();
    let names = network.own_names(hostname);
    let own = [(names.as_str(), network.own_address().to_string())];
    let gateway = network.gateway.map(|address| address.to_string()).unwrap_or_default();
    let extra = extra.iter().filter_map(|entry| entry.split_once(['=', ':'])).map(|(name, address)| {
        (name, if address == "host-gateway" { gateway.clone() } else { address.trim_matches(['[', ']']).to_owned() })
    });
    for (name, address) in own.into_iter().chain(extra).filter(|(_, address)| !address.is_empty()) {
        text.push_str(&format!("{address} {name}\n"));
    }
    resolver::add_task_names(&mut text, network);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_the_job_and_of_the_allocation_are_in_the_hosts_file() {
        let network = TaskNetwork {
            namespace: PathBuf::new(),
            address: Some([10, 0, 0, 5].into()),
            gateway: Some([10, 0, 0, 1].into()),
            hostname: None,
            full_name: None,
            task_names: Vec::new(),
        };
        let extra = ["db:192.0.2.7", "host.docker.internal:host-gateway", "six=[2001:db8::1]"].map(str::to_owned);
        let text = hosts(&network, "web", &extra);
        let lines: Vec<_> = text.lines().skip(2).collect();
        assert_eq!(lines, ["10.0.0.5 web", "192.0.2.7 db", "10.0.0.1 host.docker.internal", "2001:db8::1 six"]);
    }

    #[test]
    fn the_program_of_a_holder_waits_until_it_is_killed() {
        let Some(program) = program() else { return };
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(PROGRAM);
        std::fs::write(&file, program).unwrap();
        std::fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
        let mut child = std::process::Command::new(&file).spawn().unwrap();
        assert!(child.try_wait().unwrap().is_none());
        child.kill().unwrap();
        let status = child.wait().unwrap();
        assert_eq!(std::os::unix::process::ExitStatusExt::signal(&status), Some(9));
    }
}
