//! Writes the [recording](crate::recording) of the traced process.
//!
//! The filter stops a call at its entry. If the call may concern the recorded directory, the thread is stopped again at
//! its return, when the result is known.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use libc::user_regs_struct;
use nix::sys::ptrace;
use nix::unistd::Pid;

use super::frames::{self, Memory};
use super::holds::Decision;
use super::paths;
use super::points::MemoryFile;
use super::thread::{ResumeAction, SyscallChange};
use super::tracee::Tracee;
use crate::recording::{Call, Operation, Options, monotonic_ns};
use crate::rng::SplitMix64;
use crate::trace::ArmId;
use crate::trace::wire::Rejection;

/// With holds, one in this many file operations is held. Most holds last up to 8 ms, and the others up to 64 ms.
const HOLD_EVERY: u64 = 40;

/// The number of connections that are remembered. Forgetting one only ends the recording of its messages.
const SOCKETS_MAX: usize = 1 << 16;

/// A process that returns from this many calls after one that could not be read is not being killed.
const UNREAD_MAX: u32 = 8;

/// A process that syncs files outside the recorded directory this often keeps data there, and not only a pid file.
const OUTSIDE_SYNCS_MAX: u64 = 3;

/// The part of a thread's stack that is searched for callers.
const STACK_BYTES: usize = 16 << 10;

pub(super) struct Recorder {
    dir: PathBuf,
    /// Locked until the recording has ended.
    output: Option<File>,
    bytes_left: u64,
    holds: Option<SplitMix64>,
    /// The calls that have not returned yet, by thread, each with the time at which it began.
    entered: HashMap<i32, (Target, u64)>,
    /// The sockets that speak etcd's peer protocol.
    sockets: HashSet<u64>,
    /// The number of calls from the first that could not be read.
    unread: u32,
    outside_syncs: u64,
}

/// What a call acts on.
enum Target {
    /// A descriptor in the recorded directory, and its relative path.
    File(u64, PathBuf),
    Peer(u64),
    /// Paths, or something that is known only when the call returns.
    Unknown,
}

fn arguments(r: &user_regs_struct) -> (i64, [u64; 6]) {
    (
        r.orig_rax.cast_signed(),
        [r.rdi, r.rsi, r.rdx, r.r10, r.r8, r.r9],
    )
}

fn descriptor(tid: i32, fd: u64) -> String {
    format!("/proc/{tid}/fd/{}", fd as i32)
}

fn read_bytes(memory: &impl Memory, address: u64, len: u64) -> Vec<u8> {
    let mut bytes = vec![0; len as usize];
    let read = memory.read(address, &mut bytes);
    bytes.truncate(read);
    bytes
}

/// A copy of the top of a stack, and its address.
struct Stack(u64, Vec<u8>);

impl Memory for Stack {
    fn read(&self, address: u64, buffer: &mut [u8]) -> usize {
        let bytes = address
            .checked_sub(self.0)
            .and_then(|at| self.1.get(at as usize..)?.get(..buffer.len()));
        bytes
            .inspect(|bytes| buffer.copy_from_slice(bytes))
            .map_or(0, <[u8]>::len)
    }
}

impl Tracee {
    pub(super) fn record(&mut self, options: Options) -> Result<(), Rejection> {
        let recorder = Recorder::new(options).map_err(|error| Rejection::Bad(error.to_string()))?;
        self.recorder = Some(recorder);
        self.seize().map(drop)
    }

    /// Calls `act` with the recorder, and with a thread's memory and registers.
    fn with_recorder<T>(
        &mut self,
        tid: i32,
        act: impl FnOnce(&mut Recorder, &MemoryFile, &user_regs_struct) -> T,
    ) -> Option<T> {
        let recorder = self.recorder.as_mut()?;
        let registers = ptrace::getregs(Pid::from_raw(tid)).ok()?;
        let is_of_child = self.threads.get(&tid)?.is_of_child;
        let own = is_of_child
            .then(|| MemoryFile::open(tid))
            .transpose()
            .ok()?;
        Some(act(
            recorder,
            own.as_ref().unwrap_or(&self.memory),
            &registers,
        ))
    }

    pub(super) fn on_filtered(&mut self, tid: i32) {
        let hold = self.with_recorder(tid, |recorder, memory, registers| {
            recorder.enter(tid, memory, registers)
        });
        let holds = hold.flatten().map(|time| (ArmId(0), String::new(), time));
        let decision = Decision {
            kill: false,
            holds: Vec::from_iter(holds),
        };
        self.apply_decision(
            tid,
            decision,
            ResumeAction::Syscall(SyscallChange::default()),
        );
    }

    pub(super) fn record_return(&mut self, tid: i32) {
        if self
            .recorder
            .as_ref()
            .is_some_and(|recorder| recorder.awaits(tid))
        {
            self.with_recorder(tid, |recorder, memory, registers| {
                recorder.leave(tid, memory, registers)
            });
        }
    }
}

impl Recorder {
    fn new(options: Options) -> io::Result<Self> {
        let output = File::create(&options.output)?;
        output.lock()?;
        Ok(Self {
            dir: options.dir.canonicalize()?,
            output: Some(output),
            bytes_left: options.bytes_max,
            holds: options.holds.map(SplitMix64::new),
            entered: HashMap::new(),
            sockets: HashSet::new(),
            unread: 0,
            outside_syncs: 0,
        })
    }

    pub(super) fn awaits(&self, tid: i32) -> bool {
        self.entered.contains_key(&tid)
    }

    pub(super) fn finish(&mut self) {
        let unfinished = self.unread > 0
            || self
                .entered
                .drain()
                .any(|(_, (target, _))| !matches!(target, Target::Peer(_)));
        self.write(&Operation::new(Call::End { unfinished }, Vec::new()));
        self.output = None;
    }

    fn write(&mut self, operation: &Operation) {
        let Some(output) = &self.output else { return };
        let written = if operation.data.len() as u64 >= self.bytes_left {
            Operation::new(Call::Full, Vec::new())
                .write_to(output)
                .map(|_| None)
        } else {
            operation.write_to(output).map(Some)
        };
        match written {
            Ok(Some(bytes)) => self.bytes_left = self.bytes_left.saturating_sub(bytes),
            // After an error, the reader finds that the recording has no end.
            Ok(None) | Err(_) => self.output = None,
        }
    }

    /// Notes a call that is about to run. Returns for how long to hold its thread, if at all.
    fn enter(
        &mut self,
        tid: i32,
        memory: &MemoryFile,
        registers: &user_regs_struct,
    ) -> Option<Duration> {
        use libc::*;
        self.output.as_ref()?;
        let (number, args) = arguments(registers);
        #[allow(non_upper_case_globals)]
        let fd = match number {
            SYS_write | SYS_pwrite64 | SYS_writev | SYS_pwritev | SYS_pwritev2 | SYS_ftruncate
            | SYS_fallocate | SYS_fsync | SYS_fdatasync | SYS_sendfile => args[0],
            SYS_splice | SYS_copy_file_range => args[2],
            SYS_mmap => args[4],
            _ => {
                self.entered.insert(tid, (Target::Unknown, monotonic_ns()));
                return None;
            }
        };
        let link = fs::read_link(descriptor(tid, fd)).ok()?;
        if let Ok(path) = link.strip_prefix(&self.dir) {
            self.entered
                .insert(tid, (Target::File(fd, path.to_owned()), monotonic_ns()));
            let rng = self.holds.as_mut()?;
            let longest_us = if rng.below(8) == 0 { 64_000 } else { 8_000 };
            return (rng.below(HOLD_EVERY) == 0)
                .then(|| Duration::from_micros(rng.below(longest_us)));
        }
        if link.is_absolute() && syncs_data(tid, fd, &link, number, &args).unwrap_or(false) {
            self.outside_syncs += 1;
            if self.outside_syncs == OUTSIDE_SYNCS_MAX {
                let how = format!(
                    "{}, which it syncs, outside its data directory",
                    link.display()
                );
                self.write(&Operation::new(Call::Unseen { how }, Vec::new()));
            }
        }
        let socket = link
            .to_str()?
            .strip_prefix("socket:[")?
            .strip_suffix(']')?
            .parse()
            .ok()?;
        if self.sockets.len() >= SOCKETS_MAX {
            self.sockets.clear();
        }
        let is_peer = || {
            let start = String::from_utf8_lossy(&read_bytes(memory, args[1], args[2].min(1024)))
                .into_owned();
            start.starts_with("POST /raft ")
                || start.starts_with("HTTP/1.1 200") && start.contains("X-Server-Version")
        };
        // A connection may carry other requests before it carries messages.
        if number == SYS_write && (self.sockets.contains(&socket) || is_peer()) {
            self.sockets.insert(socket);
            self.entered
                .insert(tid, (Target::Peer(socket), monotonic_ns()));
        }
        None
    }

    fn leave(&mut self, tid: i32, memory: &MemoryFile, registers: &user_regs_struct) {
        let target = self.entered.remove(&tid);
        let ((number, args), result) = (arguments(registers), registers.rax);
        let Some((target, entered_ns)) = target.filter(|_| result.cast_signed() >= 0) else {
            return;
        };
        let calls = match &target {
            Target::Peer(_) if self.unread > 0 => return,
            Target::Peer(socket) => {
                let data = read_bytes(memory, args[1], result);
                return self.write(&Operation::new(Call::Send { socket: *socket }, data));
            }
            Target::File(fd, path) => of_file(tid, *fd, path, number, &args, result),
            Target::Unknown => self.of_paths(tid, memory, number, &args, result),
        };
        // A process that is being killed can no longer be read, and its recording ends as if this call were unfinished.
        if self.unread > 0
            || calls
                .as_ref()
                .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        {
            self.unread += 1;
            if self.unread == UNREAD_MAX {
                let how = "a call that cannot be read".into();
                self.write(&Operation::new(Call::Unseen { how }, Vec::new()));
            }
            return;
        }
        let calls = calls.unwrap_or_else(|error| {
            vec![Call::Unseen {
                how: format!("a call that cannot be read ({error})"),
            }]
        });
        for call in calls {
            let data = match call {
                Call::Write { .. } => written_bytes(memory, number, &args, result),
                _ => Vec::new(),
            };
            let mut operation = Operation::new(call, data);
            operation.entered_ns = entered_ns;
            let stack = Stack(
                registers.rsp,
                read_bytes(memory, registers.rsp, STACK_BYTES as u64),
            );
            operation.stack.extend(frames::return_addresses(
                &stack,
                registers.rsp,
                registers.rbp,
            ));
            self.write(&operation);
        }
    }

    #[allow(non_upper_case_globals)]
    fn of_paths(
        &self,
        tid: i32,
        memory: &MemoryFile,
        number: i64,
        args: &[u64; 6],
        result: u64,
    ) -> io::Result<Vec<Call>> {
        use libc::*;
        let unseen = |how: &str| vec![Call::Unseen { how: how.into() }];
        let flags = match number {
            SYS_syncfs if !self.shares_file_system(tid, args[0])? => return Ok(Vec::new()),
            SYS_sync | SYS_syncfs => return Ok(vec![Call::SyncAll]),
            SYS_io_uring_setup | SYS_io_submit => return Ok(unseen("asynchronous I/O")),
            SYS_open => Some(args[1]),
            SYS_openat => Some(args[2]),
            SYS_openat2 => memory.word(args[2]),
            SYS_creat => Some(O_TRUNC as u64),
            _ => None,
        };
        if let Some(flags) = flags.map(|flags| flags as i32) {
            let link = fs::read_link(descriptor(tid, result))?;
            let metadata = fs::metadata(descriptor(tid, result))?;
            let (Ok(path), true) = (link.strip_prefix(&self.dir), metadata.is_file()) else {
                return Ok(Vec::new());
            };
            if flags & O_TMPFILE == O_TMPFILE {
                return Ok(unseen("O_TMPFILE"));
            }
            let (file, path) = (metadata.ino(), path.to_owned());
            let truncation = (flags & O_TRUNC != 0).then_some(Call::Resize { file, to: 0 });
            return Ok(Vec::from_iter(
                [Call::Open { file, path }].into_iter().chain(truncation),
            ));
        }
        let paths = paths::paths(tid, memory, number.cast_unsigned(), args);
        let paths = Vec::from_iter(paths.iter().map(|path| self.relative(Path::new(path))));
        let is_exchange = number == SYS_renameat2 && args[4] as u32 & !RENAME_NOREPLACE != 0;
        Ok(match (number, &paths[..]) {
            (_, [] | [None] | [None, None]) => Vec::new(),
            (SYS_mkdir | SYS_mkdirat, [Some(path)]) => vec![Call::Mkdir { path: path.clone() }],
            (SYS_rmdir | SYS_unlink | SYS_unlinkat, [Some(path)]) => {
                vec![Call::Remove { path: path.clone() }]
            }
            (SYS_truncate, [Some(path)]) => {
                let file = fs::metadata(self.dir.join(path))?.ino();
                vec![
                    Call::Open {
                        file,
                        path: path.clone(),
                    },
                    Call::Resize { file, to: args[1] },
                ]
            }
            (SYS_link | SYS_linkat, [Some(from), Some(to)]) => vec![Call::Link {
                from: from.clone(),
                to: to.clone(),
            }],
            (_, [Some(from), Some(to)]) if !is_exchange => vec![Call::Rename {
                from: from.clone(),
                to: to.clone(),
            }],
            (_, [_, _]) => unseen(
                "a rename or link that exchanges files, or crosses the data directory's border",
            ),
            _ => unseen("a symbolic link or a special file"),
        })
    }

    /// Whether a descriptor is on the file system of the recorded directory, as the thread sees it.
    fn shares_file_system(&self, tid: i32, fd: u64) -> io::Result<bool> {
        let link = descriptor(tid, fd);
        let dir = fs::metadata(format!("/proc/{tid}/root{}", self.dir.display()))?;
        // On overlayfs, a file's device number can differ from that of its directory.
        Ok(fs::metadata(&link)?.dev() == dir.dev() || fs::read_link(&link)?.starts_with(&self.dir))
    }

    /// The path within the recorded directory, if it is there.
    fn relative(&self, path: &Path) -> Option<PathBuf> {
        let resolved = path.parent()?.canonicalize().ok()?.join(path.file_name()?);
        Some(resolved.strip_prefix(&self.dir).ok()?.to_owned())
    }
}

#[allow(non_upper_case_globals)]
fn of_file(
    tid: i32,
    fd: u64,
    path: &Path,
    number: i64,
    args: &[u64; 6],
    result: u64,
) -> io::Result<Vec<Call>> {
    use libc::*;
    let metadata = fs::metadata(descriptor(tid, fd))?;
    let file = metadata.ino();
    let unseen = |how: &str| Call::Unseen {
        how: format!("{how} of {}", path.display()),
    };
    Ok(vec![match number {
        SYS_fsync | SYS_fdatasync if metadata.is_dir() => Call::SyncDirectory {
            path: path.to_owned(),
        },
        SYS_fsync | SYS_fdatasync => Call::Sync { file },
        SYS_ftruncate => Call::Resize { file, to: args[1] },
        SYS_fallocate => Call::Allocate {
            file,
            mode: args[1] as i32,
            at: args[2],
            len: args[3],
        },
        SYS_mmap => unseen("a writable shared mapping"),
        SYS_sendfile | SYS_splice | SYS_copy_file_range => unseen("a copy within the kernel"),
        _ if result == 0 => return Ok(Vec::new()),
        _ => {
            let mode = WriteMode::read(tid, fd, number, args)?;
            let at = match number {
                _ if mode.appends => metadata.len().saturating_sub(result),
                SYS_pwrite64 | SYS_pwritev | SYS_pwritev2 if args[3] != u64::MAX => args[3],
                _ => mode.position.saturating_sub(result),
            };
            let sync = mode.syncs.then_some(Call::SyncLastWrite { file });
            return Ok(Vec::from_iter(
                [Call::Write { file, at }].into_iter().chain(sync),
            ));
        }
    }])
}

/// How a call writes, by its own flags and those of its descriptor.
struct WriteMode {
    position: u64,
    appends: bool,
    syncs: bool,
}

impl WriteMode {
    fn read(tid: i32, fd: u64, number: i64, args: &[u64; 6]) -> io::Result<Self> {
        use libc::*;
        let info = fs::read_to_string(format!("/proc/{tid}/fdinfo/{}", fd as i32))?;
        let field = |name: &str, radix| {
            let text = info.lines().find_map(|line| line.strip_prefix(name));
            text.and_then(|text| u64::from_str_radix(text.trim(), radix).ok())
                .ok_or(io::ErrorKind::InvalidData)
        };
        let flags = field("flags:", 8)? as i32;
        let of_call = if number == SYS_pwritev2 {
            args[5] as i32
        } else {
            0
        };
        Ok(Self {
            position: field("pos:", 10)?,
            appends: of_call & RWF_APPEND != 0
                || flags & O_APPEND != 0 && of_call & RWF_NOAPPEND == 0,
            syncs: flags & O_DSYNC != 0 || of_call & (RWF_DSYNC | RWF_SYNC) != 0,
        })
    }
}

/// Whether a call syncs a regular file other than the log, which is the process's standard error.
fn syncs_data(tid: i32, fd: u64, path: &Path, number: i64, args: &[u64; 6]) -> io::Result<bool> {
    let is_sync = matches!(number, libc::SYS_fsync | libc::SYS_fdatasync);
    Ok(fs::read_link(descriptor(tid, 2))? != path
        && (is_sync || WriteMode::read(tid, fd, number, args)?.syncs)
        && fs::metadata(descriptor(tid, fd))?.is_file())
}

fn written_bytes(memory: &MemoryFile, number: i64, args: &[u64; 6], len: u64) -> Vec<u8> {
    if number == libc::SYS_write || number == libc::SYS_pwrite64 {
        return read_bytes(memory, args[1], len);
    }
    let mut data = Vec::new();
    for vector in (0..args[2]).map(|index| args[1] + 16 * index) {
        if let (Some(base), Some(size)) = (memory.word(vector), memory.word(vector + 8)) {
            data.extend(read_bytes(memory, base, size.min(len - data.len() as u64)));
        }
    }
    data
}
