use orch_model::allocation::ServiceStatus;
use orch_model::service::{ServiceRegistration, ServiceStub};
use serde_json::json;

use super::*;
use crate::data::VaultRequest;

/// A cluster with services and a variable.
struct ClusterData;

impl DataSource for ClusterData {
    fn env(&self, _: &str) -> Option<String> {
        None
    }

    fn service(&self, name: &str, scope: ServiceScope) -> Lookup<Vec<ServiceRegistration>> {
        if scope == ServiceScope::Named("empty".into()) {
            return Lookup::Found(Vec::new());
        }
        let instance = |number: u16| ServiceRegistration {
            id: format!("id-{number}"),
            service_name: "db".into(),
            address: format!("10.0.0.{number}"),
            port: 5432,
            tags: vec!["primary".into()],
            node_id: format!("node-{}", 9 - number),
            node_name: format!("n{number}"),
            datacenter: "dc1".into(),
            status: if number == 3 { ServiceStatus::Starting } else { ServiceStatus::Passing },
            meta: [("v".to_owned(), number.to_string())].into(),
            ..ServiceRegistration::default()
        };
        match name {
            "db" => Lookup::Found((1..=3).map(instance).collect()),
            "slow" => Lookup::Missing,
            _ => Lookup::Found(Vec::new()),
        }
    }

    fn services(&self, scope: ServiceScope) -> Lookup<Vec<ServiceStub>> {
        if scope == ServiceScope::Named("empty".into()) {
            return Lookup::Found(Vec::new());
        }
        Lookup::Found(vec![ServiceStub { service_name: "db".into(), tags: vec!["primary".into()] }])
    }

    fn variable(&self, path: &VariablePath) -> Lookup<Variable> {
        if path.path != "app/db" {
            return Lookup::Missing;
        }
        let items = BTreeMap::from([("password".into(), "s3cret".into()), ("user".into(), "app".into())]);
        Lookup::Found(Variable { path: path.clone(), items, ..Variable::default() })
    }

    fn variable_exists(&self, path: &VariablePath) -> Lookup<bool> {
        Lookup::Found(path.path == "app/db")
    }

    fn variables(&self, prefix: &VariablePath) -> Lookup<Vec<Variable>> {
        let all =
            ["app/db", "app/web", "other"].map(|path| VariablePath { namespace: "default".into(), path: path.into() });
        let below = all.into_iter().filter(|path| path.path.starts_with(&prefix.path));
        Lookup::Found(below.map(|path| Variable { path, ..Variable::default() }).collect())
    }

    fn vault(&self, request: &VaultRequest) -> Lookup<serde_json::Value> {
        let data = match request {
            VaultRequest::Read(path) if path == "kv/data/app" => {
                json!({ "data": { "password": "s3cret", "port": 1_234_567 } })
            }
            VaultRequest::Read(_) => return Lookup::Missing,
            VaultRequest::List(_) => json!({ "keys": ["a", "b/"] }),
            VaultRequest::Write(path, _) if path == "kv1/app" => return Lookup::Found(json!(null)),
            VaultRequest::Write(path, _) if path == "auth/token/create" => {
                let auth = json!({ "client_token": "hvs.1", "policies": ["default"], "metadata": null });
                return Lookup::Found(json!({ "data": null, "warnings": null, "auth": auth }));
            }
            VaultRequest::Write(_, values) => json!({ "certificate": values["common_name"], "private_key": "k" }),
        };
        Lookup::Found(json!({ "lease_id": "", "lease_duration": 0, "data": data }))
    }

    fn changes(&self) -> Option<tokio::sync::watch::Receiver<u64>> {
        None
    }
}

fn in_cluster(text: &str) -> Rendered {
    let task = TestTask::new();
    render(&template(text), &ClusterData, &task.sandbox(), Limits::default())
        .unwrap_or_else(|error| panic!("{text}: {error}"))
}

#[test]
fn services_and_variables_are_rendered() {
    for (text, expected) in [
        (
            "{{ range nomadService \"db\" }}{{ .Address }}:{{ .Port }} {{ .Node }};{{ end }}",
            "10.0.0.3:5432 node-6;10.0.0.2:5432 node-7;10.0.0.1:5432 node-8;",
        ),
        ("{{ range nomadService \"none\" }}x{{ else }}none{{ end }}", "none"),
        ("{{ len (nomadService 2 \"alloc-1\" \"db\") }}", "2"),
        (
            "{{ with index (nomadService \"db\") 0 }}{{ if .Tags | contains \"primary\" }}a{{ end }}{{ if .Tags.Contains \"x\" }}b{{ end }}{{ .Name }}{{ end }}",
            "adb",
        ),
        ("{{ range $tag, $all := nomadService \"db\" | byTag }}{{ $tag }}{{ len $all }}{{ end }}", "primary3"),
        ("{{ range nomadServices }}{{ .Name }}{{ .Tags }}{{ end }}", "db[primary]"),
        ("{{ with nomadVar \"app/db\" }}{{ .user }}:{{ .password.Value }} {{ .user.Key }}{{ end }}", "app:s3cret user"),
        ("{{ range $k, $v := nomadVar \"app/db@default\" }}{{ $k }}={{ $v }};{{ end }}", "password=s3cret;user=app;"),
        (
            "{{ with nomadVar \"app/db\" }}{{ .Keys }}{{ .Values }}{{ range .Tuples }}{{ .Key }}={{ .Value }};{{ end }}{{ .Metadata.Path }}{{ end }}",
            "[password user][s3cret app]password=s3cret;user=app;app/db",
        ),
        (
            "{{ (nomadVar \"app/db\").user | toUpper }}{{ if eq (nomadVar \"app/db\").user \"app\" }}!{{ end }}{{ printf \"%s\" (nomadVar \"app/db\").user }}",
            "APP!app",
        ),
        ("{{ nomadVar \"app/db\" | toJSON }}", "{\"password\":\"s3cret\",\"user\":\"app\"}"),
        ("{{ if nomadVarExists \"none\" }}a{{ else }}b{{ end }}{{ nomadVarExists \"app/db\" }}", "btrue"),
        (
            "{{ range nomadVarList \"app/\" }}{{ .Path }}@{{ .Namespace }};{{ end }}{{ len nomadVarList }}{{ len (nomadVarListSafe \"app\") }}",
            "app/db@default;app/web@default;32",
        ),
    ] {
        let rendered = in_cluster(text);
        assert_eq!(String::from_utf8(rendered.content).unwrap(), expected, "{text}");
        assert_eq!(rendered.missing, [], "{text}");
    }
}

#[test]
fn secrets_of_vault_are_rendered() {
    for (text, expected) in [
        (
            "{{ with secret \"kv/data/app\" }}{{ .Data.data.password }}:{{ .Data.data.port }}{{ .LeaseDuration }}{{ end }}",
            "s3cret:12345670",
        ),
        ("{{ with secret \"kv1/app\" \"a=1\" }}yes{{ else }}no{{ end }}", "no"),
        (
            "{{ with secret \"auth/token/create\" \"\" }}{{ .Auth.ClientToken }} {{ .Auth.Policies }} {{ .Auth.Metadata }} \
             {{ .Data }} {{ .Warnings }}{{ end }}",
            "hvs.1 [default] map[] map[] []",
        ),
        ("{{ with secret \"pki/issue/web\" \" common_name = a.b \" }}{{ .Data.certificate }}{{ end }}", "a.b"),
        ("{{ range secrets \"kv/metadata/\" }}{{ . }},{{ end }}", "a,b/,"),
        ("{{ with secret \"pki/issue/web\" \"common_name=a.b\" }}{{ .Data.certificate }}{{ end }}", "a.b"),
        (
            "{{ with pkiCert \"pki/issue/web\" \"common_name=a\" }}{{ .Cert }}{{ .Key }}{{ .CA }}{{ .Data.Key }}{{ end }}",
            "akk",
        ),
    ] {
        let rendered = in_cluster(text);
        assert_eq!(String::from_utf8(rendered.content).unwrap(), expected, "{text}");
        assert_eq!(rendered.missing, [], "{text}");
    }
    let missing = in_cluster("{{ with secret \"kv/data/other\" }}x{{ end }}").missing;
    assert_eq!(missing.iter().map(Dependency::to_string).collect::<Vec<_>>(), ["vault.read(kv/data/other)"]);
    expect_errors(&[
        ("{{ secret \"a\" }}", "secret: Vault is not available"),
        ("{{ secret \"a\" \"b\" }}", "secret: takes `key=value` after the path"),
    ]);
}

#[test]
fn consul_functions_show_the_instances_that_should_get_requests() {
    for (text, expected) in [
        (
            "{{ range service \"db\" }}{{ .Node }}={{ .Address }}:{{ .Port }} {{ end }}",
            "n1=10.0.0.1:5432 n2=10.0.0.2:5432 ",
        ),
        ("{{ len (service \"db|any\") }}{{ len (service \"db\" \"starting\") }}", "31"),
        (
            "{{ len (service \"primary.db@dc1~_agent\") }}{{ len (service \"other.db\") }}{{ len (service \"db@dc2\") }}",
            "200",
        ),
        ("{{ with index (service \"db\") 0 }}{{ .ServiceMeta.v }} {{ .Status }}{{ end }}", "1 passing"),
        ("{{ range services }}{{ .Name }}{{ end }}", "db"),
        (r#"{{ len (service "primary.db?ns=prod@dc1|any") }}{{ len (service "db?ns=empty") }}"#, "30"),
        (
            r#"{{ len (services "?ns=prod@dc1") }}{{ len (services "?ns=prod") }}{{ len (services "?ns=empty") }}"#,
            "110",
        ),
        ("{{ len (services \"@dc1\") }}{{ len (services \"@dc2\") }}", "10"),
    ] {
        assert_eq!(String::from_utf8(in_cluster(text).content).unwrap(), expected, "{text}");
    }
}

#[test]
fn unavailable_data_is_missing_and_not_an_error() {
    let rendered = in_cluster(
        "{{ with nomadVar \"none@prod\" }}x{{ end }}{{ index (nomadService \"slow\") 0 }}{{ nomadVarListSafe \"x/\" }}",
    );
    let names: Vec<String> = rendered.missing.iter().map(Dependency::to_string).collect();
    assert_eq!(names, ["nomad.service(slow)", "nomad.var.block(none@prod)"]);
    let rendered = in_cluster("{{ nomadVarListSafe \"x/\" }}");
    assert_eq!(rendered.missing, [Dependency::Variables(VariablePath { namespace: String::new(), path: "x/".into() })]);
}

#[test]
fn a_missing_item_is_empty_unless_that_is_an_error() {
    let lenient = template("{{ with nomadVar \"app/db\" }}[{{ .none }}{{ or .none \"default\" }}]{{ end }}");
    let render = |template| render(template, &ClusterData, &TestTask::new().sandbox(), Limits::default());
    assert_eq!(render(&lenient).unwrap().content, b"[default]");
    let strict = Template { error_on_missing_key: true, ..lenient.clone() };
    assert!(render(&strict).unwrap_err().to_string().contains("no key \"none\""));
}

#[test]
fn the_choice_of_instances_depends_on_the_key() {
    let choose = |key: &str| {
        in_cluster(&format!("{{{{ range nomadService 1 \"{key}\" \"db\" }}}}{{{{ .ID }}}}{{{{ end }}}}")).content
    };
    let chosen: std::collections::BTreeSet<_> = (0..20).map(|n| choose(&n.to_string())).collect();
    assert!(chosen.len() > 1, "all keys choose the same instance");
    assert_eq!(choose("a"), choose("a"));
}

#[test]
fn without_a_cluster_its_functions_fail() {
    expect_errors(&[
        ("{{ nomadService \"db\" }}", "nomadService: services are not available"),
        ("{{ nomadServices }}", "nomadServices: services are not available"),
        ("{{ nomadService \"db@eu\" }}", "regions are not joined"),
        ("{{ key \"a\" }}", "keys are not available"),
        ("{{ nomadVar \"a\" }}", "nomadVar: variables are not available yet"),
        ("{{ nomadVarExists \"a\" }}", "nomadVarExists: variables are not available yet"),
        ("{{ nomadVarList }}", "nomadVarList: variables are not available yet"),
        ("{{ nomadService 1 \"db\" }}", "takes a name, or a count, a key and a name"),
    ]);
}
