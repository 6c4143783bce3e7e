//! Names and lists that the translation copies for each service. They are checked first, because their product has no other bound.

use super::Translator;

const MAX_NAME_BYTES: usize = 128;
/// The scopes of a group.
const MAX_NETWORKS: usize = 32;
/// The services of a group.
const MAX_ALIASES: usize = 100;
const MAX_LINKS: usize = 1000;
pub(super) const MAX_VOLUMES: usize = 1000;
const MAX_CONSTRAINTS: usize = 32;
const MAX_CONSTRAINT_BYTES: usize = 512;

impl Translator<'_> {
    /// Returns whether the translation can go on.
    pub(super) fn check_sizes(&mut self) -> bool {
        let root = &self.project.root;
        let mut problems = Vec::new();
        let declared = ["networks", "volumes", "secrets", "configs"]
            .into_iter()
            .flat_map(|kind| root.entries_at(kind).map(move |(_, declared)| (kind, declared)));
        for (kind, named) in declared.chain([("name", root)]) {
            let name = named.text_at("name");
            let place = named.get("name").map_or(named.place, |name| name.place);
            if name.len() > MAX_NAME_BYTES {
                problems.push((kind, place, format!("a name can have {MAX_NAME_BYTES} bytes")));
            } else if kind == "networks" && name.contains(|letter: char| letter == ',' || letter.is_whitespace()) {
                problems.push((kind, place, "a name can have no comma and no space".to_owned()));
            }
        }
        if let Some((_, volume)) = root.entries_at("volumes").nth(MAX_VOLUMES) {
            problems.push(("volumes", volume.place, format!("a project can have {MAX_VOLUMES}")));
        }
        for (_, service) in root.entries_at("services").filter(|(name, _)| name.len() > MAX_NAME_BYTES) {
            problems.push(("services", service.place, format!("a name can have {MAX_NAME_BYTES} bytes")));
        }
        if let Some(link) = self.project.all_services().flat_map(|service| service.list_at("links")).nth(MAX_LINKS) {
            problems.push(("links", link.place, format!("a project can have {MAX_LINKS}")));
        }
        for service in self.project.all_services() {
            if let Some(image) = service.get("image").filter(|image| image.text().contains(char::is_control)) {
                problems.push(("image", image.place, "a name can have no control characters".to_owned()));
            }
            let constraints = service.list_at("deploy.placement.constraints");
            if let Some(long) = constraints.iter().find(|rule| rule.text().len() > MAX_CONSTRAINT_BYTES) {
                let reason = format!("one can have {MAX_CONSTRAINT_BYTES} bytes");
                problems.push(("deploy.placement.constraints", long.place, reason));
            }
            let aliases: usize = service.entries_at("networks").map(|(_, own)| own.list_at("aliases").len()).sum();
            for (key, count, limit) in [
                ("networks", service.entries_at("networks").count(), MAX_NETWORKS),
                ("networks.aliases", aliases, MAX_ALIASES),
                ("deploy.placement.constraints", constraints.len(), MAX_CONSTRAINTS),
            ] {
                problems.extend((count > limit).then(|| (key, service.place, format!("a service can have {limit}"))));
            }
        }
        problems.iter().for_each(|(key, place, reason)| self.report.fail(key, *place, reason));
        problems.is_empty()
    }
}
