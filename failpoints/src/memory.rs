//! Keeps a process small that runs one cluster after another for hours.
//!
//! glibc keeps freed memory in one arena per thread, and keeps more of it after each large block that is freed. Every
//! run has threads of its own, so in the end each arena is as large as the largest run.

#![allow(unsafe_code)]

/// Returns freed memory to the system. From the first call on, large blocks are returned as soon as they are freed.
pub fn release() {
    #[cfg(target_env = "gnu")]
    {
        /// glibc's default, which it stops raising once it is set.
        const LARGE: libc::c_int = 128 * 1024;
        // SAFETY: these take no pointers, and lock the arenas that they change.
        unsafe {
            libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE);
            libc::mallopt(libc::M_TRIM_THRESHOLD, LARGE);
            libc::malloc_trim(0);
        }
    }
}
