//! Keeps the allocator from holding on to the memory of large bodies after they are freed.

/// By default, glibc keeps freed blocks of up to 32 MiB, in up to eight heaps per core. Those add up to more than the
/// memory budget.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub(super) fn limit_retained_memory() {
    const LARGE_BYTES: libc::c_int = 1024 * 1024;
    const HEAPS_PER_CORE: libc::c_int = 2;
    let cores = std::thread::available_parallelism().map_or(1, |cores| u16::try_from(cores.get()).unwrap_or(u16::MAX));
    let settings = [
        (libc::M_MMAP_THRESHOLD, LARGE_BYTES),
        // Once the first threshold is fixed, this one stays so low that small heaps would shrink and grow constantly.
        (libc::M_TRIM_THRESHOLD, 2 * LARGE_BYTES),
        (libc::M_ARENA_MAX, HEAPS_PER_CORE * libc::c_int::from(cores)),
    ];
    for (parameter, value) in settings {
        // SAFETY: it takes only integers, and changes a setting of the allocator under its lock.
        #[expect(unsafe_code, reason = "mallopt has no safe wrapper")]
        unsafe {
            libc::mallopt(parameter, value);
        }
    }
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub(super) fn limit_retained_memory() {}
