//! Templates of a task: rendered before it starts, and again when their data changes.

use std::path::PathBuf;

use async_trait::async_trait;
use orch_model::job::{ChangeMode, RestartPolicy, Task, Template};
use orch_template::{ChangeMarkers, Sandbox, Source, Wait};

mod consul_keys;
mod guesses;
mod node_list;
mod values;
mod watch;

pub(crate) use self::watch::TemplateWatch;

use self::guesses::Guesses;
use self::values::TaskValues;
use self::watch::{ChangeAction, ChangeRule, TemplatePlan};
use super::private_file::SealedRenderings;
use super::{PrepareError, PreparedTask, TaskHook, TaskSetup, running_variables};
use crate::alloc::hooks::interpolate::Variables;
use crate::config::TemplateConfig;

/// Waits until all templates are rendered, and adds their variables to the environment.
pub(super) struct TemplatesHook;

#[async_trait]
impl TaskHook for TemplatesHook {
    fn name(&self) -> &'static str {
        "template"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        let Some(watch) = &setup.templates else { return Ok(()) };
        if setup.run > 0 && restart_policy(setup)?.render_templates == Some(true) {
            watch.stop();
        }
        let guesses = Guesses::load(&private_dir(setup)?, false).await;
        if !watch.is_running() {
            watch.start(plan(setup, &prepared.variables, false, guesses)?);
        }
        watch.wait_ready().await?;
        // The task is about to read its files as they are now.
        markers(setup)?.clear((0..setup.task()?.templates.len()).collect()).await;
        self.env(setup, prepared).await
    }

    async fn env(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        prepared.variables.env.extend(setup.templates.iter().flat_map(|watch| watch.env()));
        Ok(())
    }

    async fn resume(&self, setup: &TaskSetup) -> Result<(), PrepareError> {
        let Some(watch) = &setup.templates else { return Ok(()) };
        // This may wait for a server, so hooks that resume other work come before this one.
        let variables = running_variables(setup).await?;
        let guesses = Guesses::load(&private_dir(setup)?, true).await;
        if !watch.is_running() {
            watch.start(plan(setup, &variables, true, guesses)?);
        }
        Ok(())
    }
}

fn markers(setup: &TaskSetup) -> Result<ChangeMarkers, PrepareError> {
    Ok(ChangeMarkers::new(private_dir(setup)?))
}

fn private_dir(setup: &TaskSetup) -> Result<PathBuf, PrepareError> {
    Ok(setup.dir.task(&setup.task()?.name).task.join("private"))
}

fn restart_policy(setup: &TaskSetup) -> Result<RestartPolicy, PrepareError> {
    let task = setup.task()?;
    let group = setup.group()?;
    Ok(task.restart_policy.clone().or_else(|| group.restart_policy.clone()).unwrap_or_default())
}

fn plan(
    setup: &TaskSetup,
    variables: &Variables,
    running: bool,
    guesses: Guesses,
) -> Result<TemplatePlan, PrepareError> {
    let task = setup.task()?;
    let config = &setup.context.config.templates;
    let dirs = setup.dir.task(&task.name);
    let templates = task.templates.iter().map(|template| convert(template, variables, config));
    // The template function `env` also returns node variables. The task's variables take precedence.
    let env = variables.node.iter().chain(&variables.env).map(|(name, value)| (name.clone(), value.clone()));
    Ok(TemplatePlan {
        templates: templates.collect::<Result<_, _>>()?,
        on_change: change_rules(task)?,
        values: TaskValues::new(setup, env.collect(), running, guesses)?,
        sandbox: Sandbox::new(dirs.task, dirs.shared),
        markers: markers(setup)?,
        settings: config.clone(),
        running,
        renderings: SealedRenderings::for_task(setup)?,
        begins_with_last: setup.is_cut_off() && (running || setup.run > 0),
        reporter: setup.reporter.clone(),
    })
}

/// Converts a template of the job.
fn convert(
    template: &Template,
    variables: &Variables,
    config: &TemplateConfig,
) -> Result<orch_template::Template, PrepareError> {
    let Template {
        source_path,
        dest_path,
        embedded_tmpl,
        change_mode: _,
        change_signal: _,
        change_script: _,
        once,
        splay: _,
        perms,
        uid,
        gid,
        left_delim,
        right_delim,
        envvars,
        vault_grace: _,
        wait,
        err_missing_key,
        variable_indexes: _,
    } = template;
    let destination = variables.interpolate(dest_path);
    let invalid = |what: &str, value: &dyn std::fmt::Display| {
        PrepareError::Invalid(format!("template {destination}: invalid {what} {value}"))
    };
    let number = |what: &str, value: &Option<i64>| -> Result<Option<u32>, PrepareError> {
        // Negative IDs mean "unchanged".
        let Some(value) = value.filter(|value| *value >= 0) else { return Ok(None) };
        u32::try_from(value).map(Some).map_err(|_| invalid(what, &value))
    };
    let perms = if perms.is_empty() { "0644" } else { perms };
    let mode = u32::from_str_radix(perms, 8).ok().filter(|mode| *mode <= 0o7777);
    let source = if source_path.is_empty() {
        Source::Inline(embedded_tmpl.clone())
    } else {
        Source::File(PathBuf::from(variables.interpolate(source_path)))
    };
    let wait = wait.as_ref().map(|wait| {
        let min = wait.min.unwrap_or_default().to_std();
        config.bounded(Wait { min, max: wait.max.map_or(min * 4, |max| max.to_std()).max(min) })
    });
    Ok(orch_template::Template {
        left_delim: left_delim.clone(),
        right_delim: right_delim.clone(),
        perms: mode.ok_or_else(|| invalid("perms", &perms))?,
        uid: number("uid", uid)?,
        gid: number("gid", gid)?,
        env: *envvars,
        error_on_missing_key: *err_missing_key,
        once: *once,
        wait,
        ..orch_template::Template::new(source, &destination)
    })
}

/// The `change_mode` of each template.
fn change_rules(task: &Task) -> Result<Vec<ChangeRule>, PrepareError> {
    let rule = |template: &Template| {
        let unknown = || PrepareError::Invalid(format!("unknown change_mode {:?} of a template", template.change_mode));
        let action = match template.change_mode().ok_or_else(unknown)? {
            // The servers have the task render the same variables as long as it runs.
            ChangeMode::Noop | ChangeMode::Rollout => ChangeAction::Nothing,
            ChangeMode::Restart => ChangeAction::Restart,
            ChangeMode::Signal => ChangeAction::Signal(template.change_signal.clone()),
            ChangeMode::Script => match &template.change_script {
                Some(script) => ChangeAction::Script(Box::new(script.clone())),
                None => {
                    return Err(PrepareError::Invalid(
                        "a template with change_mode \"script\" has no change_script".to_owned(),
                    ));
                }
            },
        };
        Ok(ChangeRule { action, splay: template.splay.to_std() })
    };
    task.templates.iter().map(rule).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn template_settings_are_converted_and_interpolated() {
        let env = BTreeMap::from([("NAME".to_owned(), "x".to_owned())]);
        let variables = Variables { env, ..Variables::default() };
        let template = Template {
            dest_path: "local/${NAME}.conf".into(),
            embedded_tmpl: "${NAME}".into(),
            perms: "640".into(),
            uid: Some(-1),
            gid: Some(7),
            ..Template::default()
        };
        let converted = convert(&template, &variables, &TemplateConfig::default()).unwrap();
        assert_eq!(converted.destination, PathBuf::from("local/x.conf"));
        assert_eq!(converted.source, Source::Inline("${NAME}".into()), "the template's text is not interpolated");
        assert_eq!((converted.perms, converted.uid, converted.gid), (0o640, None, Some(7)));
        let wrong = Template { perms: "9".into(), ..template };
        assert!(matches!(convert(&wrong, &variables, &TemplateConfig::default()), Err(PrepareError::Invalid(_))));
    }

    #[test]
    fn each_setting_of_a_template_reaches_the_renderer() {
        let template = serde_json::json!({
            "SourcePath": "local/in", "LeftDelim": "[[", "RightDelim": "]]", "Uid": 5, "Once": true,
            "ErrMissingKey": true, "Wait": {"Min": "2s", "Max": "30s"}, "Splay": "9s",
            "ChangeMode": "signal", "ChangeSignal": "SIGUSR1",
        });
        let template: Template = serde_json::from_value(template).unwrap();
        let converted = convert(&template, &Variables::default(), &TemplateConfig::default()).unwrap();
        assert_eq!(converted.source, Source::File("local/in".into()));
        assert_eq!((converted.left_delim.as_str(), converted.right_delim.as_str()), ("[[", "]]"));
        assert_eq!((converted.uid, converted.once, converted.error_on_missing_key), (Some(5), true, true));
        let secs = std::time::Duration::from_secs;
        assert_eq!(converted.wait, Some(Wait { min: secs(2), max: secs(30) }));
        let bounds = Some(Wait { min: secs(5), max: secs(10) });
        let config = TemplateConfig { wait_bounds: bounds, ..TemplateConfig::default() };
        assert_eq!(convert(&template, &Variables::default(), &config).unwrap().wait, bounds);
        let rules = change_rules(&Task { templates: vec![template], ..Task::default() }).unwrap();
        assert_eq!(rules, [ChangeRule { action: ChangeAction::Signal("SIGUSR1".into()), splay: secs(9) }]);
    }
}
