use orch_driver::Propagation;
use orch_host::ProcessId;
use orch_host::cgroup::{Limits, Quota, TaskCgroup};
use orch_host::users::UserIds;

use super::*;
use crate::frame::encode;
use crate::sandbox::{Layers, Namespaces, Privileges, Sandbox, Step};
use crate::spec::{CgroupSpec, LogSpec, NetworkSpec, TaskContext};

#[test]
fn a_hello_is_decoded_and_garbage_is_not() {
    for intent in [Intent::Talk, Intent::Upgrade { exe: "/usr/bin/orch".into() }] {
        let hello = Hello { version: 7, intent };
        assert_eq!(Hello::decode(&hello.encode()), Some(hello));
    }
    assert_eq!(Hello::decode(b"GET / HTTP/1.1"), None);
    assert_eq!(Hello::decode(MAGIC), None);
}

#[test]
fn every_stage_is_found_by_its_number() {
    for stage in Stage::ALL {
        assert_eq!(Stage::from_number(stage as u32), Some(stage));
    }
}

fn user() -> Option<UserIds> {
    Some(UserIds { uid: 1000, gid: 1000, groups: vec![7] })
}

fn logs() -> LogSpec {
    LogSpec { dir: "/logs".into(), task: "web".to_owned(), max_files: 2, max_file_bytes: 1 << 20, disabled: false }
}

const NAMESPACES: Namespaces = Namespaces { pid: true, ipc: true, uts: true };
const PRIVILEGES: Privileges = Privileges { bounding: 0x400, ambient: 0, scopes: 3 };

fn entry() -> TaskEntry {
    TaskEntry {
        key: TaskKey::new("exec.web"),
        process: ProcessId { boot_id: "boot".to_owned(), pid: 42, start_time: 9000 },
        started_at_ms: 1_700_000_000_000,
        exit: Some(ProcessExit { code: None, signal: Some(9), oom_killed: true, unknown: false }),
        command: "sh".into(),
        logs: logs(),
        cgroup: TaskCgroup::foreign(vec!["/cg".into()]),
        context: TaskContext { user: user(), work_dir: "/".into(), confinement: Some((NAMESPACES, PRIVILEGES)) },
    }
}

fn hex(message: &impl Serialize) -> String {
    hex::encode(encode(message).unwrap())
}

/// Agent and supervisor may be of different releases. Whoever changes these bytes has to raise [`VERSION`].
#[test]
fn the_bytes_of_version_6_do_not_change() {
    let bind = |propagation| Step::Bind { source: "/usr".into(), target: "/usr".into(), read_only: true, propagation };
    let sandbox = Sandbox {
        namespaces: NAMESPACES,
        root: "/alloc/web".into(),
        layers: Some(Layers { image: "/image".into(), changes: "/changes".into(), work: "/work".into() }),
        pivot: true,
        steps: [Propagation::Private, Propagation::HostToTask, Propagation::Bidirectional].map(bind).into(),
        programs: vec!["/bin/sh".into()],
        privileges: PRIVILEGES,
        filter: vec![6],
    };
    let limits = Limits {
        cpu_shares: Some(500),
        cpu_quota: Some(Quota { time_us: 5000, period_us: 100_000 }),
        memory_hard: Some(64 << 20),
        memory_soft: None,
        cpuset: Some("0-1".to_owned()),
        pids_max: Some(50),
        swap: false,
    };
    let network = NetworkSpec { namespace: "/ns".into(), hostname: Some("web".to_owned()), etc_files: Vec::new() };
    let spec = SpawnSpec {
        key: TaskKey::new("exec.web"),
        command: "sh".into(),
        args: vec!["-c".to_owned()],
        env: vec![("A".to_owned(), "b".to_owned())],
        work_dir: "/".into(),
        user: user(),
        cgroup: Some(CgroupSpec::Own(limits)),
        logs: logs(),
        oom_score_adj: Some(-5),
        network: Some(network),
        sandbox: Some(Box::new(sandbox)),
    };
    let start = "070108657865632e77656202736801022d630101410162012f01e807e8070107010001f403018827a08d060180808020000103302d31013200\
                 052f6c6f6773037765620280804000010901032f6e73010377656200010101010a2f616c6c6f632f77656201062f696d616765082f6368616e676573052f776f726b0103\
                 00042f757372042f757372010000042f757372042f757372010100042f757372042f757372010201072f62696e2f7368800800030106";
    assert_eq!(hex(&AgentMessage { id: 7, request: Request::Start(Box::new(spec)) }), start);
    let attached = "0108657865632e77656204626f6f7454a84680d095ffbc31010001120100027368052f6c6f67730377656202808040000001032f636701e807\
                    e8070107012f0101010180080003";
    assert_eq!(hex(&SupervisorMessage::Attached(Box::new(entry()))), attached);
    assert_eq!(hex(&Request::Shutdown { kill_tasks: true }), "0a01");
    assert_eq!(hex(&Reply::Failed { errno: 1 }), "0a02");
}

/// The agent stores it in the task's handle and reads it after an upgrade.
#[test]
fn a_stored_entry_keeps_its_json() {
    let json = r#"{"key":"exec.web","process":{"boot_id":"boot","pid":42,"start_time":9000},"started_at_ms":1700000000000,
"exit":{"code":null,"signal":9,"oom_killed":true,"unknown":false},"command":"sh",
"logs":{"dir":"/logs","task":"web","max_files":2,"max_file_bytes":1048576,"disabled":false},
"cgroup":{"directories":[],"foreign":["/cg"]},
"place":{"user":{"uid":1000,"gid":1000,"groups":[7]},"work_dir":"/",
"confinement":[{"pid":true,"ipc":true,"uts":true},{"bounding":1024,"ambient":0,"scopes":3}]}}"#;
    assert_eq!(serde_json::to_string(&entry()).unwrap(), json.replace('\n', ""));
}
