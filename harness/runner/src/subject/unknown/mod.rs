//! Lists the feature gates, RPCs, fields and failpoints of a build that gauntlet does not know.

mod api_diff;
mod descriptors;

use prost::Message as _;
use prost_reflect::prost_types::FileDescriptorSet;
use reports::suite::{PartKind, UnknownPart};
use scenarios::plan::STAGES;

use super::Subject;
use crate::cluster::failpoints_of;

/// The failpoints of the known releases that are not stages.
const OTHER_FAILPOINTS: [&str; 20] = [
    "afterIsMemberExist",
    "applyAfterOpenSnapshot",
    "beforeApplyOneEntryNormal",
    "beforeCheckpointInLeaseRenew",
    "beforeLookupWhenForwardLeaseTimeToLive",
    "beforeLookupWhenLeaseTimeToLive",
    "beforePublishing",
    "beforeRangeStreamChunk",
    "beforeServeHTTPLeaseRenew",
    "compactAfterAcquiredBatchTxLock",
    "defragOpenFileError",
    "defragdbFail",
    "raftBeforeAdvance",
    "raftBeforeSaveWaitWalSync",
    "raftBeforeWALSaveSnaphot",
    "raftDropHeartbeat",
    "snapDBDirSyncError",
    "snapDBRenameBeforeDirSync",
    "walAfterSync",
    "walBeforeSync",
];

impl Subject {
    /// What this build has that gauntlet does not know, all as untested. A part that cannot be read is omitted.
    pub fn unknown_parts(&self) -> Vec<UnknownPart> {
        if !self.pin.is_unknown_build() {
            return Vec::new();
        }
        let gates = self.unknown_gates();
        let mut parts: Vec<_> = gates
            .map(|name| UnknownPart::new(PartKind::Gate, name))
            .collect();
        let binary = std::fs::read(&self.program.binary).unwrap_or_default();
        let known = FileDescriptorSet::decode(api::pb::DESCRIPTORS).unwrap_or_default();
        parts.extend(api_diff::unknown_parts(
            &descriptors::embedded_in(&binary),
            &known.file,
        ));
        for name in failpoints_of(&self.pin, &self.program.binary) {
            let is_stage = STAGES.iter().any(|stage| stage.point == name);
            if !is_stage && !OTHER_FAILPOINTS.contains(&name.as_str()) {
                parts.push(UnknownPart::new(PartKind::Failpoint, &name));
            }
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subject::fixture::own_build;
    use crate::subject::resolve;

    #[test]
    fn a_script_has_only_the_gates_of_its_help() {
        let dir = tempfile::tempdir().unwrap();
        let parts = own_build(dir.path(), "--none").unwrap().unknown_parts();
        let gates = ["Gone", "NewAlpha", "NewBeta"];
        assert_eq!(
            parts,
            gates.map(|name| UnknownPart::new(PartKind::Gate, name))
        );
    }

    #[test]
    #[ignore = "needs etcd"]
    fn a_known_release_has_nothing_new_even_if_it_is_passed_by_path() {
        let known = FileDescriptorSet::decode(api::pb::DESCRIPTORS)
            .unwrap()
            .file;
        for spec in ["etcd@3.5.5", "etcd@3.7.5"] {
            let path = resolve(spec, &[], &mut |_| {}).unwrap().program.binary;
            let build = resolve(path.to_str().unwrap(), &[], &mut |_| {}).unwrap();
            assert_eq!(build.unknown_parts(), [], "{spec}");

            let mut fewer = known.clone();
            for message in fewer.iter_mut().flat_map(|file| &mut file.message_type) {
                message.field.retain(|field| field.name() != "ignore_lease");
            }
            let files = descriptors::embedded_in(&std::fs::read(path).unwrap());
            let field = UnknownPart::new(PartKind::Field, "PutRequest.ignore_lease");
            assert_eq!(api_diff::unknown_parts(&files, &fewer), [field], "{spec}");
        }
    }
}
