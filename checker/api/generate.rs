//! Compiles `proto/` of `api` and `store` into their `generated/`. The result is committed, so that a build needs no
//! protocol compiler. An argument names another directory to write below; `.ci/run` compares that with the repository.
//!
//! `cargo run -p gauntlet-api --no-default-features --features generate`

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const API_FILES: [&str; 5] = [
    "etcd.proto",
    "lock.proto",
    "election.proto",
    "health.proto",
    "storage.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    let root = PathBuf::from(std::env::args_os().nth(1).unwrap_or(REPOSITORY.into()));
    let descriptors = generate("checker/api", &API_FILES, &root)?;
    fs::write(
        root.join("checker/api/generated/descriptors.bin"),
        descriptors,
    )?;
    generate("harness/store", &["peer.proto"], &root)?;
    Ok(())
}

/// Writes a crate's messages, clients and servers, and returns the encoded descriptors.
fn generate(package: &str, files: &[&str], root: &Path) -> Result<Vec<u8>, Box<dyn Error>> {
    let mut compiler = protox::Compiler::new([Path::new(REPOSITORY).join(package).join("proto")])?;
    compiler.include_imports(true).open_files(files)?;
    let out = root.join(package).join("generated");
    fs::create_dir_all(&out)?;
    tonic_prost_build::configure()
        .out_dir(out)
        .compile_fds(compiler.file_descriptor_set())?;
    Ok(compiler.encode_file_descriptor_set())
}
