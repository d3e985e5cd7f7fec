//! Stops a build for any system but Linux with one message. `compile_error!` would be followed by hundreds of others.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        println!(
            "cargo::error=gauntlet needs Linux, so use its container on this system: \
             `docker build -f Containerfile -t gauntlet .` (see docs/install.md)."
        );
    }
}
