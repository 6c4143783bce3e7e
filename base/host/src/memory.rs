//! The allocator, the growth of its heap, and the return of unused memory to the system.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicIsize, Ordering};

use libmimalloc_sys as mimalloc;

/// mimalloc as a global allocator.
///
/// The crate `mimalloc` always calls the functions for aligned blocks. Once a size has no free block at hand, they add the
/// alignment to it, and so take a slow path to a block of the next larger size.
#[derive(Debug, Clone, Copy)]
pub struct Allocator;

/// Off by default, because threads that allocate much would contend for the counter.
static IS_METERED: AtomicBool = AtomicBool::new(false);
static GROWTH: AtomicIsize = AtomicIsize::new(0);

thread_local! {
    static THREAD_GROWTH: Cell<isize> = const { Cell::new(0) };
}

/// Makes [`heap_growth`] and [`take_thread_growth`] count from now on.
pub fn meter_heap() {
    IS_METERED.store(true, Ordering::Relaxed);
}

/// Bytes that [`Allocator`] has handed out since [`meter_heap`], less those that were freed.
pub fn heap_growth() -> u64 {
    GROWTH.load(Ordering::Relaxed).try_into().unwrap_or(0)
}

/// The part of [`heap_growth`] that this thread has caused since the last call.
pub fn take_thread_growth() -> i64 {
    THREAD_GROWTH.take() as i64
}

#[inline]
fn meter(allocated: usize, freed: usize) {
    if IS_METERED.load(Ordering::Relaxed) {
        let growth = allocated.cast_signed() - freed.cast_signed();
        GROWTH.fetch_add(growth, Ordering::Relaxed);
        THREAD_GROWTH.set(THREAD_GROWTH.get().wrapping_add(growth));
    }
}

/// Whether every block of mimalloc is aligned well enough.
const fn is_ordinary(layout: Layout) -> bool {
    layout.align() <= align_of::<usize>()
}

// SAFETY: mimalloc returns null, or a block of the size that is aligned to a word at least, or as requested. It frees and
// resizes blocks of both kinds, from any thread.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        meter(layout.size(), 0);
        // SAFETY: the alignment of a layout is a power of two.
        unsafe {
            match is_ordinary(layout) {
                true => mimalloc::mi_malloc(layout.size()).cast(),
                false => mimalloc::mi_malloc_aligned(layout.size(), layout.align()).cast(),
            }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        meter(layout.size(), 0);
        // SAFETY: the alignment of a layout is a power of two.
        unsafe {
            match is_ordinary(layout) {
                true => mimalloc::mi_zalloc(layout.size()).cast(),
                false => mimalloc::mi_zalloc_aligned(layout.size(), layout.align()).cast(),
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        meter(size, layout.size());
        // SAFETY: the caller has the block from this allocator.
        unsafe {
            match is_ordinary(layout) {
                true => mimalloc::mi_realloc(block.cast(), size).cast(),
                false => mimalloc::mi_realloc_aligned(block.cast(), size, layout.align()).cast(),
            }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        meter(0, layout.size());
        // SAFETY: the caller has the block from this allocator, and uses it no more.
        unsafe { mimalloc::mi_free(block.cast()) }
    }
}

/// Returns the free pages of the allocator.
///
/// mimalloc does that by itself only while a program allocates. An idle one would keep all that its last burst of work has
/// freed.
pub fn release_free_heap() {
    // SAFETY: any thread may call it at any time, and it leaves allocated blocks alone.
    unsafe { mimalloc::mi_collect(true) };
}

/// Whether freed pages go back to the system at once. By default they stay for a second, which is faster.
pub fn release_pages_at_once(is_wanted: bool) {
    /// `mi_option_purge_delay`, in milliseconds, which the bindings lack.
    const PURGE_DELAY: mimalloc::mi_option_t = 15;
    static IS_SET: AtomicBool = AtomicBool::new(false);
    if IS_SET.swap(is_wanted, Ordering::Relaxed) != is_wanted {
        // SAFETY: the option is a number that mimalloc reads anew for each page, and any value of it is valid.
        unsafe { mimalloc::mi_option_set(PURGE_DELAY, if is_wanted { 0 } else { 1000 }) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_aligned_and_keep_their_content_when_they_grow() {
        for align in [1, 8, 16, 64, 4096] {
            for size in [1, 7, 24, 40, 1000, 1280, 100_000] {
                let [small, large] = [size, 3 * size].map(|size| Layout::from_size_align(size, align).unwrap());
                // SAFETY: each block is used within its size, and freed once with its layout.
                unsafe {
                    let used = Allocator.alloc(small);
                    let zeroed = Allocator.alloc_zeroed(small);
                    assert_eq!([used.addr() % align, zeroed.addr() % align], [0, 0], "{small:?}");
                    assert_eq!(std::slice::from_raw_parts(zeroed, size), vec![0; size], "{small:?}");
                    used.write_bytes(7, size);
                    let grown = Allocator.realloc(used, small, large.size());
                    assert_eq!(grown.addr() % align, 0, "{large:?}");
                    assert_eq!(std::slice::from_raw_parts(grown, size), vec![7; size], "{large:?}");
                    Allocator.dealloc(grown, large);
                    Allocator.dealloc(zeroed, small);
                }
            }
        }
    }

    #[test]
    fn a_freed_block_can_leave_the_process_at_once() {
        let resident_pages = || {
            let sizes = std::fs::read_to_string("/proc/self/statm").unwrap();
            sizes.split(' ').nth(1).unwrap().parse::<u64>().unwrap()
        };
        let layout = Layout::from_size_align(32 << 20, 8).unwrap();
        release_pages_at_once(true);
        // SAFETY: the block is used within its size, and freed once with its layout.
        let with_block = unsafe {
            let block = Allocator.alloc(layout);
            block.write_bytes(1, layout.size());
            let pages = resident_pages();
            Allocator.dealloc(block, layout);
            pages
        };
        assert!(resident_pages() < with_block / 2);
    }

    #[test]
    fn a_block_of_one_of_mimallocs_sizes_is_not_larger() {
        for size in [48, 320, 1280, 5120] {
            let layout = Layout::from_size_align(size, 8).unwrap();
            // SAFETY: the block is measured, and freed once with its layout.
            unsafe {
                let block = Allocator.alloc(layout);
                assert_eq!(mimalloc::mi_usable_size(block.cast()), size);
                Allocator.dealloc(block, layout);
            }
        }
    }
}
