//! Identifies the exact store binary that a plan runs on.

use std::collections::BTreeMap;

use checker::run::ApiArea;
use serde::{Deserialize, Serialize};

use crate::bugs::is_newer_than_known;

/// The exact binary that a plan runs on: its name, version and hash.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StorePin {
    /// The store's name, as passed to `--store`.
    pub spec: String,
    /// The etcd version that the binary reports or imitates. For a command, the declared version, if any.
    pub version: String,
    /// The SHA-256 of the binary, in hex.
    pub sha256: String,
    #[serde(default, skip_serializing_if = "StoreKind::is_etcd")]
    pub kind: StoreKind,
    /// Whether the store serves failpoints, as builds with gofail do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub points: bool,
    /// Whether the path in `spec` is a script or another program that starts etcd.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_wrapper: bool,
    /// The release of the etcd binary that the store's command runs or wraps, if any. Its known bugs apply too.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub wrapped_etcd: String,
    /// The feature gates that the binary lists, each with its default. Empty before etcd 3.6 and in plans before 1.16.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub gates: BTreeMap<String, bool>,
    /// The etcd features that the store lacks, named as in `--without`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without: Vec<String>,
    /// The store's name, if `spec` names a `cmd-file:` store file.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The path of the store file from which the command in `spec` was read, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub file: String,
    /// The store file's [`conforms`](super::file::StoreFile::conforms).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conforms: Vec<ApiArea>,
    /// The store file's [`errors`](super::file::StoreFile::errors).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub errors: BTreeMap<String, String>,
}

impl StorePin {
    /// Whether gauntlet starts etcd or the embedded store itself, so that the store cannot include a proxy in front of
    /// its members.
    pub fn is_started_directly(&self) -> bool {
        self.kind != StoreKind::Command && self.name.is_empty() && self.endpoints().is_none()
    }

    /// Whether the store is a binary of the user's, and so may differ from the release whose version it reports.
    pub fn is_own_build(&self) -> bool {
        let release = self.spec.trim_end_matches("+gofail").strip_prefix("etcd@");
        self.kind != StoreKind::Embedded && release != Some(&self.version)
    }

    /// Whether the store is an etcd whose internals may differ from those of the releases that gauntlet knows.
    pub fn is_unknown_build(&self) -> bool {
        self.kind == StoreKind::Etcd && self.is_own_build() || self.is_newer_than_known()
    }

    /// Whether the store is an etcd with a higher version than the releases that gauntlet knows of its branch.
    pub fn is_newer_than_known(&self) -> bool {
        let version = self.version.parse();
        self.kind == StoreKind::Etcd && version.is_ok_and(|version| is_newer_than_known(&version))
    }

    /// The areas of the API in which the store must respond exactly as etcd does.
    pub fn conforming_areas(&self) -> &[ApiArea] {
        if self.is_started_directly() {
            ApiArea::ALL
        } else {
            &self.conforms
        }
    }

    /// The prefix of a store's `spec` if the store is an already running cluster. The cluster's addresses follow it.
    pub const ENDPOINTS: &str = "endpoints:";

    /// The client URLs, if the store is a cluster that is already running.
    pub fn endpoints(&self) -> Option<&str> {
        self.spec.strip_prefix(Self::ENDPOINTS)
    }

    /// The name of a custom command's program: `kine`.
    pub fn program(&self) -> Option<String> {
        if !self.name.is_empty() {
            return Some(self.name.clone());
        }
        let words = shlex::split(self.spec.strip_prefix("cmd:")?)?;
        let name = words.first()?.rsplit('/').next()?;
        Some(name.to_owned())
    }

    /// The display name of a custom command's store: `kine 0.17.6`.
    pub fn called(&self) -> String {
        let name = self.program().unwrap_or_else(|| self.spec.clone());
        format!("{name} {}", self.version).trim_end().to_owned()
    }

    pub fn describe(&self) -> String {
        let Self { spec, version, .. } = self;
        match self.kind {
            StoreKind::Etcd => version.clone(),
            StoreKind::Embedded => format!("embedded store, as etcd {version}"),
            StoreKind::Command if version.is_empty() => spec.clone(),
            StoreKind::Command => format!("{spec}, said to be {version}"),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreKind {
    #[default]
    Etcd,
    Embedded,
    /// Any other store, started by a user's command.
    Command,
}

impl StoreKind {
    fn is_etcd(&self) -> bool {
        *self == Self::Etcd
    }
}
