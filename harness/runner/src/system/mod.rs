//! The interface to the operating system that all commands share: the terminal, signals, output files and the
//! machine's capacity.

pub(crate) mod capacity;
pub mod console;
#[doc(hidden)]
pub mod deadline;
pub mod output;
pub mod signals;
pub mod size;
pub mod usage;

pub fn runtime(workers: usize) -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .enable_all()
        .build()
}
