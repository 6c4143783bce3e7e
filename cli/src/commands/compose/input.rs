//! The standard input of `run`, which its container does not get.

use std::os::fd::BorrowedFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat, tell};
use rustix::io::ioctl_fionread;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Input {
    /// A terminal, a device such as `/dev/null`, or a file or pipe at its end.
    Nothing,
    /// An empty pipe with a writer. That may be a slow program, or a CI job that never writes.
    Idle,
    Data,
}

impl Input {
    /// Neither waits nor reads: the data may be the rest of a script that the shell reads from the same pipe.
    pub(super) fn peek(input: BorrowedFd<'_>) -> Self {
        let Ok(stat) = fstat(input) else { return Self::Nothing };
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::RegularFile => {
                let size = u64::try_from(stat.st_size).unwrap_or(0);
                if tell(input).unwrap_or(0) < size { Self::Data } else { Self::Nothing }
            }
            FileType::BlockDevice => Self::Data,
            FileType::Fifo | FileType::Socket => Self::of_pipe(input),
            _ => Self::Nothing,
        }
    }

    fn of_pipe(pipe: BorrowedFd<'_>) -> Self {
        let mut polled = [PollFd::new(&pipe, PollFlags::IN)];
        if poll(&mut polled, Some(&Timespec::default())) != Ok(1) {
            return Self::Idle;
        }
        // The end of a pipe is an event too.
        if ioctl_fionread(pipe).is_ok_and(|bytes| bytes > 0) { Self::Data } else { Self::Nothing }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{Read as _, Seek as _, Write as _};
    use std::os::fd::AsFd as _;

    use super::*;

    #[test]
    fn a_file_is_input_until_it_is_read() {
        assert_eq!(Input::peek(File::open("/dev/null").unwrap().as_fd()), Input::Nothing);
        let mut file = tempfile::tempfile().unwrap();
        assert_eq!(Input::peek(file.as_fd()), Input::Nothing);
        file.write_all(b"dump").unwrap();
        assert_eq!(Input::peek(file.as_fd()), Input::Nothing);
        file.rewind().unwrap();
        assert_eq!(Input::peek(file.as_fd()), Input::Data);
    }

    #[test]
    fn a_pipe_is_input_while_it_has_data_and_keeps_that() {
        let (mut reader, mut writer) = std::io::pipe().unwrap();
        assert_eq!(Input::peek(reader.as_fd()), Input::Idle);
        writer.write_all(b"dump").unwrap();
        assert_eq!(Input::peek(reader.as_fd()), Input::Data);
        drop(writer);
        assert_eq!(Input::peek(reader.as_fd()), Input::Data);
        assert_eq!(reader.read_to_end(&mut Vec::new()).unwrap(), 4);
        assert_eq!(Input::peek(reader.as_fd()), Input::Nothing);
    }
}
