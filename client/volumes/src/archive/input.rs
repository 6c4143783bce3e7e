//! The bytes of an archive: decompressed, with a limit on headers, and with the cause of an early end.

use std::cell::{Cell, RefCell};
use std::io::{self, BufReader, Read};

use crate::Error;

/// Size limit of the headers of one entry, which the library keeps in memory.
const MAX_HEADER_BYTES: u64 = 4 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// The read limit and the errors of the input.
#[derive(Debug, Default)]
pub(super) struct InputState {
    /// Bytes that may still be read; `None` for any number.
    allowance: Cell<Option<u64>>,
    has_ended: Cell<bool>,
    /// The error of the stream itself.
    broken: RefCell<Option<String>>,
    /// The error of its decompression.
    damage: RefCell<Option<String>>,
}

impl InputState {
    pub(super) fn expect_headers(&self) {
        self.allowance.set(Some(MAX_HEADER_BYTES));
    }

    pub(super) fn expect_data(&self) {
        self.allowance.set(None);
    }

    /// Why the input has failed, if it has. To the library, an archive that is cut between two entries is complete.
    pub(super) fn failure(&self) -> Option<Error> {
        let invalid = |why: &str| Error::Invalid(format!("the archive is damaged: {why}"));
        let broken = self.broken.borrow().clone().map(Error::Interrupted);
        let damaged = || self.damage.borrow().as_deref().map(invalid);
        broken.or_else(damaged).or_else(|| self.has_ended.get().then(|| invalid("it is cut short")))
    }

    /// Accepts a tar archive that is plain, or compressed with zstd or gzip.
    pub(super) fn open<'a>(&'a self, stream: &'a mut dyn Read) -> io::Result<impl Read + 'a> {
        let mut stream = Stream(stream, self);
        let mut magic = Vec::new();
        stream.by_ref().take(4).read_to_end(&mut magic)?;
        let whole = BufReader::with_capacity(BUFFER_BYTES, io::Cursor::new(magic.clone()).chain(stream));
        let plain: Box<dyn Read> = match magic[..] {
            [0x28, 0xb5, 0x2f, 0xfd] => Box::new(zstd::Decoder::with_buffer(whole)?),
            [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(whole)),
            _ => Box::new(whole),
        };
        Ok(Plain(plain, self))
    }
}

struct Stream<'a>(&'a mut dyn Read, &'a InputState);

impl Read for Stream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect_err(|error| drop(self.1.broken.replace(Some(error.to_string()))))
    }
}

struct Plain<'a>(Box<dyn Read + 'a>, &'a InputState);

impl Read for Plain<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(input, state) = self;
        let read = input.read(buffer).inspect_err(|error| drop(state.damage.replace(Some(error.to_string()))))?;
        state.has_ended.set(read == 0 && !buffer.is_empty());
        if let Some(left) = state.allowance.get() {
            let too_long = || io::Error::other("the headers of an entry have more than 4 MiB");
            state.allowance.set(Some(left.checked_sub(read as u64).ok_or_else(too_long)?));
        }
        Ok(read)
    }
}
