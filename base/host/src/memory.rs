//! Returns memory that this process does not use to the system.

/// Returns the free pages of the allocator.
///
/// mimalloc does that by itself only while a program allocates. An idle one would keep all that its last burst of work has
/// freed.
pub fn release_free_heap() {
    // SAFETY: any thread may call it at any time, and it leaves allocated blocks alone.
    unsafe { libmimalloc_sys::mi_collect(true) };
}
