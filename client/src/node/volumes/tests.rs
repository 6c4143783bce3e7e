use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use orch_model::{Nanos, StateIndex};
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
    volumes.delete(id(1)).unwrap();
    volumes.delete(id(1)).unwrap();
    assert!(!path.exists());
    drop(volumes);
    assert!(node.volumes().find("data", "default").is_none());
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
    volumes.delete(id(2)).unwrap();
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

    let (first, now) = (nodes[0].volumes(), crate::clock::wall_clock());
    for (hours, is_kept) in [(23, true), (25, false)] {
        first.remove_expired_copies(now.plus(Nanos::from_secs(hours * 3600)));
        assert_eq!(old.join("rows").exists(), is_kept, "after {hours} hours");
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
    second.keep_up(upkeep::Round::Later);
    assert!(partial.exists());
    drop(second);
    nodes[1].volumes().keep_up(upkeep::Round::Later);
    assert!(!partial.exists());
}
