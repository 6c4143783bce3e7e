//! Containers, their environment and their files.

use orch_model::Nanos;
use serde_json::json;

use super::*;

#[test]
fn in_a_repository_a_secret_has_no_values_and_a_job_lists_the_items_that_it_needs() {
    let translate = |text: &str| {
        crate::translate_without_secrets(&read_with(text, Settings::default()).unwrap(), "default")
            .map_err(|messages| text_of(&messages))
    };
    let pod = web(
        "",
        "",
        "env: [{name: A, valueFrom: {secretKeyRef: {name: db, key: a}}}], envFrom: [{secretRef: {name: api}}]",
    );
    assert_fails(translate(&pod), &["Secret/api", "empty values"]);
    let refused = translate(&(pod.clone() + &object("Secret", "api", "stringData: {B: hunter}"))).unwrap_err();
    assert!(refused.contains("must not have the values") && !refused.contains("hunter"), "{refused}");
    let job = translate(&(pod + &object("Secret", "api", "stringData: {B: ''}"))).unwrap().jobs.remove(0);
    assert_eq!(Vec::from_iter(job.variable.unwrap().items.into_keys()), ["api.B", "db.a"]);
}

/// tasks/inject-data-application/define-interdependent-environment-variables
#[test]
fn env_follows_env_from_and_sees_the_variables_before_it() {
    let env = "envFrom: [{configMapRef: {name: m}}], args: ['$(C)', '$(', 'a$'], env: [{name: A, value: a}, {name: C, value: $(A)-$(B)}, \
               {name: D, value: $(E)}, {name: E, value: $$(A)}, {name: F, value: '${A}'}]";
    let task = task(&(web("", "", env) + &object("ConfigMap", "m", "data: {A: m, B: m}")));
    let values: Vec<_> = task.env.values().collect();
    assert_eq!(values, ["a", "m", "a-m", "$(E)", "$(A)", "$${A}"]);
    assert_eq!(task.config["args"], json!(["a-m", "$(", "a$"]));
}

/// concepts/configuration/secret
#[test]
fn a_secret_is_in_the_variable_and_not_in_the_job() {
    let secret = object("Secret", "s", "data: {a: b2xk, binary: /w==}, stringData: {a: hunter2}");
    let container = "env: [{name: A, valueFrom: {secretKeyRef: {name: s, key: a}}}, {name: URL, value: 'db://$(A)@db'}], \
                     args: [--password=$(A)], volumeMounts: [{name: s, mountPath: /s}]";
    let translation =
        translate(&(web("", "volumes: [{name: s, secret: {secretName: s}}]", container) + &secret)).unwrap();
    let job = &translation.jobs[0];
    assert!(
        job.variable.as_ref().unwrap().items.values().eq(["hunter2", "/w=="]) && !job.file.text.contains("hunter2")
    );
    let task = jobs_of(&translation).remove(0).task_groups.remove(0).tasks.remove(0);
    assert_eq!((task.env.len(), &task.config["args"]), (0, &json!(["--password=${A}"])));
    assert!(
        task.templates
            .iter()
            .all(|template| template.dest_path.starts_with("secrets/") && template.change_mode == "rollout")
    );
    assert!(task.templates[2].embedded_tmpl.contains("base64Decode"));
}

/// tasks/configure-pod-container/configure-pod-configmap#optional-configmaps
#[test]
fn a_workload_waits_for_what_it_needs_unless_that_is_optional() {
    let text = web("", "", "envFrom: [{secretRef: {name: a}}, {configMapRef: {name: b, optional: true}}]");
    assert_fails(translate(&text), &["Deployment/web needs Secret/a"]);
    let waiting = translate_with(&text, Settings::default(), &Options { may_wait: true, is_strict: false }).unwrap();
    assert_eq!(waiting.jobs[0].waits_for, ["Secret/a"]);
}

/// concepts/workloads/pods/downward-api
#[test]
fn the_downward_api_comes_from_the_node() {
    let field =
        |name: &str, path: &str| format!("{{name: {name}, valueFrom: {{fieldRef: {{fieldPath: \"{path}\"}}}}}}");
    let limit = "{name: D, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}";
    let env = [
        field("A", "metadata.name"),
        field("B", "status.podIP"),
        field("C", "metadata.labels['app']"),
        limit.to_owned(),
    ];
    let container = format!("env: [{}], resources: {{limits: {{memory: 100M}}}}", env.join(", "));
    let task = task(&workload("StatefulSet", "db", ["", "", &container]));
    assert!(task.env.values().eq(["db-${NOMAD_ALLOC_INDEX}", "${NOMAD_ALLOC_IP}", "db", "96"]), "{:?}", task.env);
}

/// concepts/configuration/manage-resources-containers
#[test]
fn a_limit_is_also_the_request_and_no_limit_is_none() {
    let limited = task(&web("", "", "resources: {limits: {cpu: 1500m, memory: 100M}, requests: {cpu: 0.25}}"));
    let resources = limited.resources.unwrap();
    assert_eq!((resources.cpu, resources.memory_mb), (250, 96));
    assert_eq!((&limited.config["cpus"], &limited.config["memory_hard_limit"]), (&json!(1.5), &json!(96)));
    assert_eq!(task(&web("", "", "")).config["memory_hard_limit"], -1);
    assert_fails(translate(&web("", "", "resources: {limits: {memory: 100m}}")), &["thousandths"]);
}

/// concepts/workloads/pods/sidecar-containers
#[test]
fn init_containers_run_in_their_order_and_sidecars_go_on() {
    let first =
        "initContainers: [{name: a, image: a}, {name: b, image: a, restartPolicy: Always}, {name: c, image: a}]";
    let tasks = group(&web("", first, "")).tasks;
    let steps: Vec<_> =
        tasks[..3].iter().map(|task| task.lifecycle.as_ref().map(|step| (&*step.hook, step.sidecar))).collect();
    assert_eq!(steps, [Some(("prestart", false)), Some(("prestart", true)), Some(("prestart", false))]);
    let waits: Vec<_> = tasks.iter().flat_map(|task| &task.depends_on).map(|on| (&*on.task, &*on.condition)).collect();
    assert_eq!(waits, [("a", "completed"), ("b", "started")]);
}

/// tasks/configure-pod-container/configure-liveness-readiness-startup-probes
#[test]
fn readiness_gates_each_service_and_liveness_waits_for_the_start() {
    let container = "ports: [{name: http, containerPort: 8080}], readinessProbe: {httpGet: {port: http, path: ready}}, \
                     livenessProbe: {exec: {command: [live]}, periodSeconds: 5, failureThreshold: 2}, \
                     startupProbe: {tcpSocket: {port: 8080}, failureThreshold: 60}";
    let group = group(
        &(web("", "", container)
            + &service("a", "")
            + &service("b", "")
            + &service("c", "publishNotReadyAddresses: true")),
    );
    let checks: Vec<_> = group.services.iter().map(|service| (&*service.name, service.checks.len())).collect();
    assert_eq!(checks, [("a", 2), ("b", 2), ("c", 0)]);
    let ready = &group.services[0].checks[0];
    assert_eq!((&*ready.port_label, &*ready.path, ready.failures_before_critical), ("8080", "/ready", 3));
    let [startup, live] = &group.tasks[0].services[0].checks[..] else { panic!() };
    assert!(startup.failures_before_critical > 1_000_000 && live.failures_before_critical == 2);
    assert_eq!(
        [startup, live].map(|check| check.check_restart.as_ref().unwrap().grace),
        [601, 611].map(Nanos::from_secs)
    );
    assert!(group.update.unwrap().healthy_deadline.unwrap() > Nanos::from_secs(600));
}

/// concepts/storage/volumes#using-subpath, concepts/configuration/secret#secret-files-permissions
#[test]
fn files_have_their_paths_and_modes() {
    let pod = "securityContext: {fsGroup: 7}, volumes: [{name: e, emptyDir: {}}, \
               {name: m, configMap: {name: m, defaultMode: 0400, items: [{key: a, path: sub/a}, {key: b, path: b, mode: 0755}]}}]";
    let container =
        "volumeMounts: [{name: m, mountPath: /etc/a, subPath: sub/a}, {name: e, mountPath: /e, subPath: x}]";
    let task = task(&(web("", pod, container) + &object("ConfigMap", "m", "data: {a: '{{ a }}', b: b}")));
    let [file] = &task.templates[..] else { panic!("{:?}", task.templates) };
    assert_eq!((&*file.embedded_tmpl, &*file.perms, file.gid, &*file.left_delim), ("{{ a }}", "0440", Some(7), "<%"));
    let sources: Vec<_> = task.config["mount"].as_array().unwrap().iter().map(|mount| &mount["source"]).collect();
    assert_eq!(sources, ["local/volumes/m/sub/a", "../alloc/empty/e/x"]);
    assert_fails(
        translate(&web("", pod, "volumeMounts: [{name: e, mountPath: /e, subPath: ../..}]")),
        &["without `..`"],
    );
}

/// tasks/configure-pod-container/security-context
#[test]
fn the_context_of_a_container_wins_over_that_of_its_pod() {
    let container = "securityContext: {runAsUser: 2, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}";
    let task = task(&web("", "securityContext: {runAsUser: 1, runAsGroup: 3, fsGroup: 4}", container));
    assert_eq!((&*task.user, &task.config["group_add"]), ("2:3", &json!(["4"])));
    assert_eq!(
        (&task.config["security_opt"], &task.config["cap_drop"]),
        (&json!(["no-new-privileges"]), &json!(["ALL"]))
    );
}

/// concepts/workloads/pods/pod-lifecycle#pod-termination
#[test]
fn a_hook_that_sleeps_takes_its_time_from_the_grace_period() {
    let task = task(&web("", "", "lifecycle: {preStop: {exec: {command: [/bin/sh, -c, sleep 10]}}}"));
    assert_eq!((task.shutdown_delay, task.kill_timeout), (Nanos::from_secs(10), Nanos::from_secs(20)));
    assert_eq!(
        group(&web("", "terminationGracePeriodSeconds: 1800", "")).tasks[0].kill_timeout,
        Nanos::from_secs(1800)
    );
}

/// concepts/containers/images#config-json
#[test]
fn credentials_go_only_to_their_registry() {
    let auths =
        r#"{"auths": {"https://index.docker.io/v1/": {"auth": "YTpiOmM="}, "docker.io.example": {"auth": "eDp5"}}}"#;
    let secret = object("Secret", "pull", &format!("stringData: {{.dockerconfigjson: '{auths}'}}"));
    let translation = translate(&(web("", "imagePullSecrets: [{name: pull}]", "") + &secret)).unwrap();
    assert!(translation.jobs[0].variable.as_ref().unwrap().items.values().eq(["b:c", "a"]));
    assert!(jobs_of(&translation)[0].task_groups[0].tasks[0].config.contains_key("auth"));
}

/// concepts/scheduling-eviction/assign-pod-node
#[test]
fn labels_of_nodes_are_constraints() {
    let pod = "nodeSelector: {kubernetes.io/os: linux}, affinity: {\
               nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: a.io/zone, operator: In, values: [x, z]}]}]}}, \
               podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{labelSelector: {matchLabels: {app: web}}, topologyKey: kubernetes.io/hostname}]}}";
    let rules: Vec<_> = group(&web("", pod, ""))
        .constraints
        .iter()
        .map(|rule| format!("{} {} {}", rule.l_target, rule.operand, rule.r_target))
        .collect();
    assert_eq!(
        rules,
        [
            "${attr.kernel.name} = linux",
            "${meta.a.io/zone} set_contains_any x,z",
            "${node.unique.id} distinct_property 1"
        ]
    );
    assert_fails(translate(&web("", "nodeSelector: {a: '${node.unique.id}'}", "")), &["no value of a label"]);
}

/// concepts/services-networking/dns-pod-service#pod-s-dns-policy
#[test]
fn a_pod_on_the_network_of_its_node_reserves_its_ports() {
    let container = "ports: [{containerPort: 9100}], readinessProbe: {tcpSocket: {port: 9101}}";
    let group = group(
        &(workload("DaemonSet", "web", ["", "hostNetwork: true", container]) + &service("a", "ports: [{port: 9100}]")),
    );
    assert!(group.networks[0].mode == "host" && group.networks[0].ports().map(|port| port.value).eq([9100, 9101]));
}

/// concepts/workloads/pods/sidecar-containers#sidecar-containers-and-pod-lifecycle
#[test]
fn containers_wait_for_the_startup_probe_of_a_sidecar() {
    let sidecar = "initContainers: [{name: a, image: a, restartPolicy: Always, startupProbe: {tcpSocket: {port: 1}}}]";
    assert_eq!(group(&web("", sidecar, "")).tasks[1].depends_on[0].condition, "healthy");
}

/// concepts/storage/volumes#how-volumes-work
#[test]
fn a_volume_can_be_mounted_within_a_config_map() {
    let pod = "volumes: [{name: e, emptyDir: {}}, {name: m, configMap: {name: m}}]";
    let mounts = "volumeMounts: [{name: m, mountPath: /etc/app}, {name: e, mountPath: /etc/app/run}, {name: m, mountPath: /etc/app/b, subPath: a}]";
    let task = task(&(web("", pod, mounts) + &object("ConfigMap", "m", "data: {a: a}")));
    let paths: Vec<_> =
        task.templates.iter().map(|file| file.dest_path.trim_start_matches("local/volumes/m/")).collect();
    assert_eq!(paths, ["a", "run/.keep", "b"]);
}
