use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use orch_api::volume::{DeletedVolumeData, HostVolumeCapability};
use orch_api::volume_trash::{NodeTrashQuery, TrashEntry};
use orch_model::{AllocId, Nanos, StateIndex};
use orch_node_api::local::Disposal;
use uuid::Uuid;

use super::*;

struct Node {
    dir: tempfile::TempDir,
    config: Config,
}

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new(dir.path().join("state"), dir.path().join("alloc"));
        fs::create_dir(&config.state_dir).unwrap();
        let certs = HostVolume { path: dir.path().to_owned(), read_only: true };
        config.host_volumes.insert("certs".to_owned(), certs);
        Self { dir, config }
    }

    fn volumes(&self) -> HostVolumes {
        let (state, stored) = LocalState::open(&self.config).unwrap();
        HostVolumes::new(&self.config, NodeId::default(), state, stored.volumes)
    }
}

fn request(number: u128, name: &str) -> HostVolumeRequest {
    HostVolumeRequest {
        id: Uuid::from_u128(number).to_string(),
        name: name.to_owned(),
        namespace: "default".to_owned(),
        plugin_id: MKDIR.to_owned(),
        parameters: BTreeMap::from([("mode".to_owned(), "0751".to_owned())]),
        ..HostVolumeRequest::default()
    }
}

fn id(number: u128) -> HostVolumeId {
    HostVolumeId::from_uuid(Uuid::from_u128(number))
}

#[test]
fn a_created_volume_survives_a_restart_and_is_deleted_with_its_data() {
    let node = Node::new();
    let volumes = node.volumes();
    let first = volumes.create(&request(1, "data"), Use::Idle).unwrap();
    let path = PathBuf::from(&first.path);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o7777, 0o751);
    fs::write(path.join("rows"), "1").unwrap();
    assert_eq!(volumes.create(&request(1, "data"), Use::Idle).unwrap().path, first.path);
    drop(volumes);

    let volumes = node.volumes();
    let mut description = NodeDescription::default();
    volumes.describe(&mut description);
    assert_eq!(description.host_volumes["data"].id, Some(id(1)));
    assert!(description.host_volumes["certs"].read_only);
    assert_eq!(volumes.find("data", "default").map(|found| found.path), Some(path.clone()));
    assert_eq!(volumes.find("data", "other"), None);
    for _ in 0..2 {
        assert_eq!(volumes.delete(id(1), None, Disposal::Erase).unwrap(), DeletedVolumeData::default());
    }
    assert!(!path.exists() && trash(&volumes, "default").is_empty());
    drop(volumes);
    assert!(node.volumes().find("data", "default").is_none());
}

#[test]
fn a_volume_that_the_trash_would_not_keep_is_deleted_only_on_request() {
    let node = Node::new();
    let mut volumes = node.volumes();
    let path = PathBuf::from(volumes.create(&request(1, "data"), Use::Idle).unwrap().path);
    volumes.create(&request(2, "other"), Use::Idle).unwrap();
    volumes.measure_disk = |_| Some(DiskSpace { free: 50 << 30, total: 1000 << 30 });
    assert!(volumes.delete(id(2), None, Disposal::Trash).unwrap().trashed.is_some());

    volumes.measure_disk = |_| Some(DiskSpace { free: 1 << 30, total: 20 << 30 });
    let error = volumes.delete(id(1), None, Disposal::Trash).unwrap_err().to_string();
    assert!(error.contains("-now") && path.is_dir(), "{error}");
    volumes.delete(id(1), None, Disposal::Erase).unwrap();
    assert!(!path.exists());
}

#[test]
fn deleting_a_registered_volume_keeps_its_directory() {
    let node = Node::new();
    let volumes = node.volumes();
    let path = node.dir.path().join("existing");
    let registered = HostVolumeRequest { host_path: path.display().to_string(), ..request(2, "existing") };
    let missing = volumes.create(&registered, Use::Idle).unwrap_err();
    assert!(matches!(missing, HostVolumeError::NotADirectory(_)), "{missing}");
    fs::create_dir(&path).unwrap();
    volumes.create(&registered, Use::Idle).unwrap();
    assert_eq!(volumes.delete(id(2), None, Disposal::Erase).unwrap().kept_path, registered.host_path);
    assert!(path.is_dir());
}

#[test]
fn a_rejected_request_leaves_no_directory() {
    let node = Node::new();
    let volumes = node.volumes();
    volumes.create(&request(1, "data"), Use::Idle).unwrap();
    let with = |key: &str, value: &str| HostVolumeRequest {
        parameters: BTreeMap::from([(key.to_owned(), value.to_owned())]),
        ..request(3, "new")
    };
    for (rejected, expected) in [
        (request(3, "data"), "another host volume named \"data\""),
        (request(3, "certs"), "another host volume named \"certs\""),
        (HostVolumeRequest { plugin_id: "zfs".into(), ..request(3, "new") }, "no host volume plugin \"zfs\""),
        (HostVolumeRequest { id: "../x".into(), ..request(3, "new") }, "invalid volume ID"),
        (with("mode", "99"), "invalid mode \"99\""),
        (with("uid", "-1"), "invalid uid \"-1\""),
        (with("size", "1"), "no parameter \"size\""),
    ] {
        let error = volumes.create(&rejected, Use::Idle).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(fs::read_dir(&node.config.host_volumes_dir).unwrap().count(), 1);
}

/// Runs one round of the move with this ID.
fn copy(from: &HostVolumes, to: &HostVolumes, move_id: u64, is_last: bool) -> PathBuf {
    let round = orch_node_api::local::CopyRound { move_id: StateIndex(move_id), is_last };
    let known = archive::Stamps::decode(&to.prepare_copy(&request(1, "data"), round.move_id).unwrap());
    let mut changes = Vec::new();
    archive::send_changes(&from.get(id(1)).unwrap().path, &known, archive::Writers::Stopped, &mut changes).unwrap();
    to.update_copy(id(1), &mut changes.as_slice(), round).unwrap().path.into()
}

#[test]
fn a_volume_that_has_left_is_removed_a_day_later_and_one_that_has_returned_never() {
    let nodes = [Node::new(), Node::new()];
    let [first, second] = nodes.each_ref().map(Node::volumes);
    let old = PathBuf::from(first.create(&request(1, "data"), Use::Idle).unwrap().path);
    fs::write(old.join("rows"), "1").unwrap();
    copy(&first, &second, 10, false);
    assert_eq!(second.find("data", "default"), None, "a partial copy is not used");
    assert_eq!(copy(&first, &second, 10, true), copy(&first, &second, 10, true), "an answer was lost");
    first.drop_copy(id(1), StateIndex(11)).unwrap();
    let returned = copy(&second, &first, 20, true);
    first.drop_copy(id(1), StateIndex(11)).unwrap();
    drop(first);

    let first = nodes[0].volumes();
    let now = crate::clock::wall_clock();
    for (hours, is_kept) in [(23, true), (25, false)] {
        first.trash.tidy(now.plus(Nanos::from_secs(hours * 3600)), &|_| None);
        let kept =
            first.old_copies().iter().any(|(volume, copy)| *volume == id(1) && copy.data().join("rows").exists());
        assert_eq!(kept, is_kept, "after {hours} hours");
    }
    assert_eq!(first.get(id(1)).unwrap().path, returned);
    assert_eq!(fs::read_to_string(returned.join("rows")).unwrap(), "1");
}

#[test]
fn a_partial_copy_is_kept_while_it_is_filled_and_removed_after_a_restart() {
    let nodes = [Node::new(), Node::new()];
    let [first, second] = nodes.each_ref().map(Node::volumes);
    first.create(&request(1, "data"), Use::Idle).unwrap();
    let partial = copy(&first, &second, 10, false);
    second.keep_up(upkeep::Round::Later, &crate::clock::Clock::start());
    assert!(partial.exists());
    drop(second);
    nodes[1].volumes().keep_up(upkeep::Round::Later, &crate::clock::Clock::start());
    assert!(!partial.exists());
}

fn trash(volumes: &HostVolumes, namespace: &str) -> Vec<TrashEntry> {
    volumes.list_trash(&NodeTrashQuery { namespaces: vec![namespace.into()], volume: String::new() }).entries
}

fn at(path: &std::path::Path, number: u128, name: &str) -> HostVolumeRequest {
    HostVolumeRequest { host_path: path.display().to_string(), ..request(number, name) }
}

#[test]
fn a_deleted_volume_returns_from_the_trash_with_its_definition_after_a_restart() {
    let node = Node::new();
    let volumes = node.volumes();
    let path = PathBuf::from(volumes.create(&request(1, "data"), Use::Idle).unwrap().path);
    fs::write(path.join("rows"), "1").unwrap();
    let capabilities = vec![HostVolumeCapability::new(&Default::default())];
    let definition = HostVolumeRequest { capabilities, migrate: true, ..request(1, "data") };
    let entry = volumes.delete(id(1), Some(definition.clone()), Disposal::Trash).unwrap().trashed.unwrap();
    assert!(!path.exists() && entry.volume.migrate);
    drop(volumes);

    let volumes = node.volumes();
    assert_eq!((trash(&volumes, "default"), trash(&volumes, "other")), (vec![entry], vec![]));
    volumes.create(&request(2, "data"), Use::Idle).unwrap();
    assert!(matches!(volumes.restore_from_trash(&definition), Err(HostVolumeError::NameTaken(_))));
    let renamed = HostVolumeRequest { name: "old".into(), ..definition };
    for _ in 0..2 {
        assert_eq!(PathBuf::from(volumes.restore_from_trash(&renamed).unwrap().path), path);
    }
    assert!(path.join("rows").exists() && trash(&volumes, "default").is_empty());
    drop(volumes);
    let reported = node.volumes().report(id(1)).unwrap().volume;
    assert_eq!((reported.name.as_str(), reported.requested_capabilities), ("old", renamed.capabilities));
}

#[test]
fn the_scheduler_counts_the_trash_as_free_disk_after_a_restart() {
    let node = Node::new();
    fs::create_dir(&node.config.alloc_dir).unwrap();
    let volumes = node.volumes();
    let path = PathBuf::from(volumes.create(&request(1, "data"), Use::Idle).unwrap().path);
    fs::write(path.join("rows"), vec![1; 3 << 20]).unwrap();
    volumes.delete(id(1), None, Disposal::Trash).unwrap();
    drop(volumes);
    let volumes = node.volumes();
    let mut description = NodeDescription::default();
    for _ in 0..2 {
        volumes.describe(&mut description);
        assert_eq!(description.resources.disk, MebiBytes(3));
    }
}

#[test]
fn a_new_directory_of_volumes_loses_neither_those_that_were_moved_nor_the_trash_of_the_others() {
    let mut node = Node::new();
    let volumes = node.volumes();
    let [moved, left] = [(1, "moved"), (2, "left")]
        .map(|(number, name)| PathBuf::from(volumes.create(&request(number, name), Use::Idle).unwrap().path));
    drop(volumes);
    node.config.host_volumes_dir = node.dir.path().join("larger");
    let new_path = node.config.host_volumes_dir.join(moved.file_name().unwrap());
    fs::create_dir(&node.config.host_volumes_dir).unwrap();
    fs::rename(&moved, &new_path).unwrap();
    node.config.host_volumes.clear();

    let volumes = node.volumes();
    assert!(volumes.delete(id(2), None, Disposal::Trash).unwrap().trashed.is_some());
    assert!(!left.exists());
    assert_eq!(trash(&volumes, NodeTrashQuery::ALL_NAMESPACES).len(), 1);
    drop(volumes);
    fs::create_dir(&moved).unwrap();
    assert_eq!(node.volumes().find("moved", "default").unwrap().path, new_path);
}

#[test]
fn a_retention_of_zero_keeps_no_trash() {
    let mut node = Node::new();
    node.config.trash_retention = std::time::Duration::ZERO;
    let volumes = node.volumes();
    volumes.create(&request(1, "data"), Use::Idle).unwrap();
    assert_eq!(volumes.delete(id(1), None, Disposal::Trash).unwrap(), DeletedVolumeData::default());
    assert_eq!(fs::read_dir(&node.config.host_volumes_dir).unwrap().count(), 0);
}

#[test]
fn a_directory_stays_while_another_name_stands_for_a_part_of_it() {
    let node = Node::new();
    let volumes = node.volumes();
    let inner = PathBuf::from(volumes.create(&request(1, "data"), Use::Idle).unwrap().path).join("inner");
    let link = node.dir.path().join("link");
    fs::create_dir(&inner).unwrap();
    std::os::unix::fs::symlink(&inner, &link).unwrap();
    volumes.create(&at(&link, 2, "alias"), Use::Idle).unwrap();
    let deleted = volumes.delete(id(1), None, Disposal::Erase).map(drop);
    for refused in [deleted, volumes.drop_copy(id(1), StateIndex(1))] {
        assert!(refused.unwrap_err().to_string().contains("also belong to volume alias"));
    }
    volumes.delete(id(2), None, Disposal::Erase).unwrap();
    assert!(inner.exists());
    volumes.delete(id(1), None, Disposal::Erase).unwrap();
}

#[test]
fn a_registered_volume_takes_another_directory_only_while_it_is_unused() {
    let node = Node::new();
    let volumes = node.volumes();
    let [old, new] = ["old", "new"].map(|name| node.dir.path().join(name));
    [&old, &new].iter().for_each(|dir| fs::create_dir(dir).unwrap());
    volumes.create(&at(&old, 1, "data"), Use::Idle).unwrap();
    volumes.create(&at(&old, 1, "data"), Use::Mounted).unwrap();
    assert!(volumes.create(&at(&new, 1, "data"), Use::Mounted).unwrap_err().to_string().contains("is in use"));
    volumes.create(&at(&new, 1, "data"), Use::Idle).unwrap();
    assert_eq!(volumes.find("data", "default").unwrap().path, new);
}

#[test]
fn a_copy_that_an_older_agent_has_kept_goes_into_the_trash() {
    let node = Node::new();
    let order = order_for(&request(1, "data"), "left".into());
    fs::create_dir_all(node.config.host_volumes_dir.join("left")).unwrap();
    let list = serde_json::json!([{ "order": order, "remove_at": 1 }]);
    fs::write(node.config.state_dir.join("volume-copies.json"), list.to_string()).unwrap();
    let volumes = node.volumes();
    volumes.remove_spare_copies();
    assert_eq!(trash(&volumes, "default")[0].origin, TrashEntry::MOVED);
}

mod needs_root {
    use std::os::unix::fs::MetadataExt as _;

    use nix::mount::{MsFlags, mount, umount};

    use super::*;

    #[test]
    fn an_update_applies_the_parameters_that_it_changes() {
        let node = Node::new();
        let volumes = node.volumes();
        let mut request = request(1, "data");
        let path = volumes.create(&request, Use::Idle).unwrap().path;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).unwrap();
        request.parameters.insert("uid".into(), "7".into());
        volumes.create(&request, Use::Idle).unwrap();
        let facts = fs::metadata(&path).unwrap();
        assert_eq!((facts.uid(), facts.mode() & 0o777), (7, 0o777));
    }

    #[test]
    fn a_volume_with_a_mount_in_it_is_not_deleted() {
        let node = Node::new();
        let volumes = node.volumes();
        let share = PathBuf::from(volumes.create(&request(1, "data"), Use::Idle).unwrap().path).join("share");
        fs::create_dir(&share).unwrap();
        mount(Some("tmpfs"), &share, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
        let refused = volumes.delete(id(1), None, Disposal::Trash);
        umount(&share).unwrap();
        assert!(refused.unwrap_err().to_string().contains("unmount it first"));
    }

    #[test]
    fn a_sticky_disk_on_another_file_system_is_restored_as_a_volume() {
        let node = Node::new();
        let allocs = &node.config.alloc_dir;
        fs::create_dir(allocs).unwrap();
        mount(Some("tmpfs"), allocs, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
        fs::create_dir(allocs.join("ended")).unwrap();
        fs::write(allocs.join("ended/rows"), "1").unwrap();
        let volumes = node.volumes();
        let trashed = volumes.trash_sticky_disk(AllocId::from_uuid(Uuid::from_u128(1)), None, &allocs.join("ended"));
        let id = trash(&volumes, "").pop().map(|entry| entry.volume.id).unwrap_or_default();
        let restored = volumes.restore_from_trash(&HostVolumeRequest { id, ..request(1, "data") });
        umount(allocs).unwrap();
        trashed.unwrap();
        assert!(PathBuf::from(restored.unwrap().path).join("rows").exists() && trash(&volumes, "").is_empty());
    }
}
