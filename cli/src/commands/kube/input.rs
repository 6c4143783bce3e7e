//! The objects that the flags name: in files, or from the user's own `kustomize` and `helm`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};
use orch_import::{Engine, Message};
use orch_kube::{MAX_INPUT_BYTES, Object, Options, Reader, Settings};
use orch_render::refusal;

use super::Scope;
use crate::commands::imported::Driver;
use crate::terminal;

/// Bounds the search of a directory.
const MAX_ENTRIES: usize = 20_000;
/// Of a command. Each gets a copy of the objects that have none.
const MAX_NAMESPACES: usize = 100;

#[derive(Debug, Default, clap::Args)]
pub(super) struct InputFlags {
    /// File or directory with manifests, or - for standard input; repeatable
    #[arg(short = 'f', long = "filename", value_name = "path")]
    paths: Vec<PathBuf>,
    /// Also read the directories within those of -f
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Directory for `kustomize build`
    #[arg(short = 'k', long, value_name = "directory")]
    kustomize: Option<PathBuf>,
    /// Chart for `helm template`, whose release has the name of -app
    #[arg(long, value_name = "chart")]
    chart: Option<String>,
    /// File with values for the chart; repeatable
    #[arg(long, value_name = "path", requires = "chart")]
    values: Vec<String>,
    /// Value for the chart; repeatable
    #[arg(long, value_name = "key=value", requires = "chart")]
    set: Vec<String>,
    /// Name of the application that the objects belong to
    #[arg(long, value_name = "name", value_parser = app_name)]
    pub(super) app: Option<String>,
}

#[derive(Debug, Default, clap::Args)]
pub(super) struct TranslationFlags {
    /// Driver of the tasks [default: the one that the object had; else docker, or podman if no node has Docker]
    #[arg(long, value_name = "name")]
    pub(super) driver: Option<Driver>,
    /// Refuse a field that would get a warning
    #[arg(long)]
    strict: bool,
    /// Go on without a field or kind that would be refused, such as NetworkPolicy.egress; repeatable
    #[arg(long, value_name = "key")]
    ignore: Vec<String>,
}

impl TranslationFlags {
    pub(super) fn options(&self) -> Options {
        Options { is_strict: self.strict, may_wait: false }
    }

    /// For `delete`, which needs only the names of objects.
    pub(super) fn lenient() -> Self {
        Self { ignore: vec!["*".to_owned()], ..Self::default() }
    }
}

pub(super) fn app_name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_valid = text.len() <= 63 && text.bytes().all(is_allowed) && text.starts_with(char::is_alphanumeric);
    if is_valid { Ok(text.to_owned()) } else { Err("it takes up to 63 letters, digits, `-`, `_` and `.`") }
}

pub(super) fn print_warnings(warnings: &[Message]) {
    warnings.iter().for_each(|warning| terminal::err(warning.to_string()));
}

/// What a chart is rendered for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    Installation,
    Upgrade,
}

/// The objects of a command.
pub(super) struct Input {
    /// Each namespace also has the PersistentVolumes and StorageClasses, which have none in Kubernetes.
    pub(super) by_namespace: BTreeMap<String, Vec<Object>>,
    /// The names of the objects of the kind Namespace.
    pub(super) declared_namespaces: Vec<String>,
    pub(super) warnings: Vec<Message>,
}

impl InputFlags {
    pub(super) fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.kustomize.is_none() && self.chart.is_none()
    }

    /// The name of the release, if the objects come from a chart.
    pub(super) fn release(&self) -> Option<&str> {
        self.chart.as_ref().and(self.app.as_deref())
    }

    fn reader(&self, flags: &TranslationFlags) -> Reader {
        let settings = Settings {
            app: self.app.clone().unwrap_or_default(),
            engine: flags.driver.map(Engine::from).unwrap_or_default(),
            ignored: flags.ignore.clone(),
            revision: 0,
        };
        Reader::new(settings, &flags.options())
    }

    /// The objects of a second rendering of the chart, by namespace. They show which values it generates.
    pub(super) fn render_again(
        &self,
        scope: &Scope,
        flags: &TranslationFlags,
        occasion: Occasion,
    ) -> anyhow::Result<BTreeMap<String, Vec<Object>>> {
        let own = scope.context.namespace();
        let mut reader = self.reader(flags);
        self.render_into(&mut reader, own, occasion)?;
        let mut by_namespace: BTreeMap<String, Vec<Object>> = BTreeMap::new();
        for object in reader.finish().map_err(|messages| refusal(&messages))?.0 {
            by_namespace.entry(object.namespace.as_deref().unwrap_or(own).to_owned()).or_default().push(object);
        }
        Ok(by_namespace)
    }

    pub(super) fn read(&self, scope: &Scope, flags: &TranslationFlags, occasion: Occasion) -> anyhow::Result<Input> {
        ensure!(!self.is_empty(), "name the manifests with -f, -k or -chart");
        let own = scope.context.namespace();
        let mut reader = self.reader(flags);
        self.read_into(&mut reader, own, occasion)?;
        let (objects, warnings) = reader.finish().map_err(|messages| refusal(&messages))?;
        // A pipe from a program that has failed is empty, and `-prune` would take that for an empty application.
        ensure!(!objects.is_empty() || !warnings.is_empty(), "there are no objects in the input");

        let mut input = Input { by_namespace: BTreeMap::new(), declared_namespaces: Vec::new(), warnings };
        let mut of_cluster = Vec::new();
        for object in objects {
            let namespace = object.namespace.as_deref().unwrap_or(own);
            ensure!(
                !scope.is_exclusive || namespace == own,
                "{} is of the namespace {namespace:?}, not {own:?}",
                object.id
            );
            match object.id.kind {
                orch_kube::Kind::Namespace => input.declared_namespaces.push(object.id.name),
                kind if kind.is_of_cluster() => of_cluster.push(object),
                _ => input.by_namespace.entry(namespace.to_owned()).or_default().push(object),
            }
        }
        if input.by_namespace.is_empty() && !of_cluster.is_empty() {
            input.by_namespace.insert(own.to_owned(), Vec::new());
        }
        ensure!(
            input.by_namespace.len() <= MAX_NAMESPACES,
            "a command can have objects of {MAX_NAMESPACES} namespaces"
        );
        input.by_namespace.values_mut().for_each(|objects| objects.extend(of_cluster.iter().cloned()));
        Ok(input)
    }

    fn read_into(&self, reader: &mut Reader, namespace: &str, occasion: Occasion) -> anyhow::Result<()> {
        for path in &self.paths {
            for file in files_at(path, self.recursive)? {
                let name = file.display().to_string();
                let bytes = if name == "-" { limited(io::stdin()) } else { File::open(&file).and_then(limited) };
                if !reader.read(&name, &bytes.with_context(|| format!("cannot read {name}"))?) {
                    return Ok(());
                }
            }
        }
        if let Some(directory) = &self.kustomize {
            reader.read("kustomize build", &output_of(Command::new("kustomize").args(["build", "--"]).arg(directory))?);
        }
        self.render_into(reader, namespace, occasion)
    }

    fn render_into(&self, reader: &mut Reader, namespace: &str, occasion: Occasion) -> anyhow::Result<()> {
        if let Some(chart) = &self.chart {
            let release = self.app.as_deref().context("-chart needs -app, for the name of the release")?;
            let mut helm = Command::new("helm");
            helm.args(["template", "--skip-tests", &format!("--namespace={namespace}")]);
            helm.args((occasion == Occasion::Upgrade).then_some("--is-upgrade"));
            helm.args(self.values.iter().map(|path| format!("--values={path}")));
            helm.args(self.set.iter().map(|value| format!("--set={value}")));
            reader.read("helm template", &output_of(helm.args(["--", release, chart]))?);
        }
        Ok(())
    }
}

/// Reads one byte past the limit, by which the reader notices it.
fn limited(input: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(u64::try_from(MAX_INPUT_BYTES).unwrap_or(u64::MAX).saturating_add(1)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The file at `path`, or the manifests in that directory, in the order of their names.
fn files_at(path: &Path, is_recursive: bool) -> anyhow::Result<Vec<PathBuf>> {
    ensure!(!path.to_string_lossy().contains("://"), "-f takes no URL: use `curl -fsSL URL | orch kube … -f -`");
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    ensure!(!path.join("Chart.yaml").exists(), "{} is a chart: use -chart", path.display());
    let mut files = Vec::new();
    let mut pending = vec![path.to_owned()];
    let mut entries = 0;
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(&directory).with_context(|| format!("cannot read {}", directory.display()))? {
            let entry = entry?;
            entries += 1;
            ensure!(entries <= MAX_ENTRIES, "{} has more than {MAX_ENTRIES} files", path.display());
            let path = entry.path();
            if entry.file_name().as_encoded_bytes().starts_with(b".") {
                continue;
            } else if entry.file_type()?.is_dir() {
                pending.extend(is_recursive.then_some(path));
            } else if path
                .extension()
                .is_some_and(|ending| ["yaml", "yml", "json"].iter().any(|known| ending == *known))
            {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}

/// The program prints its own errors.
fn output_of(command: &mut Command) -> anyhow::Result<Vec<u8>> {
    let program = command.get_program().to_string_lossy().into_owned();
    let mut child = match command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            bail!("this needs the program `{program}`, which is not installed. Or pipe its output into -f -")
        }
        spawned => spawned.with_context(|| format!("cannot run {program}"))?,
    };
    let bytes = limited(child.stdout.take().context("the program has no output")?)?;
    let status = child.wait()?;
    ensure!(status.success() || bytes.len() > MAX_INPUT_BYTES, "{program} has failed");
    Ok(bytes)
}
