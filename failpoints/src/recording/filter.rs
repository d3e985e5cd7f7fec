//! The seccomp filters that a launcher can install before it starts a member.
//!
//! Source: seccomp(2). A filter reads the call's number at offset 0, its architecture at 4 and its arguments from 16 on.

#![allow(unsafe_code)]

use std::io;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filter {
    /// Stops at calls that can change a file. Without a tracer, they fail with ENOSYS.
    Record,
    /// Makes fsync and fdatasync return at once.
    SkipSyncs,
}

#[cfg(not(target_arch = "x86_64"))]
pub(crate) fn install(_: Filter) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Installs a filter in this thread. It lasts across exec, and children inherit it.
#[cfg(target_arch = "x86_64")]
pub(crate) fn install(filter: Filter) -> io::Result<()> {
    let mut instructions = program(filter);
    let program = libc::sock_fprog {
        len: instructions.len() as u16,
        filter: instructions.as_mut_ptr(),
    };
    nix::sys::prctl::set_no_new_privs()?;
    // SAFETY: `program` describes `instructions`, which the kernel copies during the call.
    let result = unsafe {
        libc::prctl(
            libc::PR_SET_SECCOMP,
            libc::SECCOMP_MODE_FILTER,
            &raw const program,
        )
    };
    Ok(nix::errno::Errno::result(result).map(drop)?)
}

#[cfg(target_arch = "x86_64")]
#[rustfmt::skip]
const RECORDED: [i64; 35] = {
    use libc::*;
    [
        SYS_write, SYS_pwrite64, SYS_fdatasync, SYS_fsync, SYS_writev, SYS_pwritev, SYS_pwritev2, SYS_sync, SYS_syncfs,
        SYS_open, SYS_openat, SYS_openat2, SYS_creat, SYS_truncate, SYS_ftruncate, SYS_fallocate,
        SYS_mkdir, SYS_mkdirat, SYS_rmdir, SYS_unlink, SYS_unlinkat, SYS_rename, SYS_renameat, SYS_renameat2,
        SYS_link, SYS_linkat, SYS_symlink, SYS_symlinkat, SYS_mknod, SYS_mknodat,
        SYS_sendfile, SYS_splice, SYS_copy_file_range, SYS_io_uring_setup, SYS_io_submit,
    ]
};

#[cfg(target_arch = "x86_64")]
fn program(filter: Filter) -> Vec<libc::sock_filter> {
    use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_JSET, BPF_LD, BPF_RET, BPF_W};
    const AUDIT_ARCH_X86_64: u32 = 0xc000_003e;
    let instruction = |code: u32, k, jt, jf| libc::sock_filter {
        code: code as u16,
        jt,
        jf,
        k,
    };
    let load = |offset| instruction(BPF_LD | BPF_W | BPF_ABS, offset, 0, 0);
    let give = |action| instruction(BPF_RET, action, 0, 0);
    // Skips this many instructions unless the test is true.
    let unless = |test, k, skipped| instruction(BPF_JMP | test, k, 0, skipped);
    let (allow, trace) = (give(libc::SECCOMP_RET_ALLOW), give(libc::SECCOMP_RET_TRACE));
    let mut program = vec![
        load(4),
        instruction(BPF_JMP | BPF_JEQ, AUDIT_ARCH_X86_64, 1, 0),
        allow,
        load(0),
    ];
    let (calls, action) = match filter {
        Filter::SkipSyncs => (
            &[libc::SYS_fsync, libc::SYS_fdatasync][..],
            give(libc::SECCOMP_RET_ERRNO),
        ),
        Filter::Record => {
            program.extend([
                unless(BPF_JEQ, libc::SYS_mmap as u32, 6),
                load(32),
                unless(BPF_JSET, libc::PROT_WRITE as u32, 3),
                load(40),
                unless(BPF_JSET, libc::MAP_SHARED as u32, 1),
                trace,
                allow,
            ]);
            (&RECORDED[..], trace)
        }
    };
    program.extend(
        calls
            .iter()
            .flat_map(|call| [unless(BPF_JEQ, *call as u32, 1), action]),
    );
    program.push(allow);
    program
}
