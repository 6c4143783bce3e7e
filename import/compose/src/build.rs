//! The command line that builds the image of a service.

use crate::Project;
use crate::item::Item;

/// Keys of `build` whose values each follow a flag.
const FLAGS: [(&str, &str); 8] = [
    ("target", "--target"),
    ("network", "--network"),
    ("cache_from", "--cache-from"),
    ("cache_to", "--cache-to"),
    ("ssh", "--ssh"),
    ("tags", "--tag"),
    ("entitlements", "--allow"),
    ("no_cache_filter", "--no-cache-filter"),
];

/// Keys of `build` whose entries each follow a flag, as `name=value`.
const PAIRS: [(&str, &str); 3] =
    [("args", "--build-arg"), ("labels", "--label"), ("additional_contexts", "--build-context")];

/// A call of `docker` or `podman`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Build {
    /// Its arguments, from `build` on.
    pub arguments: Vec<String>,
    /// Its standard input: the text of `dockerfile_inline`.
    pub input: String,
}

impl Build {
    /// The call with further flags, which win over those of the file.
    #[must_use]
    pub fn with_flags(mut self, flags: &[String]) -> Self {
        let end = self.arguments.iter().position(|argument| argument == "--").unwrap_or(self.arguments.len());
        self.arguments.splice(end..end, flags.iter().cloned());
        self
    }
}

impl Project {
    /// `None` for a service without `build`.
    pub fn build(&self, name: &str) -> Option<Build> {
        let service = self.service(name)?;
        let build = service.get("build")?;
        let context = build.text_at("context");
        // Each value is joined to its flag, so that none can be a flag of its own.
        let mut arguments = vec!["build".to_owned(), format!("--tag={}", self.image(name))];
        arguments.push(match build.text_at("dockerfile") {
            "" => "--file=-".to_owned(),
            file if context.starts_with('/') && !file.starts_with('/') => format!("--file={context}/{file}"),
            file => format!("--file={file}"),
        });
        for (key, flag) in FLAGS {
            let values = build.get(key).into_iter().chain(build.list_at(key)).map(Item::text);
            arguments.extend(values.filter(|value| !value.is_empty()).map(|value| format!("{flag}={value}")));
        }
        for (key, flag) in PAIRS {
            arguments.extend(build.entries_at(key).map(|(name, value)| format!("{flag}={name}={}", value.text())));
        }
        for host in build.list_at("extra_hosts") {
            arguments.push(format!("--add-host={}", host.text().replacen('=', ":", 1)));
        }
        for mount in build.list_at("secrets") {
            let source = mount.text_at("source");
            let secret = self.root.get("secrets")?.get(source)?;
            let origin = match secret.text_at("file") {
                "" => format!("env={}", secret.text_at("environment")),
                file => format!("src={file}"),
            };
            arguments.push(format!("--secret=id={},{origin}", mount.get("target").map_or(source, Item::text)));
        }
        arguments.extend(service.get("platform").map(|platform| format!("--platform={}", platform.text())));
        arguments.extend(build.get("shm_size").and_then(Item::int).map(|bytes| format!("--shm-size={bytes}")));
        for (key, flag) in [("no_cache", "--no-cache"), ("pull", "--pull")] {
            arguments.extend(build.is_true(key).then(|| flag.to_owned()));
        }
        arguments.extend(["--".to_owned(), context.to_owned()]);
        let input = build.text_at("dockerfile_inline").to_owned();
        Some(Build { arguments, input })
    }
}
