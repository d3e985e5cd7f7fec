//! The interface to the operating system that all commands share: the terminal, signals, output files and the
//! machine's capacity.

pub(crate) mod capability;
pub(crate) mod capacity;
pub mod console;
pub mod deadline;
pub mod output;
pub mod signals;
pub mod size;
pub mod usage;

use failpoints::process::ProcessorMeter;

pub fn runtime(workers: usize) -> std::io::Result<tokio::runtime::Runtime> {
    let meter = ProcessorMeter::current();
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .on_thread_start(move || meter.enter())
        .on_thread_stop(ProcessorMeter::leave)
        .enable_all()
        .build()
}
