//! The blocks and attributes of a job, found by parsing empty blocks.

use std::collections::BTreeMap;

use orch_jobspec::{KeyKind, Source, supported_keys};

/// A block at one place of a job.
pub(super) struct Block {
    /// Types of the enclosing blocks and of the block itself, from `job` on.
    pub(super) path: Vec<&'static str>,
    pub(super) keys: BTreeMap<&'static str, KeyKind>,
    /// The first lines of the blocks of `path`, from below `job` on.
    headers: Vec<String>,
}

impl Block {
    pub(super) fn job() -> Self {
        Self::at(vec!["job"], Vec::new())
    }

    fn at(path: Vec<&'static str>, headers: Vec<String>) -> Self {
        let mut block = Self { path, keys: BTreeMap::new(), headers };
        let mut supported = supported_keys(Source::new("probe.hcl", block.job_file("", "")));
        // The file has one block at each depth.
        let depth = supported.iter().map(|key| key.block.0.len()).max().unwrap();
        supported.retain(|key| key.block.0.len() == depth && depth >= block.headers.len());
        let typed = supported.iter().filter(|key| key.kind != KeyKind::Presence);
        block.keys = typed.map(|key| (key.name, key.kind)).collect();
        for key in &supported {
            assert!(block.keys.contains_key(key.name), "{:?}: read `{}` even if it is absent", block.path, key.name);
        }
        block
    }

    pub(super) fn name(&self) -> &'static str {
        self.path.last().unwrap()
    }

    /// A job file with nothing but the blocks of the path, and the given lines in the job and in the block.
    pub(super) fn job_file(&self, in_job: &str, in_block: &str) -> String {
        let opening = self.headers.join("\n");
        let closing = "}\n".repeat(self.path.len());
        format!("job \"example\" {{\n{in_job}\n{opening}\n{in_block}\n{closing}")
    }

    /// The nested block of this type; `None` if the key is an attribute.
    pub(super) fn child(&self, name: &'static str) -> Option<Self> {
        let header = match self.keys[name] {
            KeyKind::Labelled("resource") => format!("{name} \"cpu\" {{"),
            KeyKind::Labelled(_) => format!("{name} \"example\" {{"),
            kind if is_block(kind) => format!("{name} {{"),
            _ => return None,
        };
        Some(Self::at([self.path.as_slice(), &[name]].concat(), [self.headers.clone(), vec![header]].concat()))
    }

    pub(super) fn children(&self) -> Vec<Self> {
        self.keys.keys().filter_map(|name| self.child(name)).collect()
    }
}

pub(super) fn is_block(kind: KeyKind) -> bool {
    matches!(kind, KeyKind::Block | KeyKind::Blocks | KeyKind::Labelled(_))
}
