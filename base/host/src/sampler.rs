//! Samples where this process spends its CPU time.
//!
//! A timer that counts CPU time sends `SIGPROF`, and the handler records the interrupted instruction. It does not walk
//! the stack: an unwinder takes locks that the interrupted thread may hold.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};

/// CPU time between two samples.
pub const PERIOD: Duration = Duration::from_millis(10);
/// Maximum number of samples, enough for 20 minutes of CPU time. Later samples are dropped.
const CAPACITY: usize = 120_000;

static IS_RUNNING: AtomicBool = AtomicBool::new(false);
static TAKEN: AtomicUsize = AtomicUsize::new(0);
/// Never freed: a signal may still arrive after the timer has stopped.
static ADDRESSES: OnceLock<Box<[AtomicU64]>> = OnceLock::new();

/// Takes samples until it is dropped. A process has one sampler at a time.
#[derive(Debug)]
pub struct Sampler(());

impl Sampler {
    /// Fails with [`io::ErrorKind::ResourceBusy`] while another sampler runs.
    pub fn start() -> io::Result<Self> {
        if IS_RUNNING.swap(true, Ordering::Acquire) {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        let sampler = Self(());
        ADDRESSES.get_or_init(|| (0..CAPACITY).map(|_| AtomicU64::new(0)).collect());
        TAKEN.store(0, Ordering::Relaxed);
        let action = SigAction::new(SigHandler::SigAction(record), SaFlags::SA_RESTART, SigSet::empty());
        // SAFETY: the handler only reads its context and writes atomics. It stays installed, because the default action
        // for a late signal would end the process.
        unsafe { sigaction(Signal::SIGPROF, &action) }?;
        set_timer(PERIOD)?;
        Ok(sampler)
    }

    /// The address of the instruction of each sample.
    pub fn finish(self) -> Vec<u64> {
        let all = ADDRESSES.get().into_iter().flatten().take(TAKEN.load(Ordering::Relaxed));
        // A handler may have taken its slot, and not filled it yet.
        all.map(|slot| slot.swap(0, Ordering::Relaxed)).filter(|address| *address != 0).collect()
    }
}

impl Drop for Sampler {
    fn drop(&mut self) {
        // Only invalid arguments make this fail.
        drop(set_timer(Duration::ZERO));
        IS_RUNNING.store(false, Ordering::Release);
    }
}

/// Zero stops the timer. Children do not inherit it.
fn set_timer(period: Duration) -> io::Result<()> {
    let period = libc::timeval { tv_sec: 0, tv_usec: period.subsec_micros().into() };
    let timer = libc::itimerval { it_interval: period, it_value: period };
    // SAFETY: the first pointer is to a valid value, and the second may be null.
    let result = unsafe { libc::setitimer(libc::ITIMER_PROF, &raw const timer, std::ptr::null_mut()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

extern "C" fn record(_: libc::c_int, _: *mut libc::siginfo_t, context: *mut libc::c_void) {
    // SAFETY: with `SA_SIGINFO`, the kernel passes the context of the interrupted thread.
    let context = unsafe { &*context.cast::<libc::ucontext_t>() };
    if let Some(slot) = ADDRESSES.get().and_then(|all| all.get(TAKEN.fetch_add(1, Ordering::Relaxed))) {
        slot.store(instruction(context), Ordering::Relaxed);
    }
}

#[cfg(target_arch = "x86_64")]
const fn instruction(context: &libc::ucontext_t) -> u64 {
    context.uc_mcontext.gregs[libc::REG_RIP as usize].cast_unsigned()
}

#[cfg(target_arch = "aarch64")]
const fn instruction(context: &libc::ucontext_t) -> u64 {
    context.uc_mcontext.pc
}

/// The profile stays empty.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
const fn instruction(_: &libc::ucontext_t) -> u64 {
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_sampler_at_a_time_records_a_busy_thread() {
        let sampler = Sampler::start().unwrap();
        assert_eq!(Sampler::start().unwrap_err().kind(), io::ErrorKind::ResourceBusy);
        while TAKEN.load(Ordering::Relaxed) < 5 {
            std::hint::spin_loop();
        }
        assert!(sampler.finish().len() >= 4);
        assert!(Sampler::start().is_ok());
    }
}
