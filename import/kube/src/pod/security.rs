//! Users and privileges.

use orch_import::{Engine, literal};
use orch_model::job::Task;
use serde_json::{Value as Json, json};

use super::{DriverOptions as _, Pod};
use crate::field::{Field, Site};

/// The fields that a container inherits from its pod, unless it has them itself.
#[derive(Clone, Default)]
struct Identity<'a> {
    user: Option<i64>,
    group: Option<(i64, Site<'a>)>,
    non_root: Option<(bool, Site<'a>)>,
}

impl<'a> Identity<'a> {
    fn read(context: &Field<'a>) -> Self {
        for name in ["seccompProfile", "appArmorProfile"] {
            let profile = context.get(name);
            profile.skip();
            match profile.get("type").choice(&["RuntimeDefault", "Unconfined", "Localhost"]) {
                "Unconfined" => profile.warn("the container has the engine's default profile"),
                "Localhost" => profile.refuse("the container would have the engine's default profile"),
                _ => {}
            }
        }
        let group = context.get("runAsGroup");
        let non_root = context.get("runAsNonRoot");
        Self {
            user: context.get("runAsUser").count(),
            group: group.count().map(|id| (id, group.site())),
            non_root: non_root.opt_flag().map(|is_set| (is_set, non_root.site())),
        }
    }
}

pub(super) struct PodSecurity<'a> {
    identity: Identity<'a>,
    /// The group of the files in volumes.
    pub(super) fs_group: Option<i64>,
    groups: Vec<String>,
    sysctls: serde_json::Map<String, Json>,
}

impl<'a> PodSecurity<'a> {
    pub(super) fn read(spec: &Field<'a>) -> Self {
        let context = spec.get("securityContext").named("SecurityContext");
        let fs_group = context.get("fsGroup").count();
        let further = context.get("supplementalGroups").list();
        let sysctl = |entry: &Field<'_>| (literal(entry.get("name").text()), literal(entry.get("value").text()).into());
        Self {
            identity: Identity::read(&context),
            fs_group,
            groups: fs_group
                .into_iter()
                .chain(further.iter().filter_map(Field::count))
                .map(|id| id.to_string())
                .collect(),
            sysctls: context.get("sysctls").list().iter().map(sysctl).collect(),
        }
    }
}

impl<'a> Pod<'a, '_> {
    /// Sets what the pod says for all its containers.
    pub(super) fn secure_all(&mut self, spec: &Field<'a>) {
        if !self.security.groups.is_empty() {
            self.common.set("group_add", self.security.groups.clone());
        }
        if !self.security.sysctls.is_empty() {
            self.common.add("sysctl", self.security.sysctls.clone());
        }
        if spec.get("hostIPC").flag() {
            self.common.set("ipc_mode", "host");
        }
        let processes = spec.get("hostPID");
        match (processes.flag(), self.engine) {
            (true, Engine::Docker) => self.common.set("pid_mode", "host"),
            (true, Engine::Podman) => processes.refuse("the driver podman has no such option"),
            (false, _) => {}
        }
        let users = spec.get("hostUsers");
        if users.opt_flag() == Some(false) {
            users.refuse("root in the container would be root on the node");
        }
    }

    pub(super) fn secure(&self, context: Field<'a>, task: &mut Task) {
        let context = context.named("SecurityContext");
        let own = Identity::read(&context);
        let inherited = self.security.identity.clone();
        let user = own.user.or(inherited.user);
        task.user = match (user, own.group.or(inherited.group)) {
            (Some(user), Some((group, _))) => format!("{user}:{group}"),
            (Some(user), None) => user.to_string(),
            (None, Some((group, site))) => {
                site.warn("without `runAsUser`, it is a further group of the image's user");
                task.add("group_add", group.to_string());
                String::new()
            }
            (None, None) => String::new(),
        };
        match (own.non_root.or(inherited.non_root), user) {
            (Some((true, site)), None) => {
                site.warn("without `runAsUser`, nothing checks that the image's user is not root")
            }
            (Some((true, site)), Some(0)) => site.fail("`runAsUser` is root"),
            _ => {}
        }
        for (name, option) in [("privileged", "privileged"), ("readOnlyRootFilesystem", "readonly_rootfs")] {
            if context.get(name).flag() {
                task.set(option, true);
            }
        }
        if context.get("allowPrivilegeEscalation").opt_flag() == Some(false) {
            task.set("security_opt", json!(["no-new-privileges"]));
        }
        let capabilities = context.get("capabilities");
        for (name, option) in [("add", "cap_add"), ("drop", "cap_drop")] {
            capabilities.get(name).texts().into_iter().for_each(|capability| task.add(option, literal(capability)));
        }
        let masks = context.get("procMount");
        if masks.choice(&["Default", "Unmasked"]) == "Unmasked" {
            masks.refuse("the engine masks parts of /proc");
        }
    }
}
