//! Reads the records of a log backwards, across its rotated files.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use crate::file::rotated;

const CHUNK: u64 = 256 << 10;

/// Calls `each` for the lines of the log at `path`, newest first, until it breaks. The first line may be incomplete.
///
/// A file is skipped if `skips_from` accepts its oldest line.
pub fn read_backwards(
    path: &Path,
    skips_from: impl Fn(&[u8]) -> bool,
    mut each: impl FnMut(&[u8]) -> ControlFlow<()>,
) -> io::Result<ControlFlow<()>> {
    // Listed first, so that a rotation meanwhile repeats no file.
    let older = rotated(path)?;
    for path in [path.to_owned()].into_iter().chain(older.into_iter().rev()) {
        let file = match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            opened => opened?,
        };
        let mut oldest = Vec::new();
        BufReader::new(&file).read_until(b'\n', &mut oldest)?;
        if !skips_from(&oldest) && read_file(&file, &mut each)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}

fn read_file(file: &File, each: &mut impl FnMut(&[u8]) -> ControlFlow<()>) -> io::Result<ControlFlow<()>> {
    let mut end = file.metadata()?.len();
    // The bytes from `end` on of a line that begins before it.
    let mut rest = Vec::new();
    while end > 0 {
        let start = end.saturating_sub(CHUNK);
        let mut bytes = vec![0; usize::try_from(end - start).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, start)?;
        bytes.append(&mut rest);
        let mut lines = bytes.split(|byte| *byte == b'\n');
        if start > 0 {
            rest = lines.next().unwrap_or_default().to_vec();
        }
        if lines.rev().filter(|line| !line.is_empty()).try_for_each(&mut *each).is_break() {
            return Ok(ControlFlow::Break(()));
        }
        end = start;
    }
    Ok(ControlFlow::Continue(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_come_newest_first_across_chunks_and_files() {
        let dir = tempfile::tempdir().unwrap();
        let lines = |numbers: std::ops::Range<u32>| numbers.map(|number| format!("{number:099}\n")).collect::<String>();
        for (name, numbers) in [("audit-9.log", 0..10), ("audit-10.log", 10..6000), ("audit.log", 6000..6010)] {
            std::fs::write(dir.path().join(name), lines(numbers)).unwrap();
        }
        let number = |line: &[u8]| std::str::from_utf8(line).unwrap().trim().parse::<u32>().unwrap();
        let mut found = Vec::new();
        let collect = |line: &[u8]| {
            found.push(number(line));
            ControlFlow::Continue(())
        };
        let end = read_backwards(&dir.path().join("audit.log"), |oldest| number(oldest) >= 6000, collect).unwrap();
        assert_eq!((end, found), (ControlFlow::Continue(()), (0..6000).rev().collect()));
    }
}
