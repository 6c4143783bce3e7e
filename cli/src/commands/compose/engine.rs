//! The container engine of this machine, through its own command. That has the user's credentials and builders.

use std::collections::BTreeMap;
use std::process::Stdio;

use anyhow::{Context as _, bail, ensure};
use futures::future::join_all;
use orch_compose::{Build, CheckTiming, ConvertOptions, ImageFacts, Project};
use orch_import::Engine;
use orch_model::Nanos;
use orch_model::driver::image::ImageIdentity;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::home::Home;
use super::project::{ProjectFlags, TranslationFlags};
use super::running::Deployed;
use super::{Services, report};
use crate::commands::imported::volumes;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum PullPolicy {
    Always,
    Missing,
    Never,
}

#[derive(Debug, Default, clap::Args)]
pub(super) struct ImageFlags {
    /// Build images also if they exist
    #[arg(long)]
    build: bool,
    /// Build no image, even if it is missing
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// When this machine pulls an image [default: the service's pull_policy]
    #[arg(long, value_name = "when")]
    pull: Option<PullPolicy>,
}

impl ImageFlags {
    /// Whether they ask for more than a node does by itself.
    pub(super) fn need_engine(&self) -> bool {
        self.build || self.pull.is_some_and(|policy| policy != PullPolicy::Missing)
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct BuildArgs {
    #[command(flatten)]
    only: Services,
    /// Set a variable of the build; repeatable
    #[arg(long, value_name = "key=value")]
    build_arg: Vec<String>,
    /// Use no layers of earlier builds
    #[arg(long)]
    no_cache: bool,
    /// Pull the images that the builds begin with
    #[arg(long)]
    pull: bool,
}

const REGISTRY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15);

struct LocalImage {
    facts: ImageFacts,
    identity: ImageIdentity,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct LocalEngine(Engine);

impl LocalEngine {
    /// `None` if the home node is another machine, or this user cannot reach its engine.
    pub(super) async fn of(home: &Home) -> Option<Self> {
        let engine = Some(Self(home.engine)).filter(|_| home.is_this_machine)?;
        if engine.ask(&["version"]).await.is_none() {
            terminal::err(format!(
                "warning: `{} version` fails, so images are not built, no volume of Compose is taken over, and \
                 containers of Compose that still write to the project's data go unnoticed",
                home.engine.name()
            ));
            return None;
        }
        Some(engine)
    }

    /// The output of a command; `None` if it fails.
    async fn ask(self, arguments: &[&str]) -> Option<String> {
        let output =
            Command::new(self.0.name()).args(arguments).stdin(Stdio::null()).kill_on_drop(true).output().await.ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Runs a command whose progress the user sees.
    async fn show(self, arguments: &[String], input: &str) -> anyhow::Result<()> {
        let program = self.0.name();
        let mut command = Command::new(program);
        // Standard output is for the logs of services.
        command.args(arguments).stdin(Stdio::piped()).stdout(std::io::stderr());
        let mut child = command.spawn().with_context(|| format!("cannot run {program}"))?;
        if let Some(mut stdin) = child.stdin.take() {
            // A command that has ended early reports why.
            drop(stdin.write_all(input.as_bytes()).await);
        }
        ensure!(child.wait().await?.success(), "`{program} {}` has failed", arguments[0]);
        Ok(())
    }

    async fn image(self, name: &str) -> Option<LocalImage> {
        let answer: serde_json::Value =
            serde_json::from_str(&self.ask(&["image", "inspect", "--", name]).await?).ok()?;
        let identity = ImageIdentity::of(&answer[0])?;
        let config = &answer[0]["Config"];
        // The driver `podman` cannot run it.
        let test = config["Healthcheck"]["Test"][0].as_str().filter(|_| self.0 == Engine::Docker);
        let setting = |key: &str| config["Healthcheck"][key].as_i64().unwrap_or(0);
        let check = test.filter(|kind| *kind != "NONE").map(|_| CheckTiming {
            interval: Nanos(setting("Interval")),
            timeout: Nanos(setting("Timeout")),
            retries: setting("Retries"),
            start_period: Nanos(setting("StartPeriod")),
        });
        let id = identity.content.chars().take(12).collect();
        let volumes = config["Volumes"].as_object().into_iter().flat_map(|paths| paths.keys().cloned()).collect();
        Some(LocalImage { facts: ImageFacts { id, fixed_name: None, check, volumes }, identity })
    }

    /// `REPOSITORY@DIGEST`, if the registry of `name` has the image.
    async fn published(self, name: &str, image: &ImageIdentity, is_built: bool) -> Option<String> {
        let is_own = |digest: &&String| repository(digest) == repository(name);
        if let Some(digest) = image.published.iter().find(is_own) {
            return Some(digest.clone());
        }
        let digest = image.unproven.iter().find(is_own)?;
        // What the project does not build has come from a registry. For a build, only the registry knows.
        let arguments = ["buildx", "imagetools", "inspect", "--raw", "--", digest];
        let is_there = !is_built
            || tokio::time::timeout(REGISTRY_TIMEOUT, self.ask(&arguments)).await.is_ok_and(|found| found.is_some());
        is_there.then(|| digest.clone())
    }

    /// Gives an image a tag that the next build does not move, and removes those tags of old builds.
    async fn fix_name(self, name: &str, image: &LocalImage) -> anyhow::Result<String> {
        const PREFIX: &str = "orch-";
        /// Enough for a rollback past some builds that have failed.
        const KEPT_BUILDS: usize = 10;
        let (repository, id) = (without_version(name), image.facts.id.as_str());
        let fixed = format!("{repository}:{PREFIX}{id}");
        let tags = self.ask(&["images", "--format={{.Tag}}", "--", repository]).await.unwrap_or_default();
        if !tags.lines().any(|tag| tag.strip_prefix(PREFIX) == Some(id)) {
            self.ask(&["tag", &image.identity.id, &fixed])
                .await
                .with_context(|| format!("cannot tag the image {name:?}"))?;
            // The newest come first. The engine keeps an image that a container uses.
            for tag in tags
                .lines()
                .filter(|tag| tag.starts_with(PREFIX) && tag.len() == PREFIX.len() + id.len())
                .skip(KEPT_BUILDS)
            {
                self.ask(&["rmi", "--", &format!("{repository}:{tag}")]).await;
            }
        }
        Ok(fixed)
    }

    async fn pull(self, project: &Project, service: &str) -> anyhow::Result<()> {
        let mut arguments = vec!["pull".to_owned()];
        arguments.extend(project.platform(service).map(|platform| format!("--platform={platform}")));
        arguments.extend(["--".to_owned(), self.0.qualified(project.image(service))]);
        self.show(&arguments, "").await
    }

    /// Returns the word for the report.
    async fn build(self, build: &Build) -> anyhow::Result<&'static str> {
        self.show(&build.arguments, &build.input).await.map(|()| "Built")
    }

    /// Builds or pulls the images that are missing, and notes in `options` which ones the services get.
    pub(super) async fn provide_images(
        self,
        context: &Context,
        project: &Project,
        flags: &ImageFlags,
        options: &mut ConvertOptions,
    ) -> anyhow::Result<()> {
        let mut names = project.images();
        names.sort();
        names.dedup();
        let found = join_all(names.iter().map(|name| self.image(name))).await;
        let mut images: BTreeMap<String, Option<LocalImage>> = names.into_iter().zip(found).collect();
        let mut services = project.services_in_order();
        // One service may build the image that another only names.
        services.sort_by_key(|service| project.build(service).is_none());
        let mut renewed = Vec::new();
        for service in &services {
            let name = project.image(service);
            let is_missing = images[&name].is_none();
            let policy = match flags.pull {
                Some(PullPolicy::Always) => "always",
                Some(PullPolicy::Missing) => "missing",
                Some(PullPolicy::Never) => "never",
                None => project.pull_policy(service),
            };
            let action = match project.build(service).filter(|_| !flags.no_build) {
                _ if renewed.contains(&name) => continue,
                Some(build) if policy == "build" || flags.build => self.build(&build).await,
                Some(build) if is_missing || policy == "always" => {
                    let may_pull = project.names_image(service) && policy != "never";
                    if may_pull && self.pull(project, service).await.is_ok() {
                        Ok("Pulled")
                    } else {
                        self.build(&build).await
                    }
                }
                None if is_missing && (policy == "never" || !project.names_image(service)) => {
                    bail!("the image {name:?} is missing, and may be neither pulled nor built")
                }
                None if is_missing || policy == "always" && project.names_image(service) => {
                    self.pull(project, service).await.map(|()| "Pulled")
                }
                Some(_) | None => continue,
            };
            report(context, "Image", &name, action.with_context(|| format!("service {service:?} has no image"))?);
            images.insert(name.clone(), self.image(&name).await);
            renewed.push(name);
        }
        options.local_images.clear();
        for service in services {
            let Some(image) = &images[&project.image(&service)] else { continue };
            let digest = match project.names_image(&service) {
                true => self.published(&project.image(&service), &image.identity, project.is_built(&service)).await,
                false => None,
            };
            options.local_images.extend(digest.is_none().then(|| service.clone()));
            // The tag of a build moves: other nodes would keep what they have pulled, and a rollback would get the new code.
            let fixed_name = match digest {
                _ if !project.is_built(&service) => None,
                Some(digest) => Some(digest),
                None => Some(self.fix_name(&project.image(&service), image).await?),
            };
            options.images.insert(service, ImageFacts { fixed_name, ..image.facts.clone() });
        }
        Ok(())
    }

    /// Whether this machine's `engine` has a container of that name.
    pub(super) async fn has_container(engine: Engine, name: &str) -> bool {
        Self(engine).ask(&["container", "inspect", "--", name]).await.is_some()
    }

    /// The containers of this machine's `engine` that have the label, running or not, as `inspect` prints them.
    pub(super) async fn containers_with_label(engine: Engine, label: &str) -> Vec<serde_json::Value> {
        let ids = Self(engine).ask(&["ps", "--all", "--quiet", &format!("--filter=label={label}")]).await;
        let Some(ids) = ids.filter(|ids| !ids.is_empty()) else { return Vec::new() };
        let mut inspect = Command::new(engine.name());
        let output = inspect.args(["container", "inspect", "--"]).args(ids.lines()).stdin(Stdio::null()).output().await;
        // The command fails if a container is gone meanwhile, but still prints the others.
        output.ok().and_then(|output| serde_json::from_slice(&output.stdout).ok()).unwrap_or_default()
    }

    /// Whether this machine's `engine` has a volume of that name, whichever node is the project's home.
    pub(super) async fn has_volume(engine: Engine, name: &str) -> bool {
        Self(engine).ask(&["volume", "inspect", "--", name]).await.is_some()
    }

    /// The directory of the engine's volume `name`, if it has one. An error while a container uses it.
    pub(super) async fn volume_directory(self, name: &str) -> anyhow::Result<Option<String>> {
        let format = "--format={{.Driver}} {{len .Options}} {{.Mountpoint}}";
        let Some(answer) = self.ask(&["volume", "inspect", format, "--", name]).await else { return Ok(None) };
        let Some(directory) = answer.strip_prefix("local 0 ") else {
            bail!("the engine's volume {name:?} is no plain directory, so it cannot be taken over");
        };
        let users = self.ask(&["ps", "--format={{.Names}}", &format!("--filter=volume={name}")]).await;
        let users = users.context("cannot list the engine's containers")?.replace('\n', ", ");
        ensure!(
            users.is_empty(),
            "the volume {name:?} is in use by {users}: run `docker compose down` first, without -v"
        );
        Ok(Some(directory.to_owned()))
    }
}

/// An image's name without its tag and its digest.
fn without_version(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name)
}

/// Like [`without_version`], and without what stands for Docker Hub.
fn repository(image: &str) -> &str {
    without_version(image).trim_start_matches("docker.io/").trim_start_matches("library/")
}

/// The project with the engine of its home node, and the services that the user means.
async fn at_home(
    context: &Context,
    named: &[String],
    flags: &ProjectFlags,
) -> anyhow::Result<(Project, LocalEngine, Vec<String>)> {
    let deployed = Deployed::find(context, flags, named).await?;
    let home = Home::choose(context, &deployed, &TranslationFlags::default(), &volumes::list(context).await?).await?;
    let engine = LocalEngine::of(&home).await.with_context(|| {
        format!("the engine of node {:?} is out of reach: run this there, or use a registry", home.node.name)
    })?;
    // An image may begin with that of a dependency.
    let mut services = deployed.project.services_in_order();
    services.retain(|service| named.is_empty() || named.contains(service));
    Ok((deployed.project, engine, services))
}

pub(super) async fn build(context: &Context, args: &BuildArgs, flags: &ProjectFlags) -> CommandResult {
    let (project, engine, services) = at_home(context, &args.only.names, flags).await?;
    let mut further: Vec<String> = args.build_arg.iter().map(|variable| format!("--build-arg={variable}")).collect();
    further.extend(args.no_cache.then(|| "--no-cache".to_owned()));
    further.extend(args.pull.then(|| "--pull".to_owned()));
    for service in services {
        if let Some(build) = project.build(&service).map(|build| build.with_flags(&further)) {
            report(context, "Image", &project.image(&service), engine.build(&build).await?);
        }
    }
    Ok(SUCCESS)
}

pub(super) async fn pull(context: &Context, named: &[String], flags: &ProjectFlags) -> CommandResult {
    let (project, engine, services) = at_home(context, named, flags).await?;
    for service in services {
        let is_wanted = project.names_image(&service) && !["never", "build"].contains(&project.pull_policy(&service));
        let pulled = if is_wanted { Some(engine.pull(&project, &service).await) } else { None };
        let state = match pulled {
            Some(Ok(())) => "Pulled",
            Some(Err(error)) if project.build(&service).is_none() => return Err(error),
            // `up` builds it.
            Some(Err(_)) | None => "Skipped",
        };
        report(context, "Image", &project.image(&service), state);
    }
    Ok(SUCCESS)
}

pub(super) async fn push(context: &Context, named: &[String], flags: &ProjectFlags) -> CommandResult {
    let (project, engine, services) = at_home(context, named, flags).await?;
    let images: Vec<String> = services.iter().flat_map(|service| project.pushed_names(service)).collect();
    ensure!(!images.is_empty(), "there is nothing to push: a service needs `build`, and an `image` in a registry");
    for image in images {
        engine.show(&["push".to_owned(), "--".to_owned(), image.clone()], "").await?;
        report(context, "Image", &image, "Pushed");
    }
    Ok(SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_and_a_digest_name_the_same_repository() {
        for image in ["redis", "redis:8", "docker.io/library/redis@sha256:1"] {
            assert_eq!(repository(image), "redis");
        }
        assert_eq!(repository("host:5000/web"), "host:5000/web");
    }
}
