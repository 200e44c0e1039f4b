//! Makes the memory of a large body return to the system when it is freed.

/// glibc raises its own threshold to 32 MiB, and then keeps such blocks in each thread's heap. Those add up to more than
/// the memory budget.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub(super) fn release_large_blocks() {
    const LARGE_BYTES: libc::c_int = 1024 * 1024;
    // A fixed first threshold also fixes the second, whose default would make small heaps shrink and grow constantly.
    for (parameter, bytes) in [(libc::M_MMAP_THRESHOLD, LARGE_BYTES), (libc::M_TRIM_THRESHOLD, 2 * LARGE_BYTES)] {
        // SAFETY: it takes only integers, and changes a setting of the allocator under its lock.
        #[expect(unsafe_code, reason = "mallopt has no safe wrapper")]
        unsafe {
            libc::mallopt(parameter, bytes);
        }
    }
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub(super) fn release_large_blocks() {}
