//! The small files in the directory of a control group.

use std::io;
use std::path::Path;

use crate::Warning;

/// Writes `value`, and returns a warning about `action` if that fails.
pub(super) fn write(action: &str, path: &Path, value: &str) -> Option<Warning> {
    // Without O_CREAT: the file of a missing controller does not exist, which should be reported as ENOENT.
    let result = std::fs::OpenOptions::new()
        .write(true)
        .open(path)
        .and_then(|mut file| io::Write::write_all(&mut file, value.as_bytes()));
    result.err().map(|error| Warning::new(action, path, &error))
}

/// Reads a file that contains one number.
pub(super) fn number(path: &Path) -> Option<u64> {
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// Reads one value from a file of `key value` lines.
pub(super) fn keyed(path: &Path, key: &str) -> Option<u64> {
    KeyValueFile::read(path).get(key)
}

/// The content of a file of `key value` lines; empty if it does not exist.
pub(super) struct KeyValueFile(String);

impl KeyValueFile {
    pub(super) fn read(path: &Path) -> Self {
        Self(std::fs::read_to_string(path).unwrap_or_default())
    }

    /// The number behind `key`.
    pub(super) fn get(&self, key: &str) -> Option<u64> {
        self.0.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' ')?.trim().parse().ok())
    }

    /// The sum of all `key=number` pairs, of which version 2 has one per device; `None` if the file does not exist.
    pub(super) fn sum(&self, key: &str) -> Option<u64> {
        if self.0.is_empty() {
            return None;
        }
        let numbers = self.0.split_ascii_whitespace().filter_map(|word| word.strip_prefix(key)?.strip_prefix('='));
        Some(numbers.filter_map(|number| number.parse::<u64>().ok()).sum())
    }
}

/// The process ids in a `cgroup.procs`; empty if the group was removed.
pub(super) fn processes(directory: &Path) -> io::Result<Vec<i32>> {
    match std::fs::read_to_string(directory.join("cgroup.procs")) {
        Ok(text) => Ok(text.lines().filter_map(|line| line.trim().parse().ok()).collect()),
        Err(error) if is_gone(&error) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Whether `error` means that the group was removed.
pub(super) fn is_gone(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_match_whole_and_devices_are_summed() {
        let table = KeyValueFile("usage_usec 7\nuser_usec 5\nuser 3\n".to_owned());
        assert_eq!([table.get("user"), table.get("usage_usec"), table.get("usage")], [Some(3), Some(7), None]);
        let devices = KeyValueFile("8:0 rbytes=10 wbytes=1 rios=2\n8:16 rbytes=5 wbytes=2 rios=1\n".to_owned());
        assert_eq!([devices.sum("rbytes"), devices.sum("wbytes"), devices.sum("none")], [Some(15), Some(3), Some(0)]);
        assert_eq!(KeyValueFile(String::new()).sum("rbytes"), None);
    }
}
