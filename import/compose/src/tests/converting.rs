use orch_import::{Engine, VolumeKind};
use orch_jobspec::{ParseOptions, Source};
use orch_model::admission::AdmissionContext;
use orch_model::{Job, Nanos};
use serde_json::json;

use super::*;
use crate::{CheckTiming, ImageFacts};

const CONTEXT: AdmissionContext<'static> = AdmissionContext::new(&["docker", "podman"]);

/// The jobs as `job run` reads them from their files. They must be valid.
fn jobs(folder: &Folder, options: &ConvertOptions) -> Vec<Job> {
    let read = |text: &str| {
        let checked = orch_jobspec::check(Source::new("job.hcl", text), &ParseOptions::default(), &CONTEXT);
        assert!(!checked.diagnostics.has_errors(), "{}\n{text}", checked.diagnostics);
        checked.parsed.unwrap().job
    };
    folder.convert(options).unwrap().jobs.iter().map(|file| read(&file.text)).collect()
}

fn group(keys: &str) -> orch_model::job::TaskGroup {
    jobs(&Folder::of_service(keys), &ConvertOptions::default()).remove(0).task_groups.remove(0)
}

#[test]
fn the_example_becomes_the_job_beside_it() {
    let folder = Folder::new(include_str!("../../../../examples/compose/compose.yaml"));
    let conversion = folder.convert(&ConvertOptions { is_strict: true, ..ConvertOptions::default() }).unwrap();
    assert_file_has("examples/compose/visits.nomad.hcl", &conversion.jobs[0].text);
    let volumes: Vec<_> = conversion.volumes.iter().map(|volume| (volume.name.as_str(), volume.kind)).collect();
    assert_eq!(volumes, [("visits_data", VolumeKind::Created)]);
    for engine in [Engine::Docker, Engine::Podman] {
        assert_eq!(jobs(&folder, &ConvertOptions { engine, ..ConvertOptions::default() }).len(), 1);
    }
}

#[test]
fn text_reaches_the_task_as_text() {
    let web = group(r#"environment: {A: "$${NOMAD_JOB_ID} %{if} \" \n"}, command: [sh, -c, "echo $${HOME}"]"#);
    assert_eq!(web.tasks[0].env["A"], "$${NOMAD_JOB_ID} %{if} \" \n");
    assert_eq!(web.tasks[0].config["args"], json!(["sh", "-c", "echo $${HOME}"]));
}

#[test]
fn a_port_is_open_everywhere_unless_it_has_an_address() {
    let web = group("ports: [8080:80, 8080:80/udp, '127.0.0.1:5432:5432', 9000]");
    let ports: Vec<_> = web.networks[0].ports().map(|port| (&*port.host_network, port.value, port.to)).collect();
    assert_eq!(ports, [("0.0.0.0", 8080, 80), ("127.0.0.1", 5432, 5432), ("0.0.0.0", 0, 9000)]);
}

#[test]
fn each_name_is_a_service_in_the_scopes_of_its_networks() {
    let compose = "
services:
  My_Web: {image: a, networks: {front: {aliases: [www]}, back: }}
networks: {front: {name: proxy, external: true}, back: }
";
    let services = &jobs(&Folder::new(compose), &ConvertOptions::default())[0].task_groups[0].services;
    let scopes: Vec<_> = services.iter().map(|service| (&*service.name, &*service.meta["orch_scope"])).collect();
    assert_eq!(scopes, [("my-web", "myapp_1_back,proxy"), ("www", "proxy")]);
    let twins = Folder::new("services: {a_b: {image: a}, a-b: {image: a}}");
    assert_fails(twins.convert(&ConvertOptions::default()), &["the same in DNS"]);
}

#[test]
fn a_secret_is_in_a_variable_and_not_in_the_job() {
    let compose = "services: {web: {image: a, secrets: [key]}}\nsecrets: {key: {file: ./key.txt}}";
    let folder = Folder::new(compose).with("key.txt", "hunter2\n");
    let conversion = folder.convert(&ConvertOptions::default()).unwrap();
    assert_eq!(conversion.secrets[0].path, "nomad/jobs/myapp_1/web");
    assert!(conversion.secrets[0].items.values().eq(["hunter2\n"]));
    let task = &jobs(&folder, &ConvertOptions::default())[0].task_groups[0].tasks[0];
    assert_eq!(task.templates[0].change_mode, "rollout");
    assert!(!conversion.jobs[0].text.contains("hunter2") && conversion.jobs[0].text.contains("/run/secrets/key"));
}

#[test]
fn a_global_service_is_a_system_job_and_a_guest_a_second_task() {
    let compose = "
services:
  agent: {image: a, deploy: {mode: global}}
  app: {image: a, network_mode: 'service:vpn'}
  vpn: {image: a}
";
    let jobs = jobs(&Folder::new(compose), &ConvertOptions::default());
    let tasks = |job: &Job| job.task_groups[0].tasks.iter().map(|task| task.name.clone()).collect::<Vec<_>>();
    assert_eq!((&*jobs[0].name, tasks(&jobs[0])), ("myapp_1", vec!["vpn".to_owned(), "app".to_owned()]));
    assert_eq!((&*jobs[1].name, &*jobs[1].r#type), ("myapp_1-global", "system"));
}

#[test]
fn start_first_is_a_canary_that_promotes_itself() {
    let web = group("deploy: {replicas: 3, update_config: {order: start-first, failure_action: rollback}}");
    let update = web.update.unwrap();
    assert_eq!(
        (web.count, update.canary, update.auto_promote, update.auto_revert),
        (3, Some(1), Some(true), Some(true))
    );
}

#[test]
fn a_refusal_can_be_ignored_and_a_warning_made_strict() {
    let refused = Folder::new("services: {web: {image: a}}\nnetworks:\n  default: {internal: true}");
    assert_fails(refused.convert(&ConvertOptions::default()), &["compose.yaml:3:", "-ignore networks.internal"]);
    let ignoring = ConvertOptions { ignored: vec!["networks.internal".into()], ..ConvertOptions::default() };
    assert_eq!(refused.convert(&ignoring).unwrap().warnings.len(), 1);
    let warned = Folder::of_service("cpu_shares: 512");
    assert_eq!(warned.convert(&ConvertOptions::default()).unwrap().warnings.len(), 1);
    assert_fails(warned.convert(&ConvertOptions { is_strict: true, ..ConvertOptions::default() }), &["`cpu_shares`"]);
}

#[test]
fn uploaded_files_are_templates_that_render_as_they_are() {
    let options = ConvertOptions { uploads: true, is_home_remote: true, ..ConvertOptions::default() };
    let folder = || Folder::of_service("volumes: [./conf:/conf]");
    let files = folder().with("conf/a/page", "{{ key }} <%").with("conf/run", "");
    assert_fails(files.convert(&ConvertOptions { uploads: false, ..options.clone() }), &["-upload"]);
    let task = jobs(&files, &options).remove(0).task_groups.remove(0).tasks.remove(0);
    let templates = task.templates.iter().map(|it| [&it.dest_path, &it.perms, &it.left_delim, &it.embedded_tmpl]);
    let expected =
        [["local/upload-0/a/page", "0444", "[%%", "{{ key }} <%"], ["local/upload-0/run", "0555", "", r#"{{ "" }}"#]];
    assert_eq!(templates.collect::<Vec<_>>(), expected);
    assert_eq!(task.config["mount"][0]["readonly"], true);

    assert_fails(folder().convert(&options), &["named volume"]);
    assert_fails(folder().with("conf/binary", [0xff]).convert(&options), &["binary", "UTF-8"]);
    assert_fails(folder().with("conf/large", " ".repeat((1 << 20) + 1)).convert(&options), &["1 MiB"]);
}

#[test]
fn what_works_otherwise_here_gets_a_warning() {
    for (keys, warning) in [
        ("ports: [5353:53/udp]", "TCP too"),
        ("ports: ['53:53']", "port 53"),
        ("hostname: db.lan", "has a dot"),
        ("hostname: my_db", "`-` instead"),
        ("stop_grace_period: 2m", "max_kill_timeout"),
    ] {
        let strict = ConvertOptions { is_strict: true, ..ConvertOptions::default() };
        assert_fails(Folder::of_service(keys).convert(&strict), &[warning]);
        assert_eq!(group(keys).name, "web");
    }
}

#[test]
fn what_a_file_closes_stays_closed() {
    let bound = |flags| {
        let volume = format!("{{driver_opts: {{type: none, device: /srv, o: '{flags}'}}}}");
        Folder::new(format!("services: {{web: {{image: a, volumes: [data:/data]}}}}\nvolumes: {{data: {volume}}}"))
    };
    let options = ConvertOptions::default();
    assert!(jobs(&bound("bind,ro"), &options)[0].task_groups[0].tasks[0].volume_mounts[0].read_only);
    assert_fails(bound("bind,noexec").convert(&options), &["`volumes.driver_opts`"]);
    for network in ["driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}", "name: 'one,two'"] {
        let folder = Folder::new(format!("services: {{web: {{image: a}}}}\nnetworks: {{default: {{{network}}}}}"));
        assert_fails(folder.convert(&options), &["error: `networks"]);
    }
}

#[test]
fn unusual_settings_give_valid_jobs() {
    assert_eq!(group("stop_signal: '3'").tasks[0].kill_signal, "SIGQUIT");
    assert_eq!(
        group("security_opt: ['seccomp:p.json']").tasks[0].config["security_opt"][0],
        "seccomp=/srv/My.App_1/p.json"
    );
    assert!(group("deploy: {update_config: {delay: 10m}}").update.unwrap().healthy_deadline.is_some());
    let guest = Folder::new("services: {a: {image: a}, b: {image: a, restart: 'no', network_mode: 'service:a'}}");
    assert_eq!(jobs(&guest, &ConvertOptions::default())[0].task_groups[0].tasks.len(), 2);
}

#[test]
fn a_service_that_may_fail_for_good_fails_no_deployment() {
    for keys in ["restart: 'no'", "restart: 'no', healthcheck: {test: 'true'}"] {
        assert_eq!(group(keys).update.unwrap().max_parallel, Some(0));
    }
}

fn with_image(image: ImageFacts) -> ConvertOptions {
    ConvertOptions { images: [("web".into(), image)].into(), ..ConvertOptions::default() }
}

#[test]
fn the_check_of_an_image_counts() {
    let timing = CheckTiming {
        interval: Nanos::from_secs(3),
        timeout: Nanos::from_secs(2),
        retries: 1,
        start_period: Nanos::from_secs(90),
    };
    let options = with_image(ImageFacts { check: Some(timing), ..ImageFacts::default() });
    let web = jobs(&Folder::of_service("healthcheck: {retries: 5}"), &options).remove(0).task_groups.remove(0);
    assert_eq!(CheckTiming::of_task(&web, &web.tasks[0]), Some(CheckTiming { retries: 5, ..timing }));
}

#[test]
fn data_without_a_named_volume_outlives_a_restart_unless_the_service_may_run_twice() {
    let volumes = ["/var/lib/db", "/cache", "/tmp"].map(String::from).into();
    let options = with_image(ImageFacts { volumes, ..ImageFacts::default() });
    let keys = "tmpfs: /cache, volumes: [/app/modules/]";
    let conversion = Folder::of_service(keys).convert(&ConvertOptions { is_strict: true, ..options.clone() }).unwrap();
    let names: Vec<_> = conversion.volumes.iter().map(|volume| volume.name.as_str()).collect();
    assert_eq!(names, ["myapp_1.unnamed.web.app.modules", "myapp_1.unnamed.web.var.lib.db"]);
    let mounts = &jobs(&Folder::of_service(keys), &options)[0].task_groups[0].tasks[0].volume_mounts;
    assert!(mounts.len() == 2 && mounts.iter().all(|mount| mount.copy_image), "{mounts:?}");

    for deploy in ["replicas: 2", "mode: global", "update_config: {order: start-first}"] {
        let conversion = Folder::of_service(&format!("{keys}, deploy: {{{deploy}}}")).convert(&options).unwrap();
        assert_eq!((conversion.volumes.len(), conversion.warnings.len()), (0, 2), "{deploy}");
    }
}

#[test]
fn a_volume_gets_an_access_mode_where_the_files_give_it_several_writers() {
    let modes = |web: &str, other: &str, volume: &str, options: &ConvertOptions| {
        let services = format!("web: {{image: a, volumes: ['data:/a'], {web}}}, other: {{image: a, {other}}}");
        let jobs = jobs(&Folder::new(format!("services: {{{services}}}\nvolumes: {{data: {{{volume}}}}}")), options);
        let requests = jobs.iter().flat_map(|job| &job.task_groups).flat_map(|group| group.volumes.values());
        requests.map(|request| request.access_mode == "single-node-writer").collect::<Vec<_>>()
    };
    let up = ConvertOptions::default();
    for (web, other, volume, expected) in [
        ("", "", "", &[false][..]),
        ("", "volumes: ['data:/a:ro']", "", &[false, false]),
        ("", "volumes: ['data:/a']", "", &[true, true]),
        ("", "volumes: ['data:/a'], deploy: {mode: global}", "", &[true, true]),
        ("deploy: {replicas: 2}", "", "", &[true]),
        ("deploy: {update_config: {order: start-first}}", "", "", &[true]),
        ("", "", "external: true", &[true]),
    ] {
        assert_eq!(modes(web, other, volume, &up), expected, "{web} {other} {volume}");
    }
    let one_off = crate::OneOff { job: "once".into(), service: "web".into(), ..Default::default() };
    assert_eq!(modes("", "", "", &ConvertOptions { one_off: Some(one_off), ..up }), [true]);
}

#[test]
fn a_volume_has_the_constraints_and_the_neighbours_of_its_services() {
    let compose = "
services: {db: {image: a, volumes: ['data:/a', 'log:/b'], deploy: {placement: {constraints: [node.labels.disk==ssd]}}}}
volumes: {data: , log: }
";
    let volume = Folder::new(compose).convert(&ConvertOptions::default()).unwrap().volumes.remove(0);
    assert!(volume.text.contains("meta.disk") && volume.neighbours.contains(&"myapp_1_log".into()), "{}", volume.text);
}

#[test]
fn a_command_that_cannot_ask_the_engine_gives_the_same_job() {
    let known = ImageFacts { id: "1a".into(), volumes: vec!["/data".into()], ..ImageFacts::default() };
    let tagged = ImageFacts { fixed_name: Some("nginx:orch-1a".into()), ..known.clone() };
    let published = ImageFacts { fixed_name: Some("nginx@sha256:1".into()), ..known.clone() };
    for engine in [Engine::Docker, Engine::Podman] {
        let remote = ConvertOptions { engine, home_node: Some("one".into()), ..ConvertOptions::default() };
        for (keys, image, is_local) in
            [("", &known, true), ("build: .", &tagged, true), ("build: .", &published, false)]
        {
            let local = ConvertOptions {
                images: [("web".into(), image.clone())].into(),
                local_images: Vec::from_iter(is_local.then(|| "web".into())),
                recreated: [("web".into(), "noon".into())].into(),
                ..remote.clone()
            };
            let folder = Folder::of_service(keys);
            let stored = jobs(&folder, &local);
            let mut recalled = remote.clone();
            recalled.recall(&folder.load().unwrap(), &stored);
            assert_eq!(jobs(&folder, &recalled), stored, "{engine:?} {keys}");

            let newer = Folder::new(format!("services: {{web: {{image: 'nginx:2', {keys}}}}}"));
            let mut recalled = remote.clone();
            recalled.recall(&newer.load().unwrap(), &stored);
            let task = jobs(&newer, &recalled).remove(0).task_groups.remove(0).tasks.remove(0);
            assert!(task.config["image"].as_str().unwrap().ends_with("nginx:2") && task.volume_mounts.len() == 1);
        }
    }
}

#[test]
fn a_service_is_the_same_without_those_that_call_it_or_wait_for_it() {
    let compose = "
services:
  web: {image: a, links: ['db:sql'], depends_on: {db: {condition: service_completed_successfully}}}
  db: {image: a}
";
    let folder = Folder::new(compose);
    let only = |name: &str| {
        let project =
            folder.load_with(|options| (options.services, options.skips_dependencies) = (vec![name.into()], true));
        project.unwrap().convert(&folder, &ConvertOptions::default()).unwrap().jobs.remove(0).text
    };
    let whole = folder.convert(&ConvertOptions::default()).unwrap().jobs.remove(0).text;
    let group_db = |text: &str| text[text.find("group \"db\"").unwrap()..].to_owned();
    assert_eq!(group_db(&only("db")), group_db(&whole));
    assert!(!only("web").contains("\"db\""));
}

#[test]
fn a_server_can_listen_at_its_own_name() {
    let hosts = &group("container_name: kafka, extra_hosts: ['a:10.0.0.1']").tasks[0].config["extra_hosts"];
    assert_eq!(*hosts, json!(["web:${NOMAD_ALLOC_IP}", "kafka:${NOMAD_ALLOC_IP}", "a:10.0.0.1"]));
}

#[test]
fn each_namespace_builds_its_own_image() {
    let folder = Folder::new("services: {web: {build: .}}");
    let image =
        |namespace: &str| folder.load_with(|options| options.namespace = namespace.into()).unwrap().image("web");
    assert_eq!([image(""), image("Test")], ["myapp_1-web", "myapp_1-web:in-Test"]);
}

#[test]
fn only_the_items_that_up_writes_are_the_projects() {
    let compose = "
services: {web: {image: a, secrets: [own, given], configs: [page]}, plain: {image: a, configs: [page]}}
secrets: {own: {environment: SET}, given: {external: true}}
configs: {page: {content: text}}
";
    let own = Folder::new(compose).load().unwrap().own_items();
    assert_eq!(own, [("nomad/jobs/myapp_1/web".to_owned(), vec!["own".to_owned()])]);
}

#[test]
fn nodes_pull_a_built_image_whose_digest_is_unknown() {
    let folder = Folder::new("services: {web: {image: app, build: .}, worker: {image: app}, db: {image: db}}");
    let job = jobs(&folder, &ConvertOptions { is_home_remote: true, ..ConvertOptions::default() }).remove(0);
    let pulls: Vec<_> = job.task_groups.iter().map(|group| group.tasks[0].config.contains_key("force_pull")).collect();
    assert_eq!(pulls, [true, true, false]);
}

#[test]
fn a_link_cannot_give_two_services_one_name() {
    let compose = "services: {a: {image: a, links: ['live:db']}, b: {image: a, links: ['test:db']}, live: {image: a}, test: {image: a}}";
    assert_fails(Folder::new(compose).convert(&ConvertOptions::default()), &["`links`", "another service"]);
}

#[test]
fn a_service_with_a_rollback_is_in_the_deployment() {
    let web = group("deploy: {restart_policy: {max_attempts: 2}, update_config: {failure_action: rollback}}");
    assert_eq!(web.update.unwrap().max_parallel, None);
}

#[test]
fn a_secret_keeps_the_permissions_of_its_file() {
    for (file, expected) in [("private", ("0400", Some(1000))), ("run", ("0555", None)), ("key", ("0444", None))] {
        let compose = format!("services: {{web: {{image: a, secrets: [key]}}}}\nsecrets: {{key: {{file: {file}}}}}");
        let jobs = jobs(&Folder::new(compose).with(file, "text"), &ConvertOptions::default());
        let template = &jobs[0].task_groups[0].tasks[0].templates[0];
        assert_eq!((template.perms.as_str(), template.uid), expected);
    }
}
