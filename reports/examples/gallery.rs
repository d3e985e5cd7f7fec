//! Writes the reports of synthetic runs for visual review: `cargo run --release -p gauntlet-reports
//! --example gallery -- DIRECTORY`.

#[path = "../tests/synthetic/mod.rs"]
mod synthetic;

use std::path::PathBuf;
use std::time::Instant;

fn main() -> std::io::Result<()> {
    let target = PathBuf::from(std::env::args().nth(1).unwrap_or_else(|| "gallery".into()));
    std::fs::create_dir_all(&target)?;
    let runs = [
        ("violated", synthetic::defrag_crash()),
        ("holds", synthetic::holds()),
        ("partial", synthetic::partial()),
        ("hostile", synthetic::hostile()),
        ("ten-thousand", synthetic::long(10_000)),
        ("million", synthetic::long(1_000_000)),
    ];
    for (name, made) in runs {
        let text = made.text();
        let began = Instant::now();
        let page = made.html();
        println!(
            "{name}: {} records, {} bytes of page, made in {:.0?}",
            made.recorded.history.list.len(),
            page.len(),
            began.elapsed()
        );
        std::fs::write(target.join(format!("{name}.html")), page)?;
        std::fs::write(target.join(format!("{name}.txt")), text)?;
    }
    Ok(())
}
