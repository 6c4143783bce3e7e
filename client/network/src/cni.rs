//! Networks that CNI plugins set up, by versions 0.3 to 1.1 of the protocol.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use std::{fs, io};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::links::INTERFACE;
use crate::namespace::is_namespace;
use crate::{Error, failed};

/// Time for one call of a plugin. Some wait for a DHCP server.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A network as its configuration file describes it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Network {
    name: String,
    cni_version: String,
    plugins: Vec<Map<String, Value>>,
}

/// Reads the networks in a directory, by name. Of two with one name, the first file counts. Also returns the errors of
/// unusable files.
pub fn read_networks(dir: &Path) -> (BTreeMap<String, Network>, Vec<Error>) {
    let is_config =
        |path: &PathBuf| path.extension().is_some_and(|end| end == "conflist" || end == "conf" || end == "json");
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut files: Vec<_> = entries.map(|entry| entry.path()).filter(is_config).collect();
    files.sort();
    let mut networks = BTreeMap::new();
    let mut errors = Vec::new();
    for file in files {
        match read_network(&file) {
            Ok(network) => drop(networks.entry(network.name.clone()).or_insert(network)),
            Err(error) => errors.push(failed(format!("read {}", file.display()))(error)),
        }
    }
    (networks, errors)
}

fn read_network(file: &Path) -> io::Result<Network> {
    let mut config: Map<String, Value> =
        serde_json::from_str(fs::read_to_string(file)?.trim_start_matches('\u{feff}'))?;
    if config.contains_key("type") {
        // The file of a single plugin.
        config.insert("plugins".to_owned(), json!([config]));
    }
    Ok(serde_json::from_value(config.into())?)
}

/// An allocation in a network. It has all that plugins need to remove it again, even if their configuration has changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Membership {
    pub network: Network,
    pub container_id: String,
    pub args: BTreeMap<String, String>,
    /// Pairs of a port of the host and one inside.
    pub ports: Vec<(SocketAddr, u16)>,
    #[serde(default)]
    pub transports: crate::SingleTransports,
    /// The result of the last plugin; null until all have succeeded.
    pub result: Value,
}

/// The resolver settings of a network.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Resolver {
    pub nameservers: Vec<String>,
    pub search: Vec<String>,
    pub options: Vec<String>,
}

impl Membership {
    /// Connects a namespace. `path` has the directories of plugins. After an error, [`Self::delete`] must clean up.
    pub async fn add(&mut self, path: &str, namespace: &Path) -> Result<(), Error> {
        let mut result = Value::Null;
        for plugin in &self.network.plugins {
            result = self.call("ADD", plugin, &result, path, namespace).await?;
        }
        self.result = result;
        Ok(())
    }

    /// Releases all that [`Self::add`] has taken. May be repeated.
    pub async fn delete(&self, path: &str, namespace: &Path) -> Result<(), Error> {
        let namespace = if is_namespace(namespace) { namespace } else { Path::new("") };
        let mut first_error = Ok(());
        // A plugin that is not installed may be the reason why `add` has failed.
        let may_have_run = |plugin: &&Map<_, _>| !self.result.is_null() || find(path, type_of(plugin)).is_ok();
        for plugin in self.network.plugins.iter().rev().filter(may_have_run).collect::<Vec<_>>() {
            first_error = first_error.and(self.call("DEL", plugin, &self.result, path, namespace).await.map(drop));
        }
        first_error
    }

    /// The addresses in the namespace.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let is_inside = |ip: &&Value| {
            let position = ip["interface"].as_u64().and_then(|position| usize::try_from(position).ok());
            let interface = position.and_then(|position| self.result["interfaces"].get(position));
            interface.is_none_or(|interface| interface["sandbox"].as_str().is_some_and(|path| !path.is_empty()))
        };
        let all = self.result["ips"].as_array().into_iter().flatten();
        // Some plugins name no sandbox at all.
        let (inside, others): (Vec<_>, Vec<_>) = all.partition(is_inside);
        let found = if inside.is_empty() { others } else { inside };
        let addresses = found.into_iter().filter_map(|ip| Some(ip["address"].as_str()?.parse::<IpNet>().ok()?.addr()));
        addresses.filter(|address| !address.is_loopback()).collect()
    }

    pub fn resolver(&self) -> Resolver {
        Resolver::deserialize(&self.result["dns"]).unwrap_or_default()
    }

    async fn call(
        &self,
        operation: &str,
        plugin: &Map<String, Value>,
        previous: &Value,
        path: &str,
        namespace: &Path,
    ) -> Result<Value, Error> {
        // Plugins may apply policies by these, so a job can neither add one under another name nor make one disappear.
        let escaped = |text: &str| text.replace(';', "%3B").replace('=', "%3D");
        let args = self.args.iter().map(|(name, value)| format!(";{}={}", escaped(name), value.replace(';', "%3B")));
        let args: String = args.collect();
        let called = async {
            let mut command = Command::new(find(path, type_of(plugin))?);
            command.env("CNI_COMMAND", operation).env("CNI_CONTAINERID", &self.container_id).env("CNI_PATH", path);
            command.env("CNI_NETNS", namespace).env("CNI_IFNAME", INTERFACE);
            command.env("CNI_ARGS", format!("IgnoreUnknown=true{args}"));
            tokio::time::timeout(TIMEOUT, run(command, &self.input(plugin, previous))).await?
        };
        let action =
            format!("run {operation} of the CNI plugin {:?} in network {:?}", type_of(plugin), self.network.name);
        called.await.map_err(failed(action))
    }

    fn input(&self, plugin: &Map<String, Value>, previous: &Value) -> Value {
        let mut input = Value::from(plugin.clone());
        input["name"] = self.network.name.as_str().into();
        input["cniVersion"] = self.network.cni_version.as_str().into();
        if !previous.is_null() {
            input["prevResult"] = previous.clone();
        }
        if input["capabilities"]["portMappings"] == true {
            let mappings = self.ports.iter().flat_map(|(host, inside)| {
                let protocols = match self.transports.of(*host) {
                    None => &["tcp", "udp"][..],
                    Some(crate::Transport::Tcp) => &["tcp"],
                    Some(crate::Transport::Udp) => &["udp"],
                };
                protocols.iter().map(move |protocol| {
                    json!({ "hostIP": host.ip(), "hostPort": host.port(), "containerPort": inside, "protocol": protocol })
                })
            });
            input["runtimeConfig"] = json!({ "portMappings": mappings.collect::<Value>() });
        }
        input
    }
}

fn type_of(plugin: &Map<String, Value>) -> &str {
    plugin.get("type").and_then(Value::as_str).unwrap_or_default()
}

fn find(path: &str, name: &str) -> io::Result<PathBuf> {
    let found =
        std::env::split_paths(path).map(|dir| dir.join(name)).find(|file| !name.contains('/') && file.is_file());
    found.ok_or_else(|| io::Error::other(format!("it is not in {path}: install it, or set client.cni_path")))
}

async fn run(mut command: Command, input: &Value) -> io::Result<Value> {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A plugin that ends without reading has a better message than "broken pipe".
        drop(stdin.write_all(input.to_string().as_bytes()).await);
    }
    let output = child.wait_with_output().await?;
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| json!({}));
    if output.status.success() {
        return Ok(answer);
    }
    let message = match answer["msg"].as_str() {
        Some(message) => format!("{message} {}", answer["details"].as_str().unwrap_or_default()),
        None => format!("{} {}", output.status, String::from_utf8_lossy(&output.stderr)),
    };
    Err(io::Error::other(message.trim()))
}

#[cfg(test)]
mod tests {
    use std::error::Error as _;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// A network of shell scripts that log their calls.
    fn network_of(dir: &Path, plugins: &[(&str, &str)]) -> Membership {
        for (name, body) in plugins {
            let log = format!("echo \"$CNI_COMMAND {name} $CNI_ARGS $(cat)\" >> {}/calls", dir.display());
            fs::write(dir.join(name), format!("#!/bin/sh\n{log}\n{body}\n")).unwrap();
            fs::set_permissions(dir.join(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
        let plugins = json!([{ "type": "link" }, { "type": "ports", "capabilities": { "portMappings": true } }]);
        Membership {
            transports: Default::default(),
            network: serde_json::from_value(json!({ "name": "lan", "cniVersion": "1.0.0", "plugins": plugins }))
                .unwrap(),
            container_id: "a".into(),
            args: [("IP".into(), "10.0.0.9".into()), ("JOB".into(), "x;MAC=1".into())].into(),
            ports: vec![("192.0.2.1:80".parse().unwrap(), 8080)],
            result: Value::Null,
        }
    }

    #[tokio::test]
    async fn plugins_are_chained_and_undone_in_reverse() {
        const RESULT: &str = r#"echo '{"interfaces":[{"name":"br"},{"name":"eth0","sandbox":"/ns"}],
            "ips":[{"address":"10.0.0.1/24","interface":0},{"address":"10.0.0.9/24","interface":1}]}'"#;
        let dir = tempfile::tempdir().unwrap();
        let mut member = network_of(dir.path(), &[("link", RESULT), ("ports", RESULT)]);
        let path = dir.path().to_str().unwrap();
        member.add(path, Path::new("/ns")).await.unwrap();
        assert_eq!(member.addresses(), [IpAddr::from([10, 0, 0, 9])]);
        member.delete(path, Path::new("/ns")).await.unwrap();
        let calls = fs::read_to_string(dir.path().join("calls")).unwrap();
        let seen = calls.lines().map(|line| {
            let (call, input) = line.split_once(" IgnoreUnknown=true;IP=10.0.0.9;JOB=x%3BMAC=1 ").unwrap();
            (call, input.contains("prevResult"), input.contains("\"containerPort\":8080"))
        });
        let expected = [
            ("ADD link", false, false),
            ("ADD ports", true, true),
            ("DEL ports", true, true),
            ("DEL link", true, false),
        ];
        assert_eq!(seen.collect::<Vec<_>>(), expected);
    }

    #[tokio::test]
    async fn errors_name_the_plugin_and_its_reason() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_str().unwrap();
        for (body, plugin, reason) in [
            ("", "ports", "set client.cni_path"),
            (r#"echo '{"code":11,"msg":"no addresses left"}'; exit 1"#, "link", "no addresses left"),
        ] {
            let error = network_of(dir.path(), &[("link", body)]).add(path, Path::new("/ns")).await.unwrap_err();
            assert!(
                error.to_string().contains(plugin) && error.source().unwrap().to_string().ends_with(reason),
                "{error:?}"
            );
        }
    }

    #[test]
    fn networks_are_named_by_their_content_and_broken_files_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("1.conf", "\u{feff}{\"name\":\"lan\",\"cniVersion\":\"0.4.0\",\"type\":\"macvlan\"}"),
            ("2.conflist", r#"{"name":"lan","cniVersion":"1.0.0","plugins":[{"type":"ptp"}]}"#),
            ("3.json", "{"),
            ("README", "text"),
        ] {
            fs::write(dir.path().join(file), text).unwrap();
        }
        let (networks, errors) = read_networks(dir.path());
        assert_eq!((networks.len(), type_of(&networks["lan"].plugins[0]), errors.len()), (1, "macvlan", 1));
    }
}
