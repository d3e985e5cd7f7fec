//! The `survey` step: records what a member responds and exports, in a form that is equal in two runs of one build.
//!
//! A survey judges nothing. A comparison of two builds reads the values of both as [`Surveyed`]. Requests that can change the store
//! are also recorded in the history, and are checked like any client's.

mod calls;
mod endpoints;
mod exchange;
mod facts;
mod files;
mod metrics;
mod normalise;
mod requests;
mod shutdown;

use std::time::{Duration, Instant};

use anyhow::ensure;
use checker::history::{Purpose, StatusResponse};
use client::calls::Call;
use client::connect::HttpClient;
use client::rpc::{Session, Until};
use futures_util::future::BoxFuture;
use scenarios::plan::SurveyScope;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use self::exchange::UnknownOutcome;
pub(crate) use self::facts::FILE;
use self::facts::Observation;
pub use self::facts::{Fact, Surveyed, read};
use self::normalise::StableNames;
use crate::workload::admin::Admin;

/// Longer than etcd's own request timeout.
const RESPONSE_LIMIT: Duration = Duration::from_secs(10);
/// How long a member may take to reach a steady state. Its state is then recorded as it is.
const SETTLE_LIMIT: Duration = Duration::from_secs(6);
const POLL: Duration = Duration::from_millis(50);

/// Without a quorum, a request is blocked if it is pending after this delay and after several later Status requests.
const BLOCKED_DELAY: Duration = Duration::from_millis(400);
/// Without a quorum, a member does not serve if it does not respond to Status within this time.
const SERVING_LIMIT: Duration = Duration::from_secs(1);

const NO_RESPONSE: &str = "no response";
const CONNECTION_FAILED: &str = "the connection failed";

/// An election changes responses and metrics, so the survey is discarded.
#[derive(Debug, thiserror::Error)]
#[error("an election interrupted the survey")]
struct Election;

/// The survey of one member in one state.
struct Survey<'a> {
    admin: &'a Admin,
    member: &'a str,
    id: u64,
    peer_url: String,
    /// The start of every context: the member and its state.
    context: String,
    is_voter: bool,
    has_quorum: bool,
    has_cluster_version: bool,
    /// The highest revision that the member has returned.
    revision: i64,
    names: StableNames,
    /// Has no token.
    session: Session,
    http: HttpClient,
}

/// Surveys a member, and returns a description for the step's record. [`SurveyScope::Shutdown`] leaves the member down.
pub(crate) fn run<'a>(
    admin: &'a Admin,
    member: &'a str,
    state: &'a str,
    scope: SurveyScope,
) -> BoxFuture<'a, anyhow::Result<String>> {
    Box::pin(async move {
        let cluster = admin.cluster();
        ensure!(
            cluster.roster().is_running(member).await,
            "{member} is down: restart it first"
        );
        ensure!(
            !cluster.roster().is_paused(member).await,
            "{member} is paused: resume it first"
        );
        let mut survey = Survey::new(admin, member, state).await?;
        let mut observed = Vec::new();
        let gap = match survey.observe(scope, &mut observed).await {
            Ok(()) => None,
            Err(error) if error.is::<UnknownOutcome>() || error.is::<Election>() => {
                Some(error.to_string())
            }
            Err(error) => return Err(error),
        };
        let remark = String::from_iter(gap.iter().map(|gap| format!(", until {gap}")));
        let count: usize = observed
            .iter()
            .map(|observation| observation.values.len())
            .sum();
        facts::append(&cluster.options().dir, &survey.context, observed, gap)?;
        Ok(format!(
            "recorded {count} values of {}{remark}",
            survey.context
        ))
    })
}

impl<'a> Survey<'a> {
    async fn new(admin: &'a Admin, member: &'a str, state: &str) -> anyhow::Result<Self> {
        let cluster = admin.cluster();
        let mut names = StableNames::default();
        for name in cluster.roster().names_with_removed().await {
            let id = cluster.roster().id(&name).await;
            if id != 0 {
                names.add(id, &name);
                names.add(format!("{id:x}"), &name);
            }
            names.add(
                cluster.roster().peer_port(&name).await,
                format!("{name}-peer"),
            );
            let listeners = cluster.roster().listeners(&name).await?.into_iter();
            let endpoints = listeners.map(|listener| (listener.label, listener.endpoint));
            for (label, endpoint) in
                endpoints.chain([("client", cluster.roster().client_endpoint(&name).await?)])
            {
                names.add(
                    endpoint.address.rsplit(':').next().unwrap_or_default(),
                    format!("{name}-{label}"),
                );
            }
        }
        let voters = cluster.roster().voters().await;
        Ok(Self {
            admin,
            member,
            id: cluster.roster().id(member).await,
            peer_url: cluster.roster().peer_url(member).await,
            context: format!("{member} {state}"),
            is_voter: voters.iter().any(|voter| voter == member),
            has_quorum: 2 * cluster.roster().serving().await.len() > voters.len()
                && !cluster.roster().is_cut_off(member).await,
            has_cluster_version: false,
            revision: 0,
            names,
            session: Session::new(&cluster.roster().endpoint(member).await?)?,
            http: HttpClient::new(&cluster.roster().http_endpoint(member).await?)?,
        })
    }

    async fn observe(
        &mut self,
        scope: SurveyScope,
        observed: &mut Vec<Observation>,
    ) -> anyhow::Result<()> {
        if scope == SurveyScope::Shutdown {
            return self.observe_shutdown(observed).await;
        }
        if !self.has_quorum {
            return self.observe_without_quorum(observed).await;
        }
        self.learn_versions().await;
        let before = self.status().await?;
        if before
            .as_ref()
            .is_some_and(|status| status.leader == self.id)
        {
            self.context.insert_str(0, "the leader ");
        }
        let result = if scope == SurveyScope::Compaction {
            self.observe_compaction()
                .await
                .map(|found| observed.extend(found))
        } else {
            self.observe_with_quorum(scope == SurveyScope::All, observed)
                .await
        };
        let leadership = |status: StatusResponse| (status.leader, status.header.raft_term);
        if before.map(leadership) != self.status().await?.map(leadership) {
            observed.clear();
            if result
                .as_ref()
                .err()
                .is_none_or(anyhow::Error::is::<UnknownOutcome>)
            {
                return Err(Election.into());
            }
        }
        result
    }

    async fn observe_with_quorum(
        &mut self,
        writes: bool,
        observed: &mut Vec<Observation>,
    ) -> anyhow::Result<()> {
        let before = self.scrape().await;
        observed.extend(
            before
                .iter()
                .map(|scrape| self.observation("in its metrics", scrape.values())),
        );
        self.observe_calls(writes, observed).await?;
        observed.extend(self.observe_listeners().await?);
        observed.extend(self.observe_pages().await?);
        if let (Some(before), Some(after)) = (before, self.scrape().await) {
            observed.push(self.observation("in its metrics after the requests", after.values()));
            observed.push(self.observation(
                "as the increase during the requests (absent if there is none)",
                after.increases(&before),
            ));
        }
        observed.push(self.observe_files().await?);
        Ok(())
    }

    async fn observe_without_quorum(
        &mut self,
        observed: &mut Vec<Observation>,
    ) -> anyhow::Result<()> {
        if self.responds().await {
            let start = Instant::now();
            while start.elapsed() < SETTLE_LIMIT
                && self
                    .status()
                    .await?
                    .is_some_and(|status| status.leader != 0)
            {
                sleep(POLL).await;
            }
            self.learn_versions().await;
            let scrape = self.scrape().await;
            observed
                .extend(scrape.map(|scrape| self.observation("in its metrics", scrape.values())));
            let (reads, pages) =
                tokio::try_join!(self.observe_concurrent_reads(), self.observe_pages())?;
            observed.extend(reads.into_iter().chain(pages));
        }
        observed.extend(self.observe_listeners().await?);
        observed.push(self.observe_files().await?);
        Ok(())
    }

    async fn observe_files(&self) -> anyhow::Result<Observation> {
        let dir = self
            .admin
            .cluster()
            .storage()
            .visible_data_dir(self.member)
            .await?;
        Ok(self.observation("in its data directory", files::list(&dir)))
    }

    fn observation(&self, detail: &str, values: facts::Values) -> Observation {
        Observation {
            context: format!("{}, {detail}", self.context),
            values,
        }
    }

    /// Requests the member's status, and learns its revision and its cluster's ID.
    async fn status(&mut self) -> anyhow::Result<Option<StatusResponse>> {
        let status = self.admin.status(Purpose::Watchdog, 0, self.member).await?;
        if let Some(status) = &status {
            self.revision = status.header.revision;
            self.names
                .add(format!("{:x}", status.header.cluster_id), "CLUSTER");
        }
        Ok(status)
    }

    /// Names the member's version, and waits until the cluster and the storage have adopted it.
    async fn learn_versions(&mut self) {
        let start = Instant::now();
        while let Some(page) = self.get("/version").await {
            let json: Value = serde_json::from_str(&page).unwrap_or_default();
            let Some(Ok(version)) = json["etcdserver"].as_str().map(semver::Version::parse) else {
                return;
            };
            let minor = format!("{}.{}", version.major, version.minor);
            let first = format!("{minor}.0");
            self.has_cluster_version = json["etcdcluster"] == *first;
            let is_settled = self.has_cluster_version
                && json.get("storage").is_none_or(|storage| *storage == *first);
            for word in [version.to_string(), minor, first] {
                self.names.add(word, "VERSION");
            }
            if is_settled || start.elapsed() > SETTLE_LIMIT {
                return;
            }
            sleep(POLL).await;
        }
    }

    /// Whether Status returns in time, even with an error.
    async fn responds(&self) -> bool {
        let path = Call::Status.path();
        timeout(
            SERVING_LIMIT,
            self.session.exchange(&path, Vec::new(), Until::End),
        )
        .await
        .is_ok()
    }

    /// Waits for a request, or returns `None` if it is blocked. The wait grows with the load of the machine.
    async fn unless_blocked<T>(&self, request: impl Future<Output = T>) -> Option<T> {
        let limit = async {
            sleep(if self.has_quorum {
                RESPONSE_LIMIT
            } else {
                BLOCKED_DELAY
            })
            .await;
            for _ in 0..3 {
                if !self.responds().await {
                    break;
                }
                sleep(POLL).await;
            }
        };
        tokio::select! {
            biased;
            response = request => Some(response),
            () = limit => None,
        }
    }
}
