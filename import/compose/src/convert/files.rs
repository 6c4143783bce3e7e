//! Secrets and configs: templates that are mounted as files.

use std::path::Path;

use orch_import::{Secrets, literal, quoted, verbatim};
use orch_model::job::{Job, Template};
use serde_json::json;

use super::{Draft, Translator};
use crate::item::Item;
use crate::{ListedFile, Project};

/// The limit of a variable.
const MAX_SECRET_BYTES: usize = 64 << 10;
/// All secrets, configs and uploads of a project, counted for each service that has them.
const MAX_EMBEDDED_BYTES: usize = 1 << 20;
/// Compose's default.
const READ_FOR_ALL: i64 = 0o444;

/// A path that the service's task may read without a policy.
fn variable_path(job: &str, group: &str, service: &str) -> String {
    let of_group = format!("nomad/jobs/{job}/{group}");
    if group == service { of_group } else { format!("{of_group}/{service}") }
}

impl Project {
    /// The variables that `up` may write, each with the keys of its items. Users may keep others there.
    pub fn own_items(&self) -> Vec<(String, Vec<String>)> {
        let of_service = |(name, _): (&str, &Item)| {
            let (job, group) = self.location(name);
            self.items(variable_path(&job, group, name), name)
        };
        self.root.entries_at("services").filter_map(of_service).collect()
    }

    /// Like [`Self::own_items`], for a job of `run`.
    pub fn items_of_run(&self, job: &Job) -> Option<(String, Vec<String>)> {
        let service = &job.task_groups.first().filter(|_| job.is_batch())?.name;
        self.items(variable_path(&job.name, service, service), service)
    }

    fn items(&self, path: String, service: &str) -> Option<(String, Vec<String>)> {
        let service = self.service(service)?;
        let keys = ["secrets", "configs"].into_iter().flat_map(|kind| {
            let is_own = move |key: &&str| {
                let declared = self.root.get(kind).and_then(|declared| declared.get(key));
                declared.is_some_and(|declared| is_item(kind, declared))
            };
            service.list_at(kind).iter().map(|mount| mount.text_at("source")).filter(is_own)
        });
        let keys: Vec<String> = keys.map(str::to_owned).collect();
        (!keys.is_empty() && !path.contains('.')).then_some((path, keys))
    }
}

/// Whether `up` writes a secret or config to the variable. A config from the environment may be a secret.
fn is_item(kind: &str, declared: &Item) -> bool {
    !declared.is_true("external") && (kind == "secrets" || declared.get("environment").is_some())
}

impl Translator<'_> {
    pub(super) fn secrets_and_configs(&mut self, draft: &mut Draft<'_>) {
        let mut variable =
            Secrets { path: variable_path(draft.job, &draft.group.name, draft.name), ..Secrets::default() };
        for (kind, directory) in [("secrets", "secrets"), ("configs", "local")] {
            for mount in draft.keys.take(kind).unwrap_or_default().list() {
                let Some(template) = self.template(kind, mount, &mut variable) else { continue };
                let source = mount.text_at("source");
                // One secret may be mounted twice, with different modes.
                let destination = format!("{directory}/{}-{source}", draft.task.templates.len());
                let target = match mount.get("target").map_or(source, Item::text) {
                    absolute if absolute.starts_with('/') => absolute.to_owned(),
                    name if kind == "secrets" => format!("/run/secrets/{name}"),
                    name => format!("/{name}"),
                };
                draft.add_block(
                    "mount",
                    json!({"type": "bind", "source": destination, "target": literal(&target), "readonly": true}),
                );
                for key in ["uid", "gid"] {
                    if let Some(owner) = mount.get(key).filter(|owner| owner.text().parse::<u32>().is_err()) {
                        self.report.fail(kind, owner.place, format!("`{key}` takes a number"));
                    }
                }
                let (mode, uid, gid) = self.permissions(kind, source);
                draft.task.templates.push(Template {
                    dest_path: destination,
                    perms: format!("{:04o}", mount.get("mode").and_then(Item::int).unwrap_or(mode)),
                    uid: mount.text_at("uid").parse().ok().or(uid),
                    gid: mount.text_at("gid").parse().ok().or(gid),
                    ..template
                });
            }
        }
        if variable.items.is_empty() && variable.external.is_empty() {
            return;
        }
        if variable.path.contains('.') {
            self.report.fail("secrets", draft.keys.place, "a service with secrets cannot have a `.` in its name");
        }
        if variable.items.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_SECRET_BYTES {
            let reason =
                format!("those of a service can have {} KiB together, with their names", MAX_SECRET_BYTES >> 10);
            self.report.fail("secrets", draft.keys.place, reason);
        }
        self.secrets.push(variable);
    }

    /// The mode, user and group of a secret or config. Compose mounts its file, so they are the file's.
    ///
    /// An owner who makes no difference is left out, or `up` from another checkout would replace the service.
    fn permissions(&self, kind: &str, name: &str) -> (i64, Option<i64>, Option<i64>) {
        let path = self.project.root.get(kind).and_then(|declared| declared.get(name)?.get("file"));
        let file = path.and_then(|path| self.files.list(Path::new(path.text()), Path::new("/"), 1).ok()?.pop());
        let Some(ListedFile { mode, uid, gid, .. }) = file else { return (READ_FOR_ALL, None, None) };
        let mode = mode & 0o555;
        let owner = |id: u32| (![0o444, 0o555].contains(&mode)).then_some(id.into());
        (mode.into(), owner(uid), owner(gid))
    }

    /// A template with the text of a config, or with a reference to an item of `variable`, which is added.
    fn template(&mut self, kind: &str, mount: &Item, variable: &mut Secrets) -> Option<Template> {
        let declared = self.project.root.get(kind)?.get(mount.text_at("source"))?;
        let key = if declared.is_true("external") { declared.text_at("name") } else { mount.text_at("source") };
        if declared.is_true("external") {
            variable.external.push(key.to_owned());
        } else {
            let content = self.content(declared).map_err(|cause| self.report.fail(kind, declared.place, cause)).ok()?;
            if !is_item(kind, declared) {
                return Some(verbatim(content));
            }
            variable.items.insert(key.to_owned(), content);
        }
        let embedded_tmpl =
            format!("{{{{ with nomadVar {} }}}}{{{{ index . {} }}}}{{{{ end }}}}", json!(variable.path), json!(key));
        // A bad secret must not take down all replicas at once.
        let change_mode = if self.options.one_off.is_some() { "noop" } else { "rollout" }.to_owned();
        Some(Template { embedded_tmpl, change_mode, ..Template::default() })
    }

    fn content(&mut self, declared: &Item) -> Result<String, String> {
        let content = if let Some(file) = declared.get("file") {
            self.read_embedded(Path::new(file.text()))?
        } else if let Some(name) = declared.get("environment") {
            let value = self.project.environment.get(name.text());
            let value = value.ok_or_else(|| format!("the variable {} is not set", quoted(name.text())))?;
            self.embed(value.clone().into_bytes())?
        } else {
            self.embed(declared.text_at("content").into())?
        };
        String::from_utf8(content).map_err(|_| "the file is no text in UTF-8: mount it instead".to_owned())
    }

    pub(super) fn read_embedded(&mut self, path: &Path) -> Result<Vec<u8>, String> {
        let bytes = self.files.read(path, MAX_EMBEDDED_BYTES.saturating_sub(self.embedded_bytes) + 1);
        self.embed(bytes.map_err(|error| format!("cannot read {}: {error}", quoted(&path.to_string_lossy())))?)
    }

    /// Counts `content` against the limit.
    fn embed(&mut self, content: Vec<u8>) -> Result<Vec<u8>, String> {
        self.embedded_bytes += content.len();
        if self.embedded_bytes > MAX_EMBEDDED_BYTES {
            let limit = MAX_EMBEDDED_BYTES >> 20;
            return Err(format!("secrets, configs and uploads can have {limit} MiB together: mount a large file"));
        }
        Ok(content)
    }
}
