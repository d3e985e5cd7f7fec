//! Traffic profiles that scenario files name.

use super::{Profile, Weights};

/// Names of the profiles, as in `traffic.profile`.
pub const PROFILES: [&str; 6] = [
    "default",
    "writes",
    "auth",
    "lists",
    "watches",
    "kubernetes",
];

/// Kubernetes resource types. The last one is attached to leases.
const TYPES: [&str; 5] = ["pods", "configmaps", "leases", "endpointslices", "events"];

/// The profile of this name.
///
/// - `default`: every operation, the weights of [`Weights::default`].
/// - `writes`: mostly puts and compare-and-sets; no leases, compactions or watches. For scenarios
///   that need entries in flight at a given moment.
/// - `auth`: the operations open to a user with permission on some prefixes; no leases, compactions or watches,
///   whose authorization depends on more than the user's prefixes.
/// - `lists`: mostly transactions that read lists and append to them, with a few other operations.
/// - `watches`: puts, deletes, transactions and compactions, with default watchers unless the scenario has its own.
/// - `kubernetes`: the Kubernetes API server's requests on several resource types, with watchers that act like its
///   caches unless the scenario has its own.
pub fn profile(name: &str) -> Option<Profile> {
    let weights = match name {
        "default" => Weights::default(),
        "writes" => Weights {
            get: 16,
            get_serializable: 4,
            list: 4,
            list_limit: 2,
            count: 1,
            put: 50,
            delete: 3,
            txn_cas: 12,
            txn_multi: 4,
            ..Weights::none()
        },
        "auth" => Weights {
            get: 14,
            get_serializable: 4,
            list: 4,
            count: 2,
            put: 50,
            delete: 4,
            txn_cas: 8,
            txn_multi: 4,
            ..Weights::none()
        },
        "lists" => Weights {
            get: 4,
            put: 8,
            delete: 1,
            txn_cas: 3,
            txn_multi: 2,
            list_append: 60,
            ..Weights::none()
        },
        "watches" => Weights {
            get: 8,
            list: 2,
            put: 50,
            delete: 12,
            delete_prefix: 1,
            txn_cas: 8,
            txn_multi: 12,
            compact: 1,
            watch: 3,
            ..Weights::none()
        },
        "kubernetes" => Weights {
            kube_create: 12,
            kube_update: 40,
            kube_delete: 10,
            kube_get: 14,
            kube_list: 5,
            kube_revision: 4,
            kube_count: 2,
            kube_event: 12,
            kube_compact: 1,
            ..Weights::none()
        },
        _ => return None,
    };
    let usual = Profile::default();
    let prefixes = match name {
        "kubernetes" => TYPES.map(|of| format!("/registry/{of}/default/")).into(),
        _ => usual.prefixes,
    };
    Some(Profile {
        name: name.into(),
        prefixes,
        weights,
        ..usual
    })
}
