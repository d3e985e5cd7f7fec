//! A stand-in for a build of etcd, for tests.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::{Subject, SubjectError, resolve};

/// A build that only parses its flags, and rejects those that match a shell pattern.
pub(crate) fn own_build(dir: &Path, rejected: &str) -> Result<Subject, SubjectError> {
    let script = include_str!("../../../install/testdata/fake-etcd.sh")
        .replace("VERSION", "3.8.0")
        .replace("REJECTED", rejected);
    let binary = dir.join("etcd");
    std::fs::write(&binary, script).unwrap();
    std::fs::set_permissions(&binary, std::fs::Permissions::from_mode(0o755)).unwrap();
    resolve(binary.to_str().unwrap(), &[], &mut |_| {})
}
