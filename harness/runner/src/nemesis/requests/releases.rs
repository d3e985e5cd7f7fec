//! Steps that upgrade or downgrade members.

use std::time::{Duration, Instant};

use anyhow::bail;
use checker::history::MaintenanceRequest::{DowngradeCancel, DowngradeEnable, DowngradeValidate};
use checker::history::{MaintenanceRequest, Purpose, Request};
use scenarios::plan::StoreKind;
use semver::Version;

use crate::nemesis::STEP_LIMIT;
use crate::workload::admin::Admin;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time limit for the leader to notice that members' versions have changed. etcd checks every 4 to 5 seconds, and
/// only once it knows every member's version.
const VERSION_LIMIT: Duration = Duration::from_secs(30);

/// How long to wait after a member reports the downgraded storage version. It reports the version before it is on disk,
/// because etcd commits its backend every 100 ms (`docs/findings/downgrade.md`). This delay is enough even on a busy
/// machine.
const COMMIT_DELAY: Duration = Duration::from_secs(1);

/// The first release that supports downgrades. Older ones cannot migrate their storage to the previous schema.
const FIRST_WITH_DOWNGRADE: Version = Version::new(3, 6, 0);

/// The messages that a member logs when it learns the cluster version.
const CLUSTER_VERSION_MESSAGES: [&str; 3] = [
    "set initial cluster version",
    "set cluster version from store",
    "updated cluster version",
];

/// Enables a downgrade to the version of `store`, and waits until each member has migrated its storage.
pub(in crate::nemesis) async fn downgrade(admin: &Admin, store: &str) -> anyhow::Result<String> {
    let cluster = admin.cluster();
    let to = minor(&cluster.roster().release_of(store)?);
    if to >= minor(&cluster.roster().release().await?) {
        return Ok(format!("{store} is not older"));
    }
    downgrade_to(admin, &to).await?;
    tokio::time::sleep(COMMIT_DELAY).await;
    Ok(format!("downgrade to {}.{} enabled", to.major, to.minor))
}

/// Enables a downgrade to the previous minor release, and cancels it once the storage is migrated.
pub(in crate::nemesis) async fn cancel_downgrade(admin: &Admin) -> anyhow::Result<String> {
    let release = minor(&admin.cluster().roster().release().await?);
    if release < FIRST_WITH_DOWNGRADE {
        return Ok(format!("etcd {release} does not support downgrades"));
    }
    let to = Version::new(release.major, release.minor - 1, 0);
    downgrade_to(admin, &to).await?;
    ask_downgrade(admin, DowngradeCancel, api::errors::is_no_downgrade).await?;
    Ok(format!("not to {}.{}", to.major, to.minor))
}

async fn downgrade_to(admin: &Admin, to: &Version) -> anyhow::Result<()> {
    let cluster = admin.cluster();
    let version = format!("{}.{}", to.major, to.minor);
    let (validate, enable) = (version.clone(), version.clone());
    let validate = DowngradeValidate { version: validate };
    ask_downgrade(admin, validate, |_, _| false).await?;
    let enable = DowngradeEnable { version: enable };
    ask_downgrade(admin, enable, api::errors::is_downgrade_in_progress).await?;
    let start = Instant::now();
    for member in cluster.roster().names().await {
        loop {
            let status = admin.status(Purpose::Nemesis, 0, &member).await?;
            let storage = status.map_or_else(String::new, |status| status.storage_version);
            if storage == to.to_string() {
                break;
            }
            cluster.host().ensure_alive(&member).await?;
            if start.elapsed() > VERSION_LIMIT {
                bail!(
                    "{member} still has storage version {storage:?}, {VERSION_LIMIT:?} after the downgrade to {to} was enabled"
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn ask_downgrade(
    admin: &Admin,
    request: MaintenanceRequest,
    done: fn(i32, &str) -> bool,
) -> anyhow::Result<()> {
    let request = Request::Maintenance(request);
    admin
        .insist_or_find_done(Purpose::Nemesis, request, STEP_LIMIT, None, done)
        .await?;
    Ok(())
}

/// Waits until every member knows that the cluster version matches the release they run, and that no downgrade is
/// in progress. Until then, a member of the next release, or any new member, may be unable to join. Members that
/// have a storage version must also have migrated to it, or else a downgrade would skip its check of the WAL.
pub(in crate::nemesis) async fn wait_cluster_version(admin: &Admin) -> anyhow::Result<String> {
    let cluster = admin.cluster();
    let release = cluster.roster().release().await?;
    let version = format!("{}.{}", release.major, release.minor);
    let signs = ["to", "cluster-version"].map(|field| format!("\"{field}\":\"{version}\""));
    let has_storage_version = minor(&release) >= FIRST_WITH_DOWNGRADE
        && cluster.options().store.kind != StoreKind::Embedded;
    let storage_version = minor(&release).to_string();
    let start = Instant::now();
    for member in cluster.roster().names().await {
        let mut tail = cluster.host().log_tail(&member).await?;
        let mut known = false;
        loop {
            tail.each_line(|line| {
                if CLUSTER_VERSION_MESSAGES
                    .iter()
                    .any(|text| line.contains(text))
                {
                    known = signs.iter().any(|sign| line.contains(sign));
                }
            })?;
            let status = admin.status(Purpose::Nemesis, 0, &member).await?;
            let status = status.filter(|status| known && status.downgrade_to.is_empty());
            let missing = match status {
                None => "cluster",
                Some(status)
                    if has_storage_version && status.storage_version != storage_version =>
                {
                    "storage"
                }
                Some(_) => break,
            };
            cluster.host().ensure_alive(&member).await?;
            if start.elapsed() > VERSION_LIMIT {
                bail!("{member} did not report {missing} version {version}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(format!("the cluster version is {version}"))
}

/// Sets the patch number to 0, as in etcd's cluster and storage versions.
fn minor(release: &Version) -> Version {
    Version::new(release.major, release.minor, 0)
}
