//! The `client` block.

use super::*;

#[test]
fn a_host_volume_needs_an_absolute_path() {
    let text = "data_dir = \"/d\"\nclient {\n  enabled = true\n  servers = [\"a\"]\n  host_volume \"x\" { path = \"srv\" }\n}\n";
    let error = ConfigFiles::new().with("a.hcl", text).load().unwrap_err().to_string();
    assert!(error.contains("a.hcl:5") && error.contains("host_volume \"x\" needs a `path`"), "{error}");
}

#[test]
fn devices_are_listed_by_model_with_their_files() {
    let load = |client: &str| {
        let plugin = "plugin \"nomad-device-nvidia\" {\n  config { ignored_gpu_ids = [\"GPU-1\"] }\n}\n";
        let text = format!("{plugin}data_dir = \"/d\"\nclient {{\n  enabled = true\n  servers = [\"a\"]\n{client}}}\n");
        ConfigFiles::new().with("a.hcl", &text).load()
    };
    let cameras = "device \"acme/camera/C1\" {\n  paths = [\"/dev/video0,/dev/media0\", \"/dev/video1\"]\n  attributes { height = \"720\" }\n}\n";
    let devices = load(cameras).unwrap().client.unwrap().devices;
    assert!(devices.nvidia.enabled && devices.nvidia.ignored_gpu_ids.contains("GPU-1"));
    let [model] = &devices.configured[..] else { panic!("{devices:?}") };
    assert_eq!((model.model.to_string().as_str(), model.attributes["height"].as_str()), ("acme/camera/C1", "720"));
    assert_eq!(model.devices, [vec![PathBuf::from("/dev/video0"), "/dev/media0".into()], vec!["/dev/video1".into()]]);
    for (wrong, message) in [
        ("device \"a/b/c\" { attributes = { x = 1 } }\n", "device \"a/b/c\" needs `paths`"),
        ("device \"a/b/c\" { paths = [\"/srv/x\"] }\n", "must be a file below /dev"),
        ("device \"camera\" { paths = [\"/dev/x\"] }\n", "write vendor/type/model"),
        ("device \"a/b/c\" { paths = [\"/dev/x\", \"/dev/x\"] }\n", "which another device has too"),
    ] {
        let error = load(wrong).unwrap_err().to_string();
        assert!(error.contains("a.hcl:8") && error.contains(message), "{error}");
    }
}

#[test]
fn the_retention_of_logs_is_configurable() {
    let default = client("").unwrap().log_retention;
    assert_eq!((default.max_age, default.max_bytes), (Duration::from_secs(168 * 3600), 512 << 20));
    let set = client("log_retention = \"2h\"\n log_retention_mb = 3").unwrap().log_retention;
    assert_eq!((set.max_age, set.max_bytes), (Duration::from_secs(7200), 3 << 20));
}

#[test]
fn a_quiet_node_saves_no_history_unless_it_is_told_to() {
    let settings = ["", "heartbeat_interval = \"5m\"", "heartbeat_interval = \"5m\"\n save_history = true"];
    assert_eq!(settings.map(|text| client(text).unwrap().saves_history), [true, false, true]);
}

#[test]
fn the_retention_of_the_trash_is_configurable() {
    assert_eq!(client("").unwrap().trash_retention, Duration::from_secs(24 * 3600));
    assert_eq!(client("trash_retention = \"2h\"").unwrap().trash_retention, Duration::from_secs(7200));
}

#[test]
fn garbage_collection_of_allocations_is_configurable() {
    let default = client("").unwrap().gc;
    assert_eq!((default.max_allocs, default.parallel_destroys, default.interval), (50, 2, Duration::from_secs(60)));
    assert!((default.disk_usage_threshold - 80.0).abs() < 1e-9 && (default.inode_usage_threshold - 70.0).abs() < 1e-9);
    let keys = "gc_max_allocs = 7\n gc_parallel_destroys = 3\n gc_interval = \"10s\"\n gc_disk_usage_threshold = 62.5\n \
                gc_inode_usage_threshold = 55";
    let gc = client(keys).unwrap().gc;
    assert_eq!((gc.max_allocs, gc.parallel_destroys, gc.interval), (7, 3, Duration::from_secs(10)));
    assert!((gc.disk_usage_threshold - 62.5).abs() < 1e-9 && (gc.inode_usage_threshold - 55.0).abs() < 1e-9);
    let dev = flags(true, &[]).unwrap().client.unwrap();
    assert!((dev.gc.disk_usage_threshold - 99.0).abs() < 1e-9 && dev.telemetry.node);
    for (keys, part) in [
        ("gc_disk_usage_threshold = 101", "a.hcl:6:27: `client.gc_disk_usage_threshold` must be a percentage"),
        ("gc_interval = \"0s\"", "`client.gc_interval` must be at least 100ms, not 0ns"),
        ("gc_parallel_destroys = 0", "must be from 1 to 1024, not 0"),
        ("gc_max_alocs = 3", "did you mean `gc_max_allocs`?"),
    ] {
        let error = client(keys).unwrap_err().to_string();
        assert!(error.contains(part), "{part:?} is missing in\n{error}");
    }
}

#[test]
fn reserved_cores_are_parsed_as_a_set() {
    let config = client("reservable_cores = \"0-3, 8\"\n reserved { cores = \"0,2\" }").unwrap();
    assert_eq!(config.reservable_cores, Some([0, 1, 2, 3, 8].into()));
    assert_eq!(config.reserved_cores, [0, 2].into());
    assert_eq!(client("").unwrap().reservable_cores, None);
    let error = client("reservable_cores = \"3-1\"").unwrap_err().to_string();
    assert!(error.contains("`client.reservable_cores` must be a set of cores such as \"0-3,8\""), "{error}");
}

#[test]
fn a_client_drains_its_node_only_if_it_leaves_the_cluster() {
    let load = |text: &str| {
        let file = format!("data_dir = \"/x\"\nbind_addr = \"127.0.0.1\"\n{text}");
        ConfigFiles::new().with("a.hcl", &file).load()
    };
    let client = |body: &str| format!("client {{\n  enabled = true\n  servers = [\"127.0.0.2\"]\n  {body}\n}}\n");
    let drain = |text: &str| load(text).unwrap().client.unwrap().drain_on_shutdown;
    assert_eq!(drain(&client("")), None);
    let leaves = "leave_on_terminate = true\n";
    let hour = DrainDeadline::After(Nanos::from_secs(3600));
    for (block, deadline, ignore_system_jobs) in [
        ("drain_on_shutdown {}", hour, false),
        ("drain_on_shutdown {\n force = true\n }", DrainDeadline::Immediate, false),
        ("drain_on_shutdown {\n deadline = \"1h\"\n ignore_system_jobs = true\n }", hour, true),
    ] {
        let found = drain(&format!("{leaves}{}", client(block)));
        assert_eq!(found, Some(ShutdownDrain { deadline, ignore_system_jobs }), "{block}");
    }
    let warnings = load(&client("drain_on_shutdown {}")).unwrap().warnings;
    assert!(warnings.len() == 1 && warnings[0].contains("`leave_on_terminate`"), "{warnings:?}");
    let zero = load(&client("drain_on_shutdown {\n deadline = \"0s\"\n }")).unwrap_err();
    assert!(zero.to_string().contains("must be positive"), "{zero}");
}

#[test]
fn a_misspelt_address_family_is_warned_of() {
    for (family, prefers_ipv6, warnings) in [("ipv4", false, 0), ("ipv6", true, 0), ("IPv6", false, 1)] {
        let text = format!(
            "{CLIENT}client {{\n enabled = true\n servers = [\"a\"]\n preferred_address_family = {family:?}\n}}"
        );
        let agent = ConfigFiles::new().with("a.hcl", &text).load().unwrap();
        assert_eq!((agent.client.unwrap().prefers_ipv6, agent.warnings.len()), (prefers_ipv6, warnings), "{family}");
    }
}

#[test]
fn the_collection_interval_is_that_of_the_client() {
    let text = format!("{CLIENT}client {{ enabled = true }}\ntelemetry {{ collection_interval = \"7s\" }}");
    let client = ConfigFiles::new().with("a.hcl", &text).load().unwrap().client.unwrap();
    assert_eq!(client.telemetry.interval, Duration::from_secs(7));
}

#[test]
fn all_lists_of_servers_are_joined() {
    let lists = "server_join {\n retry_join = [\"b\"]\n start_join = [\"c\"]\n}\n";
    assert_eq!(client(lists).unwrap().servers, ["a:4647", "b:4647", "c:4647"]);
    let server = format!("server {{\n retry_join = [\"d\"]\n start_join = [\"e\"]\n{lists}}}\n");
    let agent = ConfigFiles::new().with("a.hcl", SERVER).with("b.hcl", &server).load().unwrap();
    assert_eq!(agent.server.unwrap().retry_join, ["b:4647", "c:4647", "d:4647", "e:4647"]);
}

#[test]
fn a_disabled_wait_block_sets_no_wait() {
    for enabled in [true, false] {
        let block = format!("{{\n enabled = {enabled}\n min = \"1s\"\n}}\n");
        let templates = client(&format!("template {{\n wait {block} wait_bounds {block}}}")).unwrap().templates;
        assert_eq!([templates.wait.is_some(), templates.wait_bounds.is_some()], [enabled; 2]);
    }
}
