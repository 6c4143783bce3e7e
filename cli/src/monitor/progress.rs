//! The progress of a deployment: one block that is redrawn on a terminal, and one line for each change elsewhere.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;

use orch_api::Deployment;
use orch_api::deployment::DeploymentState;
use orch_model::deployment::DeploymentStatus;

use super::problem::Problem;
use super::screen::Screen;
use crate::output::{Style, Verbose, printable};
use crate::terminal;
use crate::views::deployments;

/// Cells of a progress bar.
const BAR_WIDTH: u64 = 20;

#[derive(Debug)]
pub(super) enum Progress {
    /// A terminal. The cursor is `lines` below the start of the block.
    Block { lines: usize },
    /// A file, pipe or terminal without cursor movement, with what was printed last.
    Lines { description: String, groups: BTreeMap<String, String>, problem: Option<Box<Problem>> },
}

/// What is shown at one moment.
pub(super) struct Snapshot<'a> {
    pub(super) time: &'a str,
    pub(super) deployment: &'a Deployment,
    pub(super) problem: Option<&'a Problem>,
    pub(super) verbose: Verbose,
    pub(super) style: Style,
    pub(super) screen: Screen,
}

impl Progress {
    pub(super) fn for_stdout() -> Self {
        let can_move = std::env::var_os("TERM").is_none_or(|term| term != "dumb");
        if can_move && std::io::stdout().is_terminal() { Self::Block { lines: 0 } } else { Self::lines() }
    }

    fn lines() -> Self {
        Self::Lines { description: String::new(), groups: BTreeMap::new(), problem: None }
    }

    /// The bytes to write, already escaped.
    pub(super) fn render(&mut self, shown: &Snapshot<'_>) -> String {
        match self {
            Self::Block { lines } => {
                // Moves up to the start of the text and clears everything below.
                let up = if *lines == 0 { String::new() } else { format!("\u{1b}[{lines}A\r\u{1b}[J") };
                // The last text is not redrawn, so it can be shown whole.
                if shown.deployment.status.is_terminal() {
                    return format!("{up}{}", block(shown, usize::MAX));
                }
                let most = shown.deployment.task_groups.len().min(shown.screen.rows);
                let whole = (1..=most).rev().map(|groups| block(shown, groups)).find(|text| shown.screen.holds(text));
                let text = shown.screen.fit(&whole.unwrap_or_else(|| block(shown, 1)));
                *lines = text.lines().count();
                // The terminal must not wrap a row whose width was misjudged, because that row would count twice.
                format!("{up}\u{1b}[?7l{text}\u{1b}[?7h")
            }
            Self::Lines { description, groups, problem } => {
                let mut text = String::new();
                for (name, group) in &shown.deployment.task_groups {
                    let line = format!("Group {name:?}: {}\n", counts(group));
                    if groups.insert(name.clone(), line.clone()).as_ref() != Some(&line) {
                        text.push_str(&line);
                    }
                }
                if let Some(news) = shown.problem {
                    text.push_str(&news.render_after(problem.as_deref(), shown.style));
                    *problem = Some(Box::new(news.clone()));
                }
                let Deployment { status, status_description, .. } = shown.deployment;
                if description != status_description && !status.is_terminal() {
                    description.clone_from(status_description);
                    text.insert_str(0, &format!("{description}\n"));
                }
                terminal::escaped(&indented(&format!("    {}: ", shown.time), &text))
            }
        }
    }
}

/// The block with the bars of at most `max_groups` groups. If some groups are left out, unfinished groups come first.
fn block(shown: &Snapshot<'_>, max_groups: usize) -> String {
    let Snapshot { deployment, problem, verbose, style, .. } = *shown;
    let mut text = if verbose.on {
        deployments::detail(deployment, verbose, style) + "\n"
    } else {
        let Deployment { job_id, job_version, status, status_description, .. } = deployment;
        let description = match status {
            DeploymentStatus::Successful => style.green(status_description),
            DeploymentStatus::Failed => style.red(status_description),
            DeploymentStatus::Paused | DeploymentStatus::Cancelled => style.yellow(status_description),
            DeploymentStatus::Running => status_description.clone(),
        };
        format!("{}: {description}\n", style.bold(&format!("{}, version {job_version}", printable(job_id.clone()))))
    };
    let width = deployment.task_groups.keys().map(|name| name.chars().count()).max().unwrap_or(0);
    let mut groups: Vec<_> = deployment.task_groups.iter().collect();
    let left_out = groups.len().saturating_sub(max_groups);
    if left_out > 0 {
        groups.sort_by_key(|(_, group)| (group.healthy_allocs >= group.desired_total, group.unhealthy_allocs == 0));
    }
    for (name, group) in groups.into_iter().take(max_groups) {
        text.push_str(&format!("{:width$}  {}  {}\n", printable(name.clone()), bar(group, style), counts(group)));
    }
    if left_out > 0 {
        text.push_str(&format!("and {left_out} more\n"));
    }
    text.extend(problem.map(|problem| format!("\n{}", problem.render(style))));
    terminal::escaped(&format!("\n{}\n", indented("    ", &text)))
}

/// Healthy allocations in green, other placed ones in yellow, or red if some are unhealthy.
fn bar(group: &DeploymentState, style: Style) -> String {
    let cells =
        |allocs: u64| usize::try_from((allocs * BAR_WIDTH / group.desired_total.max(1)).min(BAR_WIDTH)).unwrap_or(0);
    let healthy = cells(group.healthy_allocs);
    let placed = cells(group.placed_allocs.max(group.healthy_allocs));
    let pending = "▒".repeat(placed - healthy);
    let pending = if group.unhealthy_allocs > 0 { style.red(&pending) } else { style.yellow(&pending) };
    format!("{}{pending}{}", style.green(&"█".repeat(healthy)), "░".repeat(cells(group.desired_total.max(1)) - placed))
}

fn counts(group: &DeploymentState) -> String {
    let DeploymentState { healthy_allocs, desired_total, placed_allocs, unhealthy_allocs, desired_canaries, .. } =
        group;
    let mut text = format!("{healthy_allocs} of {desired_total} healthy, {placed_allocs} placed");
    if *unhealthy_allocs > 0 {
        text.push_str(&format!(", {unhealthy_allocs} unhealthy"));
    }
    if *desired_canaries > 0 && !group.promoted {
        text.push_str(&format!(", {desired_canaries} to be tried as canary"));
        if group.analysis.is_some() {
            text.push_str(&format!(", analysis: {}", crate::views::deployments::analysis(group)));
        }
    }
    text
}

pub(super) fn indented(prefix: &str, text: &str) -> String {
    text.lines().map(|line| format!("{prefix}{line}").trim_end().to_owned() + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::deployments::tests::{SHORT, deployment};

    fn render(progress: &mut Progress, healthy: u64) -> String {
        let mut deployment = deployment();
        deployment.task_groups.values_mut().for_each(|group| group.healthy_allocs = healthy);
        render_deployment(progress, &deployment)
    }

    fn render_deployment(progress: &mut Progress, deployment: &Deployment) -> String {
        progress.render(&Snapshot {
            time: "12:00",
            deployment,
            screen: Screen { rows: 10, columns: 80 },
            problem: None,
            verbose: SHORT,
            style: Style::Plain,
        })
    }

    #[test]
    fn a_pipe_gets_one_line_for_each_change() {
        let mut progress = Progress::lines();
        assert_eq!(
            render(&mut progress, 1),
            "    12:00: Deployment is running\n    12:00: Group \"front\": 1 of 3 healthy, 2 placed\n"
        );
        assert_eq!(render(&mut progress, 1), "");
        assert_eq!(render(&mut progress, 2), "    12:00: Group \"front\": 2 of 3 healthy, 2 placed\n");
    }

    #[test]
    fn a_block_that_is_taller_than_the_terminal_shows_the_unfinished_groups() {
        let mut deployment = deployment();
        let unfinished = deployment.task_groups["front"].clone();
        let finished = DeploymentState { healthy_allocs: unfinished.desired_total, ..unfinished };
        deployment.task_groups.extend((0..11).map(|number| (format!("a{number}"), finished.clone())));
        let mut progress = Progress::Block { lines: 0 };
        let text = render_deployment(&mut progress, &deployment);
        assert!(text.contains("    front  ") && text.contains("    and 7 more\n"), "{text}");
        assert!(render_deployment(&mut progress, &deployment).starts_with("\u{1b}[9A"));
    }

    #[test]
    fn a_terminal_shows_the_new_block_in_place_of_the_old() {
        let mut progress = Progress::Block { lines: 0 };
        let block = "\n    web, version 4: Deployment is running\n    front  ██████▒▒▒▒▒▒▒░░░░░░░  1 of 3 healthy, 2 placed\n\n";
        assert_eq!(render(&mut progress, 1), format!("\u{1b}[?7l{block}\u{1b}[?7h"));
        assert!(render(&mut progress, 2).starts_with("\u{1b}[4A\r\u{1b}[J"));
    }
}
