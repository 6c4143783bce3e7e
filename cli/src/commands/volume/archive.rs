//! `orch volume export` and `orch volume import`.

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use orch_api::client::Archive;
use orch_api::volume::InUse;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio_util::io::ReaderStream;

use super::bucket::Object;
use super::lookup;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::size;
use crate::terminal;

const CHUNK_BYTES: usize = 256 << 10;

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeExportArgs {
    /// ID or name of the host volume, or a unique prefix of it
    volume: String,
    /// A file, - for standard output, or s3://BUCKET/KEY
    destination: PathBuf,
    /// Freeze the tasks that use the volume until the archive is complete
    #[arg(long, conflicts_with = "live")]
    pause: bool,
    /// Let the tasks go on; the files in the archive may then not belong together
    #[arg(long)]
    live: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeImportArgs {
    /// ID or name of the host volume, or a unique prefix of it
    volume: String,
    /// A file, - for standard input, or s3://BUCKET/KEY
    source: PathBuf,
}

pub(super) async fn export(context: &Context, args: VolumeExportArgs) -> CommandResult {
    let VolumeExportArgs { volume, destination, pause, live } = args;
    let in_use = [(pause, InUse::Pause), (live, InUse::Live)].into_iter().find_map(|(is, mode)| is.then_some(mode));
    let (context, found) = lookup::host(context, &volume).await?;
    // Each destination is opened first, so that no task is paused in vain.
    let start = async || {
        let archive = context.client.export_host_volume(&found.id, in_use.unwrap_or_default()).await?;
        let broken = |error| {
            anyhow::Error::new(error).context("the export broke off and is not complete: a paused task or an agent may have been stopped, the destination is too slow, or a file is unreadable or beyond the limits of archives; the log of the volume's node says more")
        };
        anyhow::Ok(archive.map_err(broken).boxed())
    };
    let bytes = if let Some(object) = Object::at(&destination)? {
        object.write(start()).await?
    } else if destination == Path::new("-") {
        ensure!(!io::stdout().is_terminal(), "an archive is not for a terminal: redirect the output, or name a file");
        return copy(start().await?, &mut tokio::io::stdout()).await.map(|_| SUCCESS);
    } else {
        write_file(&destination, start()).await?
    };
    terminal::line(format!("Exported volume {} to {} ({})", found.name, destination.display(), size(bytes)));
    Ok(SUCCESS)
}

pub(super) async fn import(context: &Context, VolumeImportArgs { volume, source }: VolumeImportArgs) -> CommandResult {
    let (context, found) = lookup::host(context, &volume).await?;
    fill(&context, &found.id, &found.name, open(&source).await?).await?;
    Ok(SUCCESS)
}

/// Opens a file, standard input, or an object in S3.
pub(super) async fn open(source: &Path) -> anyhow::Result<Archive<io::Error>> {
    if let Some(object) = Object::at(source)? {
        return object.read().await;
    }
    if source == Path::new("-") {
        return Ok(ReaderStream::with_capacity(tokio::io::stdin(), CHUNK_BYTES).boxed());
    }
    let path = source.display();
    ensure!(
        !source.is_dir(),
        "{path} is a directory: pipe `tar -C DIRECTORY -c .` into the command, with - as the archive"
    );
    let file = tokio::fs::File::open(source).await.with_context(|| format!("cannot read {path}"))?;
    Ok(ReaderStream::with_capacity(file, CHUNK_BYTES).boxed())
}

pub(super) async fn fill(context: &Context, id: &str, name: &str, archive: Archive<io::Error>) -> anyhow::Result<()> {
    let done = context.client.import_host_volume(id, archive).await?;
    done.warnings.iter().for_each(|warning| terminal::err(format!("Warning: {warning}")));
    let files = if done.files == 1 { "1 file".to_owned() } else { format!("{} files", done.files) };
    terminal::line(format!("Imported {files} ({}) into volume {name}", size(done.bytes)));
    Ok(())
}

/// An older file is replaced only by a complete archive.
async fn write_file(
    path: &Path,
    start: impl Future<Output = anyhow::Result<Archive<anyhow::Error>>>,
) -> anyhow::Result<u64> {
    let unwritable = || format!("cannot write {}", path.display());
    // Not a regular file, such as a pipe or a tape.
    if path.exists() && !path.is_file() {
        let mut device = tokio::fs::File::create(path).await.with_context(unwritable)?;
        return copy(start.await?, &mut device).await;
    }
    let path = &path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let (file, draft) =
        tempfile::Builder::new().prefix(".export").tempfile_in(dir).with_context(unwritable)?.into_parts();
    let mut file = tokio::fs::File::from_std(file);
    let bytes = tokio::select! {
        bytes = async { copy(start.await?, &mut file).await } => bytes?,
        _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted: nothing was written"),
    };
    file.sync_all().await.with_context(unwritable)?;
    draft.persist(path).with_context(unwritable)?;
    std::fs::File::open(dir).and_then(|dir| dir.sync_all()).with_context(unwritable)?;
    Ok(bytes)
}

async fn copy(mut archive: Archive<anyhow::Error>, out: &mut (dyn AsyncWrite + Unpin + Send)) -> anyhow::Result<u64> {
    let mut bytes = 0;
    while let Some(part) = archive.try_next().await? {
        out.write_all(&part).await.context("cannot write the archive")?;
        bytes += part.len() as u64;
    }
    out.flush().await.context("cannot write the archive")?;
    Ok(bytes)
}
