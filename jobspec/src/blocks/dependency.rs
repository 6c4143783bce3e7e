//! `depends_on` blocks.

use orch_model::job::Dependency;

use super::block;

block!(Dependency { job: "job", group: "group", task: "task", condition: "condition", timeout: "timeout" });
