//! `depends_on` blocks.

use orch_model::job::Dependency;

use super::Body;

pub(super) fn dependencies(body: &mut Body<'_, '_>) -> Vec<Dependency> {
    body.blocks("depends_on").into_iter().map(dependency).collect()
}

fn dependency(mut body: Body<'_, '_>) -> Dependency {
    let dependency = Dependency {
        job: body.text("job"),
        group: body.text("group"),
        task: body.text("task"),
        condition: body.text("condition"),
        timeout: body.opt_nanos("timeout"),
    };
    body.finish();
    dependency
}
