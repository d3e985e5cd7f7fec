//! Runs one member of the embedded store as a standalone binary, for tests: `store-member --name=… --data-dir=…`.

fn main() -> std::process::ExitCode {
    store::run(std::env::args_os().skip(1))
}
