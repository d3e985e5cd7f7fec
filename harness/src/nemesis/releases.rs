//! Steps that upgrade or downgrade members.

use std::time::{Duration, Instant};

use anyhow::bail;
use checker::history::MaintenanceRequest::{DowngradeCancel, DowngradeEnable, DowngradeValidate};
use checker::history::{MaintenanceRequest, Purpose, Request};
use semver::Version;

use super::{Nemesis, STEP_LIMIT};

/// Pause between two looks at a member.
const LOOK: Duration = Duration::from_millis(100);

/// How long a leader may take to notice that members' versions have changed. etcd looks every 4 to 5
/// seconds, and not before it knows the versions of all.
const VERSION_LIMIT: Duration = Duration::from_secs(30);

/// A member says that its data are ready for the older release before they are on its disk: etcd writes its
/// database every 100 ms (`docs/findings/downgrade.md`). So long after it they are, on a busy machine too.
const COMMITTED: Duration = Duration::from_secs(1);

/// Before it, no release gives its data the form of the one before.
const OLDEST_THAT_GOES_BACK: Version = Version::new(3, 6, 0);

/// What a member logs when it learns the cluster's version.
const KNOWS: [&str; 3] = [
    "set initial cluster version",
    "set cluster version from store",
    "updated cluster version",
];

impl Nemesis {
    /// Asks for the downgrade that members need before they run this store, and waits until the data
    /// of each are ready for it.
    pub(super) async fn downgrade(&self, store: &str) -> anyhow::Result<String> {
        let cluster = self.admin.cluster();
        let to = minor(&cluster.release_of(store)?);
        if to >= minor(&cluster.release().await?) {
            return Ok(format!("{store} is not older"));
        }
        self.downgrade_to(&to).await?;
        tokio::time::sleep(COMMITTED).await;
        Ok(format!("members may run {}.{}", to.major, to.minor))
    }

    /// Asks for a downgrade to the minor release before, and takes it back once the data are ready for that.
    pub(super) async fn cancel_downgrade(&self) -> anyhow::Result<String> {
        let release = minor(&self.admin.cluster().release().await?);
        if release < OLDEST_THAT_GOES_BACK {
            return Ok(format!("etcd {release} does not go back"));
        }
        let to = Version::new(release.major, release.minor - 1, 0);
        self.downgrade_to(&to).await?;
        self.ask_downgrade(DowngradeCancel, api::errors::is_no_downgrade)
            .await?;
        Ok(format!("not to {}.{}", to.major, to.minor))
    }

    async fn downgrade_to(&self, to: &Version) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        let version = format!("{}.{}", to.major, to.minor);
        let (validate, enable) = (version.clone(), version.clone());
        let validate = DowngradeValidate { version: validate };
        self.ask_downgrade(validate, |_, _| false).await?;
        let enable = DowngradeEnable { version: enable };
        self.ask_downgrade(enable, api::errors::is_downgrade_in_progress)
            .await?;
        let start = Instant::now();
        for member in cluster.names().await {
            loop {
                let status = self.admin.status(Purpose::Nemesis, 0, &member).await?;
                let storage = status.map_or_else(String::new, |status| status.storage_version);
                if storage == to.to_string() {
                    break;
                }
                if start.elapsed() > VERSION_LIMIT {
                    bail!("{member} has its data in the form of {storage:?}, and not of {to}");
                }
                tokio::time::sleep(LOOK).await;
            }
        }
        Ok(())
    }

    async fn ask_downgrade(
        &self,
        request: MaintenanceRequest,
        done: fn(i32, &str) -> bool,
    ) -> anyhow::Result<()> {
        let request = Request::Maintenance(request);
        let admin = &self.admin;
        admin
            .insist_or_find_done(Purpose::Nemesis, request, STEP_LIMIT, None, done)
            .await?;
        Ok(())
    }

    /// Waits until every member knows that the cluster is of the release that they run, and that no
    /// downgrade is under way: until then a member of the next release may not join, or none at all.
    pub(super) async fn wait_cluster_version(&self) -> anyhow::Result<String> {
        let cluster = self.admin.cluster();
        let release = cluster.release().await?;
        let version = format!("{}.{}", release.major, release.minor);
        let signs = ["to", "cluster-version"].map(|field| format!("\"{field}\":\"{version}\""));
        let start = Instant::now();
        for member in cluster.names().await {
            let mut tail = cluster.log_tail(&member).await?;
            let mut known = false;
            loop {
                tail.each_line(|line| {
                    if KNOWS.iter().any(|text| line.contains(text)) {
                        known = signs.iter().any(|sign| line.contains(sign));
                    }
                })?;
                let status = self.admin.status(Purpose::Nemesis, 0, &member).await?;
                if known && status.is_some_and(|status| status.downgrade_to.is_empty()) {
                    break;
                }
                if start.elapsed() > VERSION_LIMIT {
                    bail!("{member} does not take the cluster for one of {version}");
                }
                tokio::time::sleep(LOOK).await;
            }
        }
        Ok(format!("the cluster is of {version}"))
    }
}

/// The release without its patch, as etcd writes versions of clusters and data.
fn minor(release: &Version) -> Version {
    Version::new(release.major, release.minor, 0)
}
