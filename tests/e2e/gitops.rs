//! `orch gitops` with real agents and `git daemon`. The rules themselves are tested in `server/apps`.

use std::fs;
use std::os::unix::fs::symlink;

use anyhow::ensure;
use orch_tests::repository::Repository;
use orch_tests::{Agent, Cli, Cluster, Role, address, jobs, wait_for};
use serde_json::Value;

use super::SOON;

mod logins;
mod proxies;
mod services;
mod webhook;

const QUICK: &str = "update {\n min_healthy_time = \"0s\"\n progress_deadline = \"0s\"\n auto_revert = true\n}";

/// Healthy without a node.
fn template(id: &str, note: &str) -> String {
    let task = "task \"main\" {\n driver = \"raw_exec\"\n config { command = \"true\" }\n}";
    format!(
        "job \"{id}\" {{\n type = \"batch\"\n parameterized {{}}\n meta {{ note = {note} }}\n group \"main\" {{\n{task}\n}}\n}}\n"
    )
}

fn apply(cli: &Cli, repository: &Repository, flags: &[&str]) {
    cli.ok([&["gitops", "apply"], flags, &["shop", &repository.url()]].concat());
}

#[track_caller]
fn sync(cli: &Cli) {
    cli.ok(["gitops", "sync", "shop"]);
}

#[track_caller]
fn assert_sync_fails(cli: &Cli, cause: &str) {
    let output = cli.run(["gitops", "sync", "shop"]);
    assert!(
        output.status == Some(1) && (output.stderr.clone() + &output.stdout).contains(cause),
        "{cause}: {output:?}"
    );
}

fn job(agent: &Agent, id: &str) -> Value {
    agent.api().get(&format!("/v1/job/{id}")).unwrap()
}

fn server() -> (Cluster, Repository) {
    let cluster = Cluster::builder().servers(1).clients(0).start();
    let repository = Repository::serve(cluster.dir());
    (cluster, repository)
}

#[test]
fn no_accident_in_the_repository_stops_a_job_that_git_wants() {
    let (cluster, repository) = server();
    let cli = cluster.cli();
    let first = repository.commit(&[("prod/a.nomad.hcl", &template("a", "1")), ("prod/b.nomad", &template("b", "1"))]);
    apply(&cli, &repository, &["-prune", "-path", "prod"]);
    sync(&cli);
    assert!(cli.run(["gitops", "diff", "-ref", "", "shop"]).stderr.contains("it is empty"));
    let versions = || ["a", "b"].map(|id| job(&cluster.servers[0], id)["Version"].as_u64().unwrap());

    repository.commit(&[("prod/a.nomad.hcl", &template("a", "2")), ("prod/b.nomad", "\njob {")]);
    assert_sync_fails(&cli, "prod/b.nomad:2");
    repository.git(&["reset", "--hard", &first]);
    repository.git(&["mv", "prod/b.nomad", "prod/renamed.nomad"]);
    repository.git(&["commit", "--amend", "--message=rewritten"]);
    sync(&cli);
    assert!(cli.ok(["job", "status", "b"]).contains("prod/renamed.nomad"));
    repository.commit(&[("prod/b.vars.hcl", "")]);
    assert_sync_fails(&cli, "rename it with its job");
    repository.git(&["rm", "-r", "prod"]);
    repository.git(&["update-index", "--add", "--cacheinfo", &format!("160000,{first},prod")]);
    repository.git(&["commit", "--message=submodule"]);
    assert_sync_fails(&cli, "has become a submodule");
    repository.git(&["rm", "--cached", "prod"]);
    repository.commit(&[]);
    assert_sync_fails(&cli, "sync -confirm");
    repository.git(&["branch", "--move", "other"]);
    apply(&cli, &repository, &["-prune", "-path", "prod", "-ref", "main"]);
    assert_sync_fails(&cli, "no branch or tag");
    assert_eq!(versions(), [0, 0]);

    repository.git(&["branch", "main"]);
    cli.ok(["gitops", "sync", "-confirm", "shop"]);
    assert_eq!(["a", "b"].map(|id| job(&cluster.servers[0], id)["Stop"].clone()), [true, true]);
}

#[test]
fn a_repository_that_hangs_holds_up_neither_healing_nor_another_source() {
    let (cluster, repository) = server();
    let cli = cluster.cli();
    repository.commit(&[("a.nomad", &template("a", "1"))]);
    apply(&cli, &repository, &["-heal", "-interval", "1s"]);
    sync(&cli);
    repository.hang();
    let other = Repository::serve(cluster.dir());
    other.commit(&[("b.nomad", &template("b", "1"))]);
    cli.ok(["gitops", "apply", "other", &other.url()]);
    cli.ok(["gitops", "sync", "other"]);
    cli.ok(["job", "stop", "-purge", "-detach", "a"]);
    wait_for("the job is healed", SOON, || cluster.api().get("/v1/job/a"));
}

#[test]
fn a_commit_reads_only_its_own_files_and_always_gives_the_same_jobs() {
    let (cluster, repository) = server();
    let cli = cluster.cli();
    let private = cluster.dir().join("private");
    fs::write(&private, "hunter").unwrap();
    symlink(&private, repository.path.join("link.txt")).unwrap();
    repository.commit(&[("own.txt", "own")]);
    apply(&cli, &repository, &[]);
    for (note, cause) in [
        (format!("file({private:?})"), "outside the repository"),
        ("file(\"../link.txt\")".to_owned(), "outside the repository"),
        ("uuidv4()".to_owned(), "same"),
    ] {
        repository.commit(&[("jobs/a.nomad", &template("a", &note))]);
        assert_sync_fails(&cli, cause);
    }
    repository.commit(&[("jobs/a.nomad", &template("a", "file(\"../own.txt\")"))]);
    sync(&cli);
    assert_eq!(job(&cluster.servers[0], "a")["Meta"]["note"], "own");
}

#[test]
fn packs_compose_projects_and_manifests_become_jobs_once_their_secrets_exist() {
    const COMPOSE: &str = "services:\n  web:\n    image: web\n    volumes: [./site:/site:ro]\n    secrets: [key]\nsecrets:\n  key: {external: true}\n";
    const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: pod}, spec: {containers: [{name: a, image: a, \
                       env: [{name: A, valueFrom: {secretKeyRef: {name: db, key: a}}}]}]}}";
    let (cluster, repository) = server();
    let cli = cluster.cli();
    repository.commit(&[
        ("store/compose.yaml", COMPOSE),
        ("store/site/index.html", "uploaded"),
        ("kube/pod.yaml", POD),
        ("tool/metadata.hcl", "pack { name = \"tool\" }"),
        ("tool/variables.hcl", "variable \"note\" { default = 1 }"),
        ("tool/templates/tool.nomad.tpl", &template("tool", "[[ var \"note\" . ]]")),
        ("tool.vars.hcl", "note = 2"),
    ]);
    apply(&cli, &repository, &[]);
    cli.wait_shown(&["gitops", "status", "shop"], &["nomad/jobs/pod db.a=", "nomad/jobs/store/web key="]);
    cli.ok(["var", "put", "nomad/jobs/pod", "db.a=1"]);
    cli.ok(["var", "put", "nomad/jobs/store/web", "key=1"]);
    cli.wait_shown(&["job", "status"], &["pod", "store", "tool"]);
    assert!(job(&cluster.servers[0], "store").to_string().contains("uploaded"));
    assert_eq!(job(&cluster.servers[0], "tool")["Meta"]["note"], "2");

    repository.commit(&[("store/compose.yaml", &COMPOSE.replace("external: true", "file: site/index.html"))]);
    assert_sync_fails(&cli, "is in the repository");
    repository.commit(&[("store/compose.yaml", &COMPOSE.replace("secrets: [key]", "command: ${PASSWORD}"))]);
    assert_sync_fails(&cli, "the variable PASSWORD has no value");
    repository.commit(&[("store/compose.yaml", COMPOSE), ("store/prod.yaml", "services: {}")]);
    cli.run(["gitops", "sync", "-timeout", "1s", "shop"]);
    cli.wait_shown(&["gitops", "status", "shop"], &["store/prod.yaml is not read"]);
}

#[test]
fn a_source_names_what_looks_deployable_unless_it_has_read_it() {
    let (cluster, repository) = server();
    let cli = cluster.cli();
    symlink("linked.hcl", repository.path.join("linked.nomad")).unwrap();
    repository.commit(&[
        ("linked.hcl", &template("linked", "1")),
        ("store/dump.hcl", &template("dump", "1")),
        ("store/compose.yaml", "services:\n  web:\n    image: web\n"),
        ("store/prod.yaml", "services:\n  web:\n    deploy: {replicas: 3}\n"),
        ("store/.env", "COMPOSE_FILE=compose.yaml:prod.yaml\n"),
        ("other/prod.yaml", "services: {}\n"),
    ]);
    apply(&cli, &repository, &[]);
    cli.wait_shown(&["job", "status"], &["linked", "store"]);
    assert_eq!(job(&cluster.servers[0], "store")["TaskGroups"][0]["Count"], 3);
    let status = cli.ok(["gitops", "status", "shop"]);
    let skipped: Vec<_> = status.lines().filter_map(|line| Some(line.split_once(" is not read")?.0)).collect();
    assert_eq!(skipped, ["warning: other/prod.yaml", "warning: store/dump.hcl"]);
    assert!(cli.run(["gitops", "diff", "shop"]).stderr.contains("store/dump.hcl is not read"));
}

#[test]
fn a_reverted_version_and_a_finished_batch_job_are_not_run_again() {
    const VOLUME: &str = "type = \"host\"\nname = \"data\"\ncapability {\n access_mode = \"single-node-writer\"\n attachment_mode = \"file-system\"\n}";
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    let cli = agent.cli();
    let repository = Repository::serve(cluster.dir());
    let runs = cluster.dir().join("runs");
    let mount = "volume \"data\" {\n type = \"host\"\n source = \"data\"\n}";
    let once = jobs::shell("once", 1, &format!("echo run >> {}", runs.display()), mount);
    let once = once.replace("group \"main\"", "type = \"batch\"\n  group \"main\"");
    repository.commit(&[
        ("web.nomad", &jobs::shell("web", 1, "sleep 600", QUICK)),
        ("once.nomad", &once),
        ("data.volume.hcl", VOLUME),
    ]);
    apply(&cli, &repository, &["-heal"]);
    sync(&cli);
    wait_for("the batch job is collected", SOON, || {
        cli.ok(["system", "gc"]);
        ensure!(agent.api().get("/v1/job/once").is_err());
        Ok(())
    });
    sync(&cli);

    repository.commit(&[("data.volume.hcl", &format!("{VOLUME}\nmigrate = true"))]);
    assert!(cli.run(["gitops", "sync", "shop"]).stderr.contains("the change of its file has no effect"));

    let broken = jobs::shell("web", 1, "exit 1", &QUICK.replacen("0s", "1m", 1))
        .replace("attempts = 10", "attempts = 0")
        .replace("\"delay\"", "\"fail\"");
    repository.commit(&[("web.nomad", &broken)]);
    assert_sync_fails(&cli, "gone back to an earlier version");
    // The source has planned at least once more when it has written this job.
    repository.commit(&[("new.nomad", &template("new", "1"))]);
    apply(&cli, &repository, &["-heal"]);
    wait_for("the next commit is applied", SOON, || agent.api().get("/v1/job/new"));
    assert_eq!(
        (job(&agent, "web")["Version"].as_u64(), fs::read_to_string(runs).unwrap()),
        (Some(2), "run\n".to_owned())
    );
}

#[test]
fn a_commit_that_mends_a_migration_lets_its_dependent_roll_out() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    let cli = agent.cli();
    let repository = Repository::serve(cluster.dir());
    let migration = |script: &str| {
        jobs::shell("migrate", 1, script, "reschedule {\n attempts = 0\n unlimited = false\n}")
            .replace("group \"main\"", "type = \"batch\"\n  group \"main\"")
            .replace("attempts = 10", "attempts = 0")
            .replace("\"delay\"", "\"fail\"")
    };
    let after = format!("{QUICK}\ndepends_on {{\n job = \"migrate\"\n condition = \"completed\"\n}}");
    let web = jobs::shell("web", 1, "sleep 600", &after);
    repository.commit(&[("migrate.nomad", &migration("exit 1")), ("web.nomad", &web)]);
    apply(&cli, &repository, &["-interval", "1s"]);
    let wait_for_web = |status: &str| {
        wait_for(&format!("web is {status}"), SOON, || {
            let source = agent.api().get("/v1/gitops/source/shop")?;
            ensure!(source["Jobs"][1]["Status"] == status, "{source}");
            Ok(())
        });
    };
    wait_for_web("failed");
    // Without `sync`, which tries each failed job again.
    repository.commit(&[("migrate.nomad", &migration("true"))]);
    wait_for_web("healthy");
}

#[test]
fn a_new_leader_ends_the_round_and_a_restore_pauses_the_source() {
    let mut cluster = Cluster::builder().servers(3).clients(0).start();
    let repository = Repository::serve(cluster.dir());
    let files: Vec<_> =
        (0..60).map(|number| (format!("{number:02}.nomad"), template(&format!("job-{number:02}"), "1"))).collect();
    repository.commit(&Vec::from_iter(files.iter().map(|(name, text)| (name.as_str(), text.as_str()))));
    let leader = cluster.wait_leader();
    let cli = cluster.servers[(leader + 1) % 3].cli();
    let api = cluster.servers[(leader + 1) % 3].api();
    apply(&cli, &repository, &["-heal"]);
    wait_for("the first job is written", SOON, || api.get("/v1/job/job-00"));
    cluster.servers[leader].kill();
    sync(&cli);
    let listed = api.get("/v1/jobs").unwrap();
    let is_written_once = |stub: &Value| stub["CreateIndex"] == stub["JobModifyIndex"];
    assert_eq!(listed.as_array().unwrap().iter().filter(|stub| is_written_once(stub)).count(), 60);

    let backup = cluster.dir().join("backup.snap");
    cli.ok(["operator", "snapshot", "save", backup.to_str().unwrap()]);
    repository.commit(&[("00.nomad", &template("job-00", "2"))]);
    sync(&cli);
    cli.ok(["operator", "snapshot", "restore", backup.to_str().unwrap()]);
    let note = || api.get("/v1/job/job-00").unwrap()["Meta"]["note"].clone();
    assert_eq!((api.get("/v1/gitops/source/shop").unwrap()["Status"].clone(), note()), ("paused".into(), "1".into()));
    cli.ok(["gitops", "resume", "shop"]);
    sync(&cli);
    assert_eq!(note(), "2");
}

#[test]
fn a_tenant_gets_only_allowed_urls_and_its_own_rights() {
    let cluster = Cluster::empty();
    let repository = Repository::serve(cluster.dir());
    let commit = repository.commit(&[("a.nomad", &template("a", "1"))]);
    let mut agent = cluster.agent("dev", address::claim(), Role::Dev, "");
    let url = repository.url();
    let audit = cluster.dir().join("audit.log");
    agent.configure(&format!(
        "acl {{ enabled = true }}\naudit {{\n enabled = true\n sink \"file\" {{ path = {audit:?} }}\n}}\nserver {{ gitops_urls = [{url:?}] }}"
    ));
    agent.start();
    let cli = agent.cli();
    let secret = |json: String| serde_json::from_str::<Value>(&json).unwrap()["SecretID"].as_str().unwrap().to_owned();
    let management = secret(cli.ok(["acl", "bootstrap", "-json"]));
    let policy =
        cluster.write_job("namespace \"default\" { capabilities = [\"submit-job\", \"read-job\", \"list-jobs\"] }");
    cli.ok(["acl", "policy", "apply", "-token", &management, "deploy", policy.to_str().unwrap()]);
    let tenant = secret(cli.ok(["acl", "token", "create", "-token", &management, "-json", "-policy", "deploy"]));

    for (token, flags, url, cause) in [
        (&management, &[][..], &url, "-policy"),
        (&tenant, &[], &format!("{url}-2"), "gitops_urls"),
        (&tenant, &["-namespaces", "bank"], &url, "management token"),
        (&tenant, &["-credentials", "git/bank"], &url, "may not read"),
    ] {
        cli.assert_refused(&[&["gitops", "apply", "-token", token], flags, &["shop", url]].concat(), cause);
    }
    apply(&cli, &repository, &["-token", &tenant]);
    cli.ok(["gitops", "sync", "-token", &tenant, "shop"]);
    assert!(cli.ok(["job", "history", "-token", &tenant, "a"]).contains(&format!("source shop, a.nomad at {commit}")));
    let audit = fs::read_to_string(audit).unwrap();
    assert!(audit.lines().any(|line| line.contains(&commit) && line.contains("a.nomad")), "{audit}");

    apply(&cli, &repository, &["-token", &management, "-policy", "deploy", "-namespaces", "bank"]);
    repository.commit(&[("b.nomad", "job hunter {")]);
    assert!(cli.run(["gitops", "sync", "-token", &management, "shop"]).stderr.contains("hunter"));
    assert!(!cli.ok(["gitops", "status", "-token", &tenant, "shop"]).contains("hunter"));
    for verb in ["diff", "sync", "pause", "delete"] {
        assert!(cli.run(["gitops", verb, "-token", &tenant, "shop"]).stderr.contains("in all namespaces"), "{verb}");
    }
}
