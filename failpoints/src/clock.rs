//! Shifts the wall clock of one process, without root and without changing the machine's clock.
//!
//! Programs read the time through `clock_gettime` in the vDSO, a small library that the kernel maps into every process. Go's
//! runtime and the C libraries look that function up at startup. So before a process's first instruction, its private copy of the
//! vDSO gets a wrapper, and the function's symbols are pointed at that. The wrapper adds an offset to the real-time clocks, and
//! leaves all others alone. No instruction changes afterwards, only the offset, so no thread has to be stopped.
//!
//! `gettimeofday`, `time` and direct system calls keep the machine's time. A process that calls exec loses the wrapper.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use object::LittleEndian;
use object::elf::{FileHeader64, SHT_DYNSYM, Sym64};
use object::read::elf::{FileHeader as _, ProgramHeader as _, SectionHeader as _, Sym as _};
use procfs::process::{MMapPath, Process};

/// The wrapper and its offset are in this many bytes at the end of the vDSO.
const SPARE_BYTES: u64 = 96;
/// Where the offset is in those bytes. It is aligned, so that no thread reads half of a change.
const OFFSET_AT: u64 = SPARE_BYTES - 8;
/// The position of `st_value` in an ELF symbol.
const SYMBOL_VALUE_AT: u64 = 8;

/// The wall clock of a process that has the wrapper.
#[derive(Debug)]
pub struct WallClock {
    /// The memory that the process had when the wrapper was installed. It is empty after an exec or an exit.
    memory: File,
    offset_address: u64,
}

impl WallClock {
    /// Installs the wrapper in a process that has not executed an instruction yet.
    pub fn install(pid: i32) -> io::Result<Self> {
        let memory = File::options()
            .read(true)
            .write(true)
            .open(format!("/proc/{pid}/mem"))?;
        let vdso = find_vdso(pid)?;
        for (at, bytes) in patches(&read(&memory, &vdso)?)? {
            memory.write_all_at(&bytes, vdso.start + at)?;
        }
        let offset_address = vdso.end - SPARE_BYTES + OFFSET_AT;
        Ok(Self {
            memory,
            offset_address,
        })
    }

    /// Sets the difference from the machine's clock. Fails if the process has exited, or has executed another program.
    pub fn shift(&self, offset_ns: i64) -> io::Result<()> {
        self.memory
            .write_all_at(&offset_ns.to_le_bytes(), self.offset_address)
    }
}

/// Checks that this machine's vDSO can get the wrapper, and that the kernel allows such writes.
pub fn probe() -> io::Result<()> {
    let memory = File::options()
        .read(true)
        .write(true)
        .open("/proc/self/mem")?;
    let vdso = find_vdso(std::process::id().cast_signed())?;
    let image = read(&memory, &vdso)?;
    patches(&image)?;
    // Writing back the same byte changes nothing.
    memory.write_all_at(&image[..1], vdso.start)
}

fn find_vdso(pid: i32) -> io::Result<Range<u64>> {
    let maps = Process::new(pid)
        .and_then(|process| process.maps())
        .map_err(io::Error::other)?;
    let vdso = maps.iter().find(|map| map.pathname == MMapPath::Vdso);
    let (start, end) = vdso
        .ok_or_else(|| io::Error::other("the process has no vDSO"))?
        .address;
    Ok(start..end)
}

fn read(memory: &File, range: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut image = vec![0; (range.end - range.start) as usize];
    memory.read_exact_at(&mut image, range.start)?;
    Ok(image)
}

/// The bytes to write into a vDSO, with their positions.
fn patches(image: &[u8]) -> io::Result<Vec<(u64, Vec<u8>)>> {
    if !cfg!(target_arch = "x86_64") {
        return Err(io::Error::other("only x86-64 is supported"));
    }
    let (symbols, function, used) = find_function(image).map_err(io::Error::other)?;
    let spare = (image.len() as u64).saturating_sub(SPARE_BYTES);
    let Some(function) = function.filter(|_| used <= spare) else {
        return Err(io::Error::other(
            "the vDSO has no clock_gettime, or no room for a wrapper",
        ));
    };
    let redirect = |symbol| (symbol + SYMBOL_VALUE_AT, spare.to_le_bytes().to_vec());
    let wrapper = wrapper(function.cast_signed() - spare.cast_signed());
    Ok(std::iter::once((spare, wrapper))
        .chain(symbols.into_iter().map(redirect))
        .collect())
}

/// The positions of the symbols of `clock_gettime`, that of the function, and the end of the loaded segments.
fn find_function(image: &[u8]) -> object::Result<(Vec<u64>, Option<u64>, u64)> {
    let endian = LittleEndian;
    let header = FileHeader64::<LittleEndian>::parse(image)?;
    let sections = header.sections(endian, image)?;
    let table = sections.symbols(endian, image, SHT_DYNSYM)?;
    let start = sections.section(table.section())?.sh_offset(endian);
    let (mut symbols, mut function) = (Vec::new(), None);
    for (index, symbol) in table.iter().enumerate() {
        if matches!(
            table.symbol_name(endian, symbol)?,
            b"__vdso_clock_gettime" | b"clock_gettime"
        ) {
            symbols.push(start + (index * size_of::<Sym64<LittleEndian>>()) as u64);
            function = Some(symbol.st_value(endian));
        }
    }
    let segments = header.program_headers(endian, image)?.iter();
    let ends = segments.map(|segment| {
        segment
            .p_vaddr(endian)
            .saturating_add(segment.p_memsz(endian))
    });
    Ok((symbols, function, ends.max().unwrap_or(u64::MAX)))
}

/// The machine code of `clock_gettime(edi: clock, rsi: *timespec)`, followed by an offset of 0. `original` is the position
/// of the real function, relative to this code.
fn wrapper(original: i64) -> Vec<u8> {
    const BILLION: [u8; 4] = 1_000_000_000_u32.to_le_bytes();
    // Appends an instruction whose last operand is relative to its end.
    let relative = |code: &mut Vec<u8>, opcode: &[u8], target: i64| {
        code.extend(opcode);
        let distance = target - (code.len() + 4) as i64;
        code.extend((distance as i32).to_le_bytes());
    };
    let mut code = Vec::new();
    code.extend([0x85, 0xff]); // test edi, edi: CLOCK_REALTIME
    code.extend([0x74, 0x09]); // jz to the push
    code.extend([0x83, 0xff, 0x05]); // cmp edi, CLOCK_REALTIME_COARSE
    relative(&mut code, &[0x0f, 0x85], original); // jne original
    code.push(0x56); // push rsi
    relative(&mut code, &[0xe8], original); // call original
    code.push(0x5e); // pop rsi
    code.extend([0x85, 0xc0]); // test eax, eax
    code.extend([0x74, 0x01]); // jz over the ret
    code.push(0xc3); // ret
    code.extend([0x48, 0x69, 0x06].into_iter().chain(BILLION)); // imul rax, [rsi], BILLION
    code.extend([0x48, 0x03, 0x46, 0x08]); // add rax, [rsi + 8]
    relative(&mut code, &[0x48, 0x03, 0x05], OFFSET_AT.cast_signed()); // add rax, [offset]
    code.extend([0x31, 0xd2]); // xor edx, edx
    code.extend([0xb9].into_iter().chain(BILLION)); // mov ecx, BILLION
    code.extend([0x48, 0xf7, 0xf1]); // div rcx
    code.extend([0x48, 0x89, 0x06]); // mov [rsi], rax
    code.extend([0x48, 0x89, 0x56, 0x08]); // mov [rsi + 8], rdx
    code.extend([0x31, 0xc0]); // xor eax, eax
    code.push(0xc3); // ret
    code.resize(SPARE_BYTES as usize, 0);
    code
}
