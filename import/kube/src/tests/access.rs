//! Services, routes and policies.

use super::*;

/// concepts/services-networking/service#field-spec-ports
#[test]
fn a_service_maps_its_ports_for_each_workload_that_it_selects() {
    let ports = "ports: [{port: 80, targetPort: http}, {port: 9090}]";
    let text =
        web("", "", "ports: [{name: http, containerPort: 8080}]") + &workload("Deployment", "other", ["", "", ""]);
    let jobs = jobs(&(text + &service("a", ports) + &service("b", &format!("clusterIP: None, {ports}"))));
    let metas: Vec<Vec<_>> = jobs
        .iter()
        .flat_map(|job| &job.task_groups[0].services)
        .map(|service| service.meta.values().collect())
        .collect();
    assert_eq!(metas, [["80:8080"], ["true"]]);
    assert_fails(translate(&service("a", "type: ExternalName, externalName: b")), &["`Service.type`"]);
}

/// concepts/services-networking/service#type-nodeport
#[test]
fn a_node_port_is_free_unless_it_is_given() {
    let group =
        group(&(web("", "", "") + &service("a", "type: NodePort, ports: [{port: 80, nodePort: 30080}, {port: 81}]")));
    assert!(group.networks[0].ports().map(|port| (port.value, port.to)).eq([(30080, 80), (0, 81)]));
}

/// The tags of the Service `web`, whose port 80 leads to 8080.
fn tags(routes: &str) -> Vec<String> {
    let text = web("", "", "") + &service("web", "ports: [{name: http, port: 80, targetPort: 8080}]") + routes;
    group(&text).services.remove(0).tags
}

fn values<'a>(tags: &'a [String], key: &str) -> Vec<&'a str> {
    tags.iter()
        .filter_map(|tag| tag.split_once('=').filter(|(own, _)| own.ends_with(key)))
        .map(|(_, value)| value)
        .collect()
}

fn ingress(spec: &str, paths: &[(&str, &str)]) -> String {
    let entry = |(kind, path): &(&str, &str)| {
        format!("{{pathType: {kind}, path: '{path}', backend: {{service: {{name: web, port: {{name: http}}}}}}}}")
    };
    let paths = paths.iter().map(entry).collect::<Vec<_>>().join(", ");
    object("Ingress", "a", &format!("spec: {{rules: [{{host: a.example, http: {{paths: [{paths}]}}}}], {spec}}}"))
}

/// concepts/services-networking/ingress#path-types
#[test]
fn a_prefix_is_whole_elements_and_the_longer_or_exact_path_wins() {
    let tags = tags(&ingress("", &[("Prefix", "/"), ("Prefix", "/a/"), ("Exact", "/a")]));
    let rules = ["PathPrefix(`/`)", "(Path(`/a`) || PathPrefix(`/a/`))", "Path(`/a`)"]
        .map(|path| format!("Host(`a.example`) && {path}"));
    assert_eq!(values(&tags, ".rule"), rules);
    assert!(
        values(&tags, ".priority")
            .iter()
            .map(|priority| priority.parse::<u32>().unwrap())
            .is_sorted_by(|one, other| one < other)
    );
    assert_eq!(values(&tags, ".server.port"), ["8080"; 3]);
}

#[test]
fn a_route_stays_text_and_what_guards_it_is_not_dropped() {
    assert_fails(translate(&ingress("", &[("Prefix", "/`) || Host(`b")])), &["backtick"]);
    let guarded =
        ingress("", &[]).replace("{name: a}", "{name: a, annotations: {nginx.ingress.kubernetes.io/auth-url: x}}");
    assert_fails(translate(&guarded), &["-ignore Ingress.annotations"]);
}

/// concepts/services-networking/ingress#tls
#[test]
fn a_tls_secret_is_a_certificate_and_a_missing_one_is_ordered() {
    let route = ingress("tls: [{hosts: [a.example], secretName: a.tls}]", &[("Prefix", "/")]);
    assert_eq!(values(&tags(&route), ".tls"), ["true"]);
    let translation = translate(&(route + &object("Secret", "a.tls", "stringData: {tls.crt: C, tls.key: K}"))).unwrap();
    let certificate = &translation.certificates[0];
    assert!(certificate.path == "ingress/namespaces/default/kube/a~2Etls" && certificate.items.values().eq(["C", "K"]));
}

/// https://gateway-api.sigs.k8s.io/api-types/httproute
#[test]
fn a_route_of_an_encrypted_listener_needs_tls() {
    let gateway = object(
        "Gateway",
        "g",
        "spec: {listeners: [{name: a, protocol: HTTP, port: 80}, {name: b, protocol: HTTPS, port: 443, hostname: a.example}]}",
    );
    let rule = "{matches: [{path: {value: /old}, headers: [{name: A, value: b}]}], backendRefs: [{name: web, port: 80}], \
                filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}}]}";
    let tags = tags(
        &(gateway
            + &object(
                "HTTPRoute",
                "r",
                &format!("spec: {{parentRefs: [{{name: g, sectionName: b}}], rules: [{rule}]}}"),
            )),
    );
    assert_eq!(
        values(&tags, ".rule"),
        ["Host(`a.example`) && (Path(`/old`) || PathPrefix(`/old/`)) && Header(`A`, `b`)"]
    );
    assert_eq!((values(&tags, ".tls"), values(&tags, ".replacement")), (vec!["true"], vec!["/new$${rest}"]));
}

fn http_route(spec: &str, rules: &[&str]) -> String {
    let rules: Vec<_> =
        rules.iter().map(|rule| format!("{{{rule}, backendRefs: [{{name: web, port: 80}}]}}")).collect();
    object("HTTPRoute", "r", &format!("spec: {{rules: [{}], {spec}}}", rules.join(", ")))
}

/// https://gateway-api.sigs.k8s.io/reference/spec/#httprouterule
#[test]
fn a_method_beats_headers_and_those_beat_parameters_and_later_rules() {
    let [one, two] = ["{name: a, value: a}", "{name: a, value: a}, {name: b, value: b}"];
    let matches = [
        "method: GET".to_owned(),
        format!("headers: [{one}]"),
        format!("queryParams: [{two}]"),
        String::new(),
        String::new(),
    ];
    let rules = matches.map(|conditions| format!("matches: [{{{conditions}}}]"));
    let tags = tags(&http_route("parentRefs: [{name: g}]", &rules.each_ref().map(String::as_str)));
    let priorities: Vec<u32> = values(&tags, ".priority").iter().map(|priority| priority.parse().unwrap()).collect();
    assert!(priorities.len() == 5 && priorities.is_sorted_by(|one, other| one > other), "{priorities:?}");
}

/// https://gateway-api.sigs.k8s.io/reference/spec/#httproutespec
#[test]
fn a_route_has_only_the_hosts_of_its_listeners_and_takes_no_others() {
    let gateway =
        object("Gateway", "g", "spec: {listeners: [{name: a, protocol: HTTPS, port: 443, hostname: '*.example'}]}");
    let limited =
        tags(&(gateway.clone() + &http_route("parentRefs: [{name: g}], hostnames: [b.example, b.test]", &["name: a"])));
    assert_eq!(values(&limited, ".rule"), ["Host(`b.example`) && PathPrefix(`/`)"]);
    // A route for TLS comes first in the ingress, so the exact host needs one too.
    let both =
        tags(&(gateway + &http_route("parentRefs: [{name: g}]", &["name: a"]) + &ingress("", &[("Prefix", "/")])));
    assert_eq!(values(&both, ".tls").len(), 2);
}

#[test]
fn a_path_without_a_backend_is_not_served_by_a_shorter_one() {
    let routes = ingress("", &[("Prefix", "/admin"), ("Prefix", "/")]).replacen("name: web", "name: missing", 1);
    assert_eq!(values(&tags(&routes), ".service"), ["noop@internal", "ingress-a-2"]);
}

fn intentions(policies: &[&str]) -> Result<Vec<String>, String> {
    let policy = |(at, spec)| {
        object(
            "NetworkPolicy",
            &format!("p{at}"),
            &format!("spec: {{podSelector: {{matchLabels: {{app: web}}}}, {spec}}}"),
        )
    };
    let text =
        web("", "", "ports: [{name: http, containerPort: 8080}]") + &workload("Deployment", "caller", ["", "", ""]);
    let translation = translate(&(text + &policies.iter().enumerate().map(policy).collect::<String>()))?;
    let all = translation.jobs.iter().flat_map(|job| &job.intentions);
    Ok(all.map(|intention| format!("{} {} {:?}", intention.action, intention.source, intention.ports)).collect())
}

/// concepts/services-networking/network-policies
#[test]
fn a_policy_isolates_its_pods_and_policies_add_up() {
    assert_eq!(intentions(&[""]).unwrap(), ["deny * []"]);
    let by_pod = "ingress: [{from: [{podSelector: {matchLabels: {app: caller}}}], ports: [{port: http}]}]";
    let by_namespace = "ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ops}}}]}]";
    assert_eq!(
        intentions(&[by_pod, by_namespace]).unwrap(),
        ["deny * []", "allow default/job:caller [8080]", "allow ops/* []"]
    );
    assert_eq!(intentions(&[by_pod, "ingress: [{}]"]).unwrap()[0], "allow * []");
    assert_eq!(intentions(&["policyTypes: [Egress], egress: [{}]"]).unwrap(), [""; 0]);
}

#[test]
fn what_a_policy_closes_stays_closed() {
    assert_fails(intentions(&["policyTypes: [Egress]"]), &["`NetworkPolicy.egress`"]);
    assert_fails(intentions(&["ingress: [{from: [{ipBlock: {cidr: 10.0.0.0/8}}]}]"]), &["ipBlock"]);
    assert_fails(
        translate(&object(
            "NetworkPolicy",
            "a",
            "spec: {podSelector: {matchLabels: {apps.kubernetes.io/pod-index: '0'}}}",
        )),
        &["or none"],
    );
    let published =
        web("", "", "ports: [{containerPort: 80, hostPort: 80}]") + &object("NetworkPolicy", "a", "spec: {}");
    assert_fails(translate(&published), &["open on its node"]);
}
