//! Memory protection (`memory.low`) of the groups above tasks.
//!
//! The kernel protects no more memory of a group than of each group above it, so every level needs at least the sum of
//! the levels below.

use std::path::Path;

use super::files;

const FILE: &str = "memory.low";

/// Updates the groups above `group` after it was created, changed or removed.
pub(super) fn add_up(group: &Path) {
    // The value of the level below, before and after its update.
    let mut changed: Option<(u64, u64)> = None;
    for level in group.ancestors().skip(1) {
        // The root of the hierarchy has no such file.
        let Some(own) = protected(level) else { return };
        let Ok(entries) = std::fs::read_dir(level) else { return };
        let needed = entries.flatten().filter_map(|entry| protected(&entry.path())).fold(0, u64::saturating_add);
        let wanted = match changed {
            // The nearest level belongs to the agent alone.
            None => needed,
            // An agent wrote this value: it is the sum before the change.
            Some((before, now)) if own == needed.saturating_sub(now).saturating_add(before) => needed,
            // An administrator set this value: it is never lowered.
            Some(_) => needed.max(own),
        };
        changed = Some((own, wanted));
        if wanted != own {
            // Protection is optional: the task starts without it too.
            let _unprotected = files::write("protecting memory", &level.join(FILE), &wanted.to_string());
        }
    }
}

/// Whether the group has protected memory.
pub(super) fn is_protected(group: &Path) -> bool {
    protected(group).is_some_and(|bytes| bytes > 0)
}

/// Protected memory in bytes; `None` if the group has no such file.
fn protected(group: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(group.join(FILE)).ok()?;
    if text.trim() == "max" { Some(u64::MAX) } else { text.trim().parse().ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_level_protects_the_sum_of_the_levels_below() {
        let root = tempfile::tempdir().unwrap();
        let group = |path: &str, low: &str| {
            std::fs::create_dir_all(root.path().join(path)).unwrap();
            std::fs::write(root.path().join(path).join(FILE), low).unwrap();
        };
        let read = |path: &str| std::fs::read_to_string(root.path().join(path).join(FILE)).unwrap();
        for (path, low) in
            [("orch", "0\n"), ("orch/a", "0\n"), ("orch/a/x", "30\n"), ("orch/a/y", "0\n"), ("orch/b", "5\n")]
        {
            group(path, low);
        }
        add_up(&root.path().join("orch/a/x"));
        assert_eq!((read("orch/a").as_str(), read("orch").as_str()), ("30", "35"));
        group("orch/a/z", "12\n");
        add_up(&root.path().join("orch/a/z"));
        assert_eq!((read("orch/a").as_str(), read("orch").as_str()), ("42", "47"));
        std::fs::remove_dir_all(root.path().join("orch/a/x")).unwrap();
        add_up(&root.path().join("orch/a/x"));
        assert_eq!((read("orch/a").as_str(), read("orch").as_str()), ("12", "17"));
        group("orch", "100\n");
        add_up(&root.path().join("orch/a/x"));
        assert_eq!(read("orch"), "100\n", "an administrator's value is kept");
        assert!(!root.path().join(FILE).exists());
        group("orch", "max\n");
        add_up(&root.path().join("orch/a/z"));
        assert_eq!(read("orch"), "max\n");
    }
}
