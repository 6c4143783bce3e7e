//! Returns memory that this process does not use to the system.

use std::io;
use std::ops::Range;

/// Returns the free pages of the allocator.
///
/// mimalloc does that by itself only while a program allocates. An idle one would keep all that its last burst of work has
/// freed.
pub fn release_free_heap() {
    // SAFETY: any thread may call it at any time, and it leaves allocated blocks alone.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

/// Unmaps the resident pages of the executable. They stay in the page cache, and a minor fault maps one again when it
/// is used.
///
/// # Errors
///
/// If the mappings cannot be read or the kernel refuses, for example because they are locked in memory.
pub fn release_program_pages() -> io::Result<()> {
    let smaps = std::fs::read_to_string("/proc/self/smaps")?;
    for range in unchanged_mappings(&smaps, (release_program_pages as *const ()).addr()) {
        // SAFETY: the range is a read-only mapping of a file without private copies of pages, so it reads the same afterwards.
        if unsafe { libc::madvise(std::ptr::without_provenance_mut(range.start), range.len(), libc::MADV_DONTNEED) }
            != 0
        {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

struct Mapping<'a> {
    range: Range<usize>,
    /// Device and inode; `None` for anonymous memory.
    file: Option<(&'a str, &'a str)>,
    is_writable: bool,
    /// Whether pages may differ from the file, such as by relocations or the breakpoints of a debugger.
    has_copies: bool,
}

impl<'a> Mapping<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split_whitespace();
        let (start, end) = fields.next()?.split_once('-')?;
        let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
        let is_writable = fields.next()?.contains('w');
        let file = Some((fields.nth(1)?, fields.next()?)).filter(|(_, inode)| *inode != "0");
        Some(Self { range, file, is_writable, has_copies: false })
    }
}

/// The mappings that equal the file which is mapped at `address`.
fn unchanged_mappings(smaps: &str, address: usize) -> Vec<Range<usize>> {
    let mut mappings: Vec<Mapping<'_>> = Vec::new();
    for line in smaps.lines() {
        let copies = line.strip_prefix("Anonymous:").or_else(|| line.strip_prefix("Swap:"));
        match (copies, mappings.last_mut()) {
            (Some(size), Some(last)) => last.has_copies |= size.trim() != "0 kB",
            (Some(_), None) | (None, _) => mappings.extend(Mapping::parse(line)),
        }
    }
    let program = mappings.iter().find(|mapping| mapping.range.contains(&address)).and_then(|mapping| mapping.file);
    mappings
        .retain(|mapping| program.is_some() && mapping.file == program && !mapping.is_writable && !mapping.has_copies);
    mappings.into_iter().map(|mapping| mapping.range).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMAPS: &str = "\
1000-2000 r--p 00000000 fe:00 77    /opt/my orch
Anonymous:             0 kB
2000-3000 r-xp 00001000 fe:00 77    /opt/my orch
Anonymous:             0 kB
Swap:                  0 kB
3000-4000 r--p 00002000 fe:00 77    /opt/my orch
Anonymous:             4 kB
4000-5000 r--p 00003000 fe:00 77    /opt/my orch
Anonymous:             0 kB
Swap:                  4 kB
5000-6000 rw-p 00004000 fe:00 77    /opt/my orch
Anonymous:             0 kB
6000-7000 r-xp 00000000 fe:00 78    /lib/libc.so.6
Anonymous:             0 kB
7000-8000 r-xp 00000000 00:00 0
Anonymous:             0 kB
";

    #[test]
    fn only_pages_that_the_program_file_has_are_released() {
        assert_eq!(unchanged_mappings(SMAPS, 0x2500), [0x1000..0x2000, 0x2000..0x3000]);
        assert_eq!(unchanged_mappings(SMAPS, 0x7500), [], "a program that has unpacked itself");
    }

    #[test]
    fn this_program_has_such_pages_and_runs_on_without_them() {
        let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let own = (release_program_pages as *const ()).addr();
        assert!(unchanged_mappings(&smaps, own).iter().any(|range| range.contains(&own)));
        release_program_pages().unwrap();
    }
}
