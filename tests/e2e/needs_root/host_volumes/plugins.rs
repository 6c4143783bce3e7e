//! The plugin `loop`, and plugins that are programs.

use std::fs;

use orch_tests::api::text;
use orch_tests::{Cluster, processes, storage};

use super::{Site, WRITE, user, volume_file};

#[test]
fn a_loop_volume_holds_its_size_grows_and_is_mounted_again_after_a_reboot() {
    // Where the kernel grows only unmounted file systems, a copy of the mount in another test's namespace would prevent it.
    processes::isolate_mounts().unwrap();
    let mut site = Site::start(1);
    let sized = |size: &str| format!("plugin_id = \"loop\"\ncapacity_min = {size:?}");
    for (extra, reason) in
        [(sized("1MiB"), "at least 8MiB"), (sized("1000TiB"), "too little free disk"), (sized("0"), "needs it")]
    {
        site.cli().assert_refused(&["volume", "create", &site.file(&volume_file("data", &extra))], reason);
    }
    let path = site.create("data", &sized("16MiB"));
    let fill = || fs::write(path.join("fill"), vec![1; 20 << 20]).map_err(|error| error.kind());
    assert_eq!(fill(), Err(std::io::ErrorKind::StorageFull));
    let node = site.cluster.api().get(&format!("/v1/node/{}", text(&site.volume("data")["NodeID"]))).unwrap();
    assert_eq!(node["ReservedResources"]["Disk"]["DiskMB"], 16);

    let id = text(&site.volume("data")["ID"]);
    let resize =
        |size| ["volume".into(), "create".into(), format!("-id={id}"), site.file(&volume_file("data", &sized(size)))];
    site.cli().ok(resize("64MiB"));
    assert_eq!((fill(), &site.volume("data")["CapacityBytes"]), (Ok(()), &(64 << 20).into()));
    assert!(site.cli().run(resize("32MiB")).stderr.contains("cannot shrink"));

    site.cluster.run_job(&user(WRITE, "").replace("attempts = 0", "delay = \"0.1s\""));
    site.writer_on(&site.cluster.clients[0]);
    site.cluster.clients[0].kill();
    processes::wipe(&site.cluster.clients[0].dir, site.cluster.cgroup_parent()).unwrap();
    assert!(!path.exists());
    site.cluster.clients[0].start();
    fs::remove_file(path.join("log")).unwrap();
    site.writer_on(&site.cluster.clients[0]);
    assert!(path.join("fill").exists());

    site.stop_user();
    site.cluster.clients[0].kill();
    processes::wipe(&site.cluster.clients[0].dir, site.cluster.cgroup_parent()).unwrap();
    let home = site.cluster.clients[0].data_dir().join("host_volumes");
    orch_tests::lan::shell(&format!("find {} -type f -delete", home.display())).unwrap();
    site.cluster.clients[0].start();
    site.cluster.run_job(&user(WRITE, ""));
    site.cli().wait_shown(&["job", "why", "db"], &["volume data is unavailable: its plugin cannot restore it"]);
    site.cli().ok(["volume", "delete", "data"]);
    assert_eq!(fs::read_dir(site.cluster.clients[0].data_dir().join("host_volumes")).unwrap().count(), 0);
}

#[test]
fn a_program_creates_restores_and_deletes_a_volume() {
    let programs = format!("host_volume_plugin_dir = {:?}", storage::repository().join("examples/volumes/plugins"));
    let mut site = Site { cluster: Cluster::builder().servers(1).clients(1).client_hcl(&programs).start() };
    let missing = site.file(&volume_file("data", "plugin_id = \"lvm\""));
    site.cli().assert_refused(&["volume", "create", &missing], "no host volume plugin lvm");
    let without_size = site.file(&volume_file("data", "plugin_id = \"tmpfs\""));
    site.cli().assert_refused(&["volume", "create", &without_size], "set capacity_min");

    let path = site.create("data", "plugin_id = \"tmpfs\"\ncapacity_min = \"1MiB\"");
    assert_eq!(site.volume("data")["CapacityBytes"], 1 << 20);
    site.cli().assert_refused(&["volume", "move", "data"], "export and import it");
    site.cluster.clients[0].kill();
    processes::unmount(&site.cluster.clients[0].dir).unwrap();
    site.cluster.clients[0].start();
    assert!(processes::mounts(&site.cluster.clients[0].dir).contains(&path));
    site.cluster.run_job(&user(WRITE, ""));
    site.writer_on(&site.cluster.clients[0]);
    site.stop_user();
    site.cli().assert_refused(&["volume", "delete", "-force", "data"], "orch volume delete -now -force data");
    assert!(path.exists());
    assert!(site.cli().ok(["volume", "delete", "-now", "data"]).contains("have no trash"));
    assert!(!path.exists());
}
