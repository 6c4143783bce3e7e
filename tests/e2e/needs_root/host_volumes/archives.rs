//! `volume export` and `volume import`.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::ensure;
use orch_tests::api::text;
use orch_tests::lan::shell;
use orch_tests::{Cluster, Role, address, cli, tools, wait_for};
use serde_json::json;

use super::{Site, WRITE, user, volume_file};
use crate::SOON;

/// More than the buffers between a node and the CLI hold.
fn add_ballast(volume: &Path) -> Vec<u8> {
    shell(&format!("head -c 40000000 /dev/urandom > {}/ballast", volume.display())).unwrap();
    fs::read(volume.join("ballast")).unwrap()
}

#[test]
fn an_export_fills_another_volume_through_any_agent_and_wrong_imports_change_nothing() {
    let site = Site::start(2);
    let data = site.create("data", "");
    let copy = site.create("copy", "");
    let ballast = add_ballast(&data);
    let dir = site.cluster.dir().display();
    site.cluster.run_job(&user(WRITE, ""));
    site.writer_on(&site.cluster.clients[0]);
    let cli = site.cluster.clients[1].cli();
    let file = format!("{dir}/data.tar.zst");
    cli.assert_refused(&["volume", "export", "data", &file], "use -pause or -live");
    cli.ok(["volume", "export", "-live", "data", &file]);
    cli.assert_refused(&["volume", "import", "data", &file], "is in use by allocation");

    shell(&format!("cd {dir}; head -c 30000000 {file} > cut; echo > file; tar cPf up file ../$(basename $PWD)/file"))
        .unwrap();
    for (name, reason) in
        [("cut", "the archive is damaged"), ("up", "leads out of the volume"), ("none", "cannot read")]
    {
        cli.assert_refused(&["volume", "import", "copy", &format!("{dir}/{name}")], reason);
        assert_eq!(fs::read_dir(&copy).unwrap().count(), 0);
    }
    site.create("small", "plugin_id = \"loop\"\ncapacity_min = \"8MiB\"");
    cli.assert_refused(&["volume", "import", "small", &file], "No space left on device");
    assert!(cli.ok(["volume", "import", "copy", &file]).starts_with("Imported 2 files"));
    assert!(fs::read(copy.join("ballast")).unwrap() == ballast);
    cli.assert_refused(&["volume", "import", "copy", &file], "is not empty");
}

#[test]
fn paused_tasks_go_on_after_the_export_and_also_if_their_agent_dies() {
    let mut site = Site::start(1);
    let data = site.create("data", "");
    add_ballast(&data);
    site.cluster.run_job(&user(WRITE, ""));
    let writer = site.writer_on(&site.cluster.clients[0]);
    let log = || fs::read(data.join("log")).unwrap();
    let wait_more = |known: &[u8]| {
        wait_for("the task writes on", SOON, || {
            ensure!(log().len() > known.len());
            Ok(())
        });
    };
    for is_killed in [false, true] {
        let mut export =
            site.cli().command(["volume", "export", "-pause", "data", "-"]).stdout(Stdio::piped()).spawn().unwrap();
        let mut out = export.stdout.take().unwrap();
        let mut archive = vec![0];
        out.read_exact(&mut archive).unwrap();
        let paused = log();
        site.cli()
            .wait_shown(&["job", "why", "db"], &["Volume data: an export is under way, and has paused its users"]);
        if is_killed {
            site.cluster.clients[0].kill();
        }
        out.read_to_end(&mut archive).unwrap();
        assert_eq!(export.wait().unwrap().success(), !is_killed);
        wait_more(&paused);
        if !is_killed {
            let copy = site.create("copy", "");
            let file = site.cluster.dir().join("archive");
            fs::write(&file, archive).unwrap();
            site.cli().ok(["volume", "import", "copy", file.to_str().unwrap()]);
            assert_eq!(fs::read(copy.join("log")).unwrap(), paused, "the log is the last file in the archive");
            assert_eq!(site.writer_on(&site.cluster.clients[0]), writer);
        }
    }
}

#[test]
fn a_paused_task_stops_in_order_and_its_export_fails() {
    let site = Site::start(1);
    let data = site.create("data", "");
    add_ballast(&data);
    site.cluster.run_job(&user(&format!("trap 'touch /data/stopped; exit' INT TERM; {WRITE}"), ""));
    site.writer_on(&site.cluster.clients[0]);
    let mut export =
        site.cli().command(["volume", "export", "-pause", "data", "-"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut out = export.stdout.take().unwrap();
    out.read_exact(&mut [0]).unwrap();
    site.stop_user();
    assert!(data.join("stopped").exists());
    out.read_to_end(&mut Vec::new()).unwrap();
    assert!(!export.wait().unwrap().success());
}

#[test]
fn no_task_starts_on_a_part_of_an_import() {
    let mut site = Site::start(1);
    let data = site.create("data", "");
    let file = site.cluster.dir().join("archive").display().to_string();
    add_ballast(&site.create("source", ""));
    site.cli().ok(["volume", "export", "source", &file]);
    for is_killed in [false, true] {
        let mut import = site.cli().command(["volume", "import", "data", "-"]).stdin(Stdio::piped()).spawn().unwrap();
        import.stdin.as_ref().unwrap().write_all(&fs::read(&file).unwrap()[..5 << 20]).unwrap();
        wait_for("the import has begun", SOON, || Ok(fs::metadata(data.join("ballast"))?));
        site.cluster.run_job(&user(WRITE, ""));
        site.cli().wait_shown(&["job", "why", "db"], &["an import is under way"]);
        if is_killed {
            site.cluster.clients[0].kill();
        }
        assert!(!import.wait().unwrap().success());
        if is_killed {
            site.cluster.clients[0].start();
        }
        site.cli().wait_shown(&["job", "why", "db"], &["has failed or was interrupted"]);
        site.cli().wait_shown(&["volume", "status", "data"], &["unavailable", "has to be repeated"]);
        assert!(!data.join("log").exists());
        site.stop_user();
    }
    site.cli().ok(["volume", "import", "data", &file]);
    site.cluster.run_job(&user(WRITE, ""));
    site.writer_on(&site.cluster.clients[0]);
    assert!(site.volume("data")["Notices"].is_null());
}

/// moto with the bucket `backups`. It prints its port, and ends when its input is closed.
const SERVE: &str = "
import sys, threading
from moto.server import DomainDispatcherApplication, create_backend_app
from moto.s3.models import s3_backends
from werkzeug.serving import make_server
s3_backends['123456789012']['aws'].create_bucket('backups', 'us-east-1')
server = make_server('127.0.0.1', 0, DomainDispatcherApplication(create_backend_app), threaded=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
print(server.server_port, flush=True)
sys.stdin.read()
";

#[test]
fn an_archive_goes_to_s3_in_parts_and_comes_back() {
    let mut python = Command::new(tools::python());
    let mut moto =
        python.args(["-c", SERVE]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let site = Site::start(1);
    let ballast = add_ballast(&site.create("data", ""));
    let copy = site.create("copy", "");
    let port = BufReader::new(moto.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let run = |words: [&str; 3], key: &str| {
        let mut command = site.cli().command(["volume"].iter().chain(&words));
        command.env("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{port}"));
        cli::output(command.env("AWS_ACCESS_KEY_ID", key).env("AWS_SECRET_ACCESS_KEY", "secret"))
    };
    for (words, key, reason) in [
        (["export", "data", "s3://backups/a b"], "", "needs the variable AWS_ACCESS_KEY_ID"),
        (["export", "data", "s3://backups"], "id", "names no object"),
        (["export", "data", "s3://other/a"], "id", "NoSuchBucket"),
        (["import", "copy", "s3://backups/a b"], "id", "NoSuchKey"),
        (["export", "data", "s3://backups/a b"], "id", ""),
        (["import", "copy", "s3://backups/a b"], "id", ""),
    ] {
        let output = run(words, key);
        assert!(
            output.stderr.contains(reason) && (output.status == Some(0)) == reason.is_empty(),
            "{words:?}: {output:?}"
        );
    }
    assert!(fs::read(copy.join("ballast")).unwrap() == ballast);
    moto.wait().unwrap();
}

#[test]
fn the_files_of_a_volume_need_the_right_to_mount_it() {
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure("acl { enabled = true }\n");
    agent.start();
    let manager = wait_for("the first token exists", SOON, || agent.api().put("/v1/acl/bootstrap", &json!({})));
    let manager: &str = text(&manager["SecretID"]).leak();
    let api = agent.api().with_token(manager);
    api.wait_nodes(1, SOON);
    let run = |token: &str, words: &[&str]| cli::output(agent.cli().command(words).env("ORCH_TOKEN", token));
    run(manager, &["volume", "create", cluster.write_job(&volume_file("data", "")).to_str().unwrap()]);
    let file = cluster.dir().join("archive").display().to_string();
    for (capability, mount, [may_export, may_pause, may_import]) in [
        ("host-volume-read", "write", [false; 3]),
        ("host-volume-create", "deny", [false; 3]),
        ("host-volume-create", "read", [true, false, false]),
        ("host-volume-create\", \"alloc-lifecycle", "write", [true; 3]),
    ] {
        let capabilities = format!("capabilities = [\"host-volume-read\", \"{capability}\"]");
        let rules =
            format!("namespace \"default\" {{ {capabilities} }}\nhost_volume \"data\" {{ policy = {mount:?} }}");
        api.send("PUT", "/v1/acl/policy/own", &json!({"Name": "own", "Rules": rules})).unwrap();
        let token =
            text(&api.put("/v1/acl/token", &json!({"Type": "client", "Policies": ["own"]})).unwrap()["SecretID"]);
        run(manager, &["volume", "export", "data", &file]);
        let commands: [(&[&str], _); 3] =
            [(&["export"], may_export), (&["export", "-pause"], may_pause), (&["import"], may_import)];
        for (words, is_permitted) in commands {
            let output = run(&token, &[&["volume"], words, &["data", &file]].concat());
            let is_denied = output.stderr.contains("Permission denied");
            assert_eq!(
                (output.status == Some(0), is_denied),
                (is_permitted, !is_permitted),
                "{words:?}, {rules}: {output:?}"
            );
        }
    }
    let volume = &api.get("/v1/volumes?type=host").unwrap()[0];
    let inner = format!("/v1/client/host-volume/{}/archive?node_id={}", text(&volume["ID"]), text(&volume["NodeID"]));
    assert!(matches!(agent.api().send("GET", &inner, &json!(null)).unwrap().status, 403 | 404));
}
