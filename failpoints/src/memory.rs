//! Limits the memory use of a process that runs one cluster after another for hours.
//!
//! glibc keeps freed memory in per-thread arenas, and keeps more each time a large block is freed. Every run has its
//! own threads, so each arena eventually grows as large as the largest run.

#![allow(unsafe_code)]

/// Returns freed memory to the system. From the first call on, large blocks are returned as soon as they are freed.
pub fn release() {
    #[cfg(target_env = "gnu")]
    {
        /// glibc's default `M_MMAP_THRESHOLD`, in bytes: freed blocks of this size go straight back to the system.
        /// Setting it explicitly stops glibc from raising it.
        const LARGE: libc::c_int = 128 * 1024;
        // SAFETY: these take no pointers, and lock the arenas that they change.
        unsafe {
            libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE);
            libc::mallopt(libc::M_TRIM_THRESHOLD, LARGE);
            libc::malloc_trim(0);
        }
    }
}
