//! Steps that state how the store must behave: `request` and `expect`.

use std::fmt;

use semver::Version;
use serde::{Deserialize, Serialize};

use super::Target;
use crate::custom_call::CustomCall;
use crate::draw::{HOUR, MS, SECOND};
use crate::fields::Fields;
use crate::stores::Feature;

/// Defines [`Rpc`]. Each row has a variant, its name in scenario files, and the features that it needs.
macro_rules! rpcs {
    ($($variant:ident $name:literal $($feature:ident)|*;)*) => {
        /// A request that a `request` step can send.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Rpc { $(#[serde(rename = $name)] $variant,)* }

        impl Rpc {
            /// Every request, with its name in scenario files.
            pub const ALL: &[(&str, Self)] = &[$(($name, Self::$variant),)*];

            /// The name in scenario files.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            pub(crate) fn needs(self) -> &'static [Feature] {
                match self { $(Self::$variant => &[$(Feature::$feature),*],)* }
            }
        }
    };
}

rpcs! {
    Get "get";
    GetFirstRevision "get_first_revision" Compact;
    Put "put";
    PutLarge "put_large";
    Delete "delete" DeleteRange;
    TxnPut "txn_put" Txn;
    TxnLarge "txn_large" Txn;
    TxnDuplicate "txn_duplicate" Txn | Validation;
    Compact "compact" Compact;
    LeaseGrant "lease_grant" Lease;
    MemberList "member_list" Membership;
    MemberAdd "member_add" Membership | Clusters;
    MemberAddDuplicate "member_add_duplicate" Membership | Clusters;
    LearnerAdd "learner_add" Membership | Learner;
    MemberPromote "member_promote" Membership | Learner;
    MemberRemove "member_remove" Membership;
    MemberUpdate "member_update" Membership;
    MemberUpdateDuplicate "member_update_duplicate" Membership;
    MoveLeader "move_leader" MoveLeader;
    Status "status";
    Defragment "defragment" Defragment;
    Hash "hash" HashKv;
    HashKv "hash_kv" HashKv;
    Snapshot "snapshot" Snapshot;
    AlarmList "alarm_list" Alarm;
    AlarmRaise "alarm_raise" Alarm;
    AlarmClear "alarm_clear" Alarm;
    DowngradeValidate "downgrade_validate";
    AuthEnable "auth_enable" Auth;
    AuthDisable "auth_disable" Auth;
    UserAdd "user_add" Auth;
    UserGet "user_get" Auth;
    UserList "user_list" Auth;
    UserChangePassword "user_change_password" Auth;
    UserGrantRole "user_grant_role" Auth;
    UserRevokeRole "user_revoke_role" Auth;
    UserDelete "user_delete" Auth;
    RoleAdd "role_add" Auth;
    RoleGet "role_get" Auth;
    RoleList "role_list" Auth;
    RoleGrantPermission "role_grant_permission" Auth;
    RoleRevokePermission "role_revoke_permission" Auth;
    RoleDelete "role_delete" Auth;
}

/// Sends requests that must succeed, or must be rejected.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RequestStep {
    pub target: Target,
    /// The requests, in order.
    pub send: Vec<Rpc>,
    /// A request with the user's own content, instead of `send`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub call: Option<CustomCall>,
    /// For how long each request is repeated and must not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_success_ms: Option<u64>,
    /// The user to log in as, or `""` for no login. The default is root if auth is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The member that membership requests and `move_leader` refer to. The default is a learner, or else an unknown ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub of: Option<Target>,
    /// Text that the error must contain. If `None`, the requests must succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejected: Option<String>,
    /// How long each request is repeated until it has the expected result.
    pub within_ms: u64,
    #[serde(default, skip_serializing_if = "FirstReleases::is_all")]
    pub since: FirstReleases,
}

impl RequestStep {
    pub(super) fn needs_success_at_once(&self) -> bool {
        self.rejected.is_none() && self.no_success_ms.is_none() && self.within_ms == 0
    }

    pub(super) fn read(f: &mut Fields<'_, '_>) -> Self {
        let target = f.target();
        let call = CustomCall::read(f);
        let send = if call.is_some() {
            f.take("send")
        } else {
            f.require(
                "send",
                "an array of requests, such as [\"put\"]; or set \"call\"",
            )
        };
        let send = send.map(|field| match field.text() {
            Some(name) => {
                field.problem(format!("this must be an array; write send = [{name:?}]"));
                Vec::new()
            }
            None => field.known(&field.strings(), "request", Rpc::ALL),
        });
        let step = Self {
            target,
            send: send.unwrap_or_default(),
            call,
            no_success_ms: f
                .take("no_success")
                .map(|_| f.millis("no_success", 100 * MS..=HOUR, SECOND)),
            user: f.optional("user"),
            of: f.optional_target("of"),
            rejected: f.optional("rejected"),
            within_ms: f.millis("within", 0..=HOUR, 0),
            since: FirstReleases::read(f),
        };
        let names_member = |rpc: &Rpc| {
            use Rpc::{
                MemberPromote, MemberRemove, MemberUpdate, MemberUpdateDuplicate, MoveLeader,
            };
            matches!(
                rpc,
                MemberPromote | MemberRemove | MemberUpdate | MemberUpdateDuplicate | MoveLeader
            )
        };
        if step.call.is_none() && !step.send.iter().any(names_member) {
            f.warn_ignored(
                "of",
                "this is ignored, since none of the requests refers to another member",
            );
        }
        if step.calls("Auth/Authenticate") {
            f.warn_ignored(
                "user",
                "this is ignored, since a login names its user in \"request\"",
            );
        }
        step
    }

    fn calls(&self, method: &str) -> bool {
        self.call.as_ref().is_some_and(|call| call.method == method)
    }

    /// Whether the step expects to make a learner a voter.
    pub(crate) fn promotes(&self) -> bool {
        self.expects_success()
            && (self.send.contains(&Rpc::MemberPromote) || self.calls("Cluster/MemberPromote"))
    }

    /// A method of the step that this release lacks, unless the step does not apply to the release or allows that error.
    pub(crate) fn method_missing_in(&self, release: &Version) -> Option<&'static str> {
        let method = if self.calls("Auth/AuthStatus") {
            "AuthStatus"
        } else if self.calls("Maintenance/Downgrade") || self.send.contains(&Rpc::DowngradeValidate)
        {
            "Downgrade"
        } else {
            return None;
        };
        let error = format!("unknown method {method} for service etcdserverpb.");
        let is_expected = |text: &str| error.contains(text) || text.starts_with(&error);
        let is_allowed =
            self.no_success_ms.is_some() || self.rejected.as_deref().is_some_and(is_expected);
        let is_missing = (release.major, release.minor) < (3, 5);
        (is_missing && self.since.includes(release) && !is_allowed).then_some(method)
    }

    pub fn expects_success(&self) -> bool {
        self.rejected.is_none() && self.no_success_ms.is_none()
    }

    /// Validates the step on its own, without regard to the plan's other steps.
    pub(crate) fn validate(&self) -> Result<(), String> {
        if self.no_success_ms.is_some() && (self.rejected.is_some() || self.within_ms > 0) {
            return Err("\"no_success\" allows any error and has its own time; omit \"rejected\" and \"within\"".into());
        }
        if let Some(call) = &self.call {
            if !self.send.is_empty() || self.of.is_some() {
                return Err("\"call\" replaces \"send\" and \"of\"; use a step for each".into());
            }
            if !call.response.is_empty() && !self.expects_success() {
                return Err("a request that must fail has no \"response\"; omit it".into());
            }
        } else if self.send.is_empty() {
            return Err("\"send\" is empty; list at least one request".into());
        }
        if self.rejected.as_deref() == Some("") {
            return Err("\"rejected\" is empty; quote part of the expected error".into());
        }
        // The run tracks the effects of these requests only if their own actions send them.
        let has_own_action = |rpc: &&Rpc| match rpc {
            Rpc::MemberAdd | Rpc::MemberAddDuplicate => true,
            Rpc::AuthEnable | Rpc::AuthDisable | Rpc::Compact => true,
            Rpc::MemberRemove => self.of.is_some(),
            _ => false,
        };
        match self.send.iter().find(has_own_action) {
            Some(rpc) if self.expects_success() => Err(format!(
                "the request {} needs \"rejected\"; to perform it, use the action of that name",
                rpc.name()
            )),
            _ => self.since.validate(),
        }
    }
}

/// Waits until a member's monitoring shows a condition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExpectStep {
    pub target: Target,
    pub condition: Condition,
    /// How long to wait for the condition, in milliseconds. For [`Condition::NoLog`], how long the log is followed.
    pub within_ms: u64,
    #[serde(default, skip_serializing_if = "FirstReleases::is_all")]
    pub since: FirstReleases,
}

/// The condition that an `expect` step waits for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "on", rename_all = "snake_case")]
pub enum Condition {
    /// An HTTP GET on the client port returns this status, and a body that contains the text.
    Page {
        path: String,
        status: u16,
        contains: String,
    },
    /// The sum of a Prometheus metric's samples is within these bounds.
    Metric {
        /// The metric's name, and optionally labels that select its samples.
        name: String,
        min: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        max: Option<u64>,
    },
    /// The member has logged this text since its process started.
    Log { text: String },
    /// The member does not log this text during the step.
    NoLog { text: String },
    /// The member's process has exited.
    Exited,
    /// The member's process is running.
    Running,
}

/// The largest bound that a step may set on a metric. Prometheus's floating-point values are exact up to this number.
const METRIC_MAX: u64 = 1 << 53;

impl ExpectStep {
    pub(super) fn read(f: &mut Fields<'_, '_>) -> Self {
        let target = f.target();
        let mut conditions = Vec::new();
        if let Some(path) = f.optional("page") {
            conditions.push(Condition::Page {
                path,
                status: f.count("status", 100..=599, 200) as u16,
                contains: f.optional("contains").unwrap_or_default(),
            });
        }
        if let Some(name) = f.optional("metric") {
            if let Err(why) = name.parse::<checker::measure::MetricSelector>() {
                let example = r#"'grpc_server_handled_total{grpc_code!="OK"}'"#;
                f.problem(format!("metric: {why}; write, for example, {example}"));
            }
            let min = f.count("min", 0..=METRIC_MAX, 0);
            let max = f.take("max").map(|_| f.count("max", 0..=METRIC_MAX, 0));
            if max.is_none() && f.take("min").is_none() {
                f.problem("a metric needs \"min\", \"max\" or both");
            }
            conditions.push(Condition::Metric { name, min, max });
        }
        conditions.extend(f.optional("log").map(|text| Condition::Log { text }));
        conditions.extend(f.optional("no_log").map(|text| Condition::NoLog { text }));
        match f.take("exited").and_then(|field| field.boolean()) {
            Some(true) => conditions.push(Condition::Exited),
            Some(false) => conditions.push(Condition::Running),
            None => {}
        }
        if conditions.len() != 1 {
            f.problem("name one condition; allowed: page, metric, log, no_log, exited");
        }
        let placeholder = Condition::Log { text: "?".into() };
        Self {
            target,
            condition: conditions.pop().unwrap_or(placeholder),
            within_ms: f.millis("within", 0..=HOUR, 10 * SECOND),
            since: FirstReleases::read(f),
        }
    }

    /// Validates the step on its own, without regard to the plan's other steps.
    pub(crate) fn validate(&self) -> Result<(), String> {
        match &self.condition {
            Condition::Page { path, .. }
                if !path.starts_with('/') || !path.bytes().all(|byte| byte.is_ascii_graphic()) =>
            {
                Err(format!(
                    "{path:?} is not a path; write, for example, \"/health\""
                ))
            }
            Condition::Metric { min, max, .. } if max.is_some_and(|max| max < *min) => {
                Err("\"min\" is greater than \"max\"".into())
            }
            Condition::Log { text } | Condition::NoLog { text } if text.is_empty() => {
                Err("the text is empty; quote part of a log line".into())
            }
            Condition::NoLog { text } if text.contains(".*") => {
                Err(format!("no_log: {}", checker::measure::limits::NOT_A_REGEX))
            }
            Condition::NoLog { .. } if self.within_ms == 0 => Err(
                "no_log observes nothing if \"within\" is 0; set how long to follow the log".into(),
            ),
            _ => self.since.validate(),
        }
    }
}

/// A step's `since` field: for each etcd branch, the first release to which the step applies. It also applies to all
/// later branches. Empty means all releases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstReleases(Vec<String>);

impl FirstReleases {
    fn read(f: &mut Fields<'_, '_>) -> Self {
        Self(f.strings("since").unwrap_or_default())
    }

    fn validate(&self) -> Result<(), String> {
        match self.0.iter().find(|text| Version::parse(text).is_err()) {
            Some(text) => Err(format!(
                "since: {text:?} is not a release; write, for example, [\"3.5.12\", \"3.6.0\"]"
            )),
            None => Ok(()),
        }
    }

    pub fn is_all(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the step applies to this release. A pre-release counts as the release that it leads to.
    pub fn includes(&self, release: &Version) -> bool {
        let branch = |version: &Version| (version.major, version.minor);
        let firsts = self.0.iter().filter_map(|text| Version::parse(text).ok());
        let nearest = firsts
            .filter(|first| branch(first) <= branch(release))
            .max();
        self.is_all()
            || nearest.is_some_and(|first| {
                branch(&first) < branch(release) || first.patch <= release.patch
            })
    }
}

impl fmt::Display for FirstReleases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;
    use crate::{Overrides, Scenario, plan};

    fn parse(step: &str) -> Result<Scenario, String> {
        let text = format!("name = \"s\"\ntitle = \"S\"\n[[step]]\ntarget = \"m1\"\n{step}\n");
        Scenario::parse("s.toml", &text).map_err(|error| error.to_string())
    }

    #[test]
    fn a_step_applies_from_the_first_release_of_each_branch() {
        let since = FirstReleases(vec!["3.5.12".into(), "3.6.2".into()]);
        for (release, applies) in [
            ("3.4.40", false),
            ("3.5.11", false),
            ("3.5.12", true),
            ("3.6.1", false),
            ("3.6.2-rc.0", true),
            ("3.8.0-alpha.0", true),
        ] {
            let release = release.parse().unwrap();
            assert_eq!(since.includes(&release), applies, "{release}");
            assert!(FirstReleases::default().includes(&release));
        }
    }

    #[test]
    fn invalid_steps_are_rejected_with_the_reason() {
        for (step, reason) in [
            ("do = 'request'\nsend = ['putt']", "did you mean \"put\""),
            ("do = 'request'\nsend = []", "\"send\" is empty"),
            (
                "do = 'request'\nsend = ['member_add']",
                "needs \"rejected\"",
            ),
            (
                "do = 'request'\nsend = ['member_remove']\nof = 'm2'",
                "needs \"rejected\"",
            ),
            ("do = 'request'\nsend = ['get']\nuser = 'eve'", "needs auth"),
            (
                "do = 'request'\nsend = ['get']\ncall = 'KV/Put'",
                "replaces",
            ),
            (
                "do = 'request'\nsend = ['get']\nresponse = {}",
                "unknown field",
            ),
            ("do = 'request'\ncall = 'KV/Put'\nrequest = 'a'", "a table"),
            (
                "do = 'request'\ncall = 'KV/Range'\nresponse.count = 1\nrejected = 'a'",
                "must fail",
            ),
            (
                "do = 'request'\nsend = ['get']\nno_success = '1 s'\nrejected = 'a'",
                "any error",
            ),
            (
                "do = 'damage_files'\nhow = 'zero'\npaths = ['db', '../db']",
                "outside",
            ),
            (
                "do = 'damage_files'\nhow = 'zero'\npaths = '/var/lib/etcd/*'",
                "outside",
            ),
            ("do = 'disk_fault'\npaths = 'member/../../*'", "outside"),
            ("do = 'expect'", "name one condition"),
            (
                "do = 'expect'\npage = '/a'\nlog = 'b'",
                "name one condition",
            ),
            ("do = 'expect'\npage = 'health'", "is not a path"),
            ("do = 'expect'\nlog = 'a'\nmax = 1", "unknown field \"max\""),
            ("do = 'expect'\nmetric = 'a'\nmin = 2\nmax = 1", "greater"),
            ("do = 'expect'\nlog = 'a'\nsince = ['3.6']", "not a release"),
            ("do = 'request'\nsend = 'get'", "write send = [\"get\"]"),
            ("do = 'expect'\nmetric = 'a{b=c}'\nmax = 1", "double quotes"),
            ("do = 'expect'\nmetric = 'a'", "needs \"min\""),
            ("do = 'expect'\nno_log = 'a.*b'", "plain text"),
            (
                "do = 'expect'\nno_log = 'a'\nwithin = '0 ms'",
                "observes nothing",
            ),
            ("do = 'token_lifetime'", "needs auth"),
            ("do = 'repair_value'\nkey = 'k'", "no earlier step corrupts"),
        ] {
            let error = parse(step).map(drop).unwrap_err();
            assert!(error.contains(reason), "{step}: {error}");
        }
    }

    #[test]
    fn a_step_survives_in_a_stored_plan() {
        for step in [
            "do = 'request'\nsend = ['get', 'member_remove']\nof = 'm2'\nrejected = 'no'\nsince = ['3.6.0']",
            "do = 'request'\ncall = 'KV/Txn'\nrequest.success = [{ requestPut.key = 'YQ==' }]\nresponse.succeeded = true",
            "do = 'request'\nsend = ['get']\nno_success = '1 s'",
            "do = 'expect'\nmetric = 'up'\nmax = 3",
            "do = 'expect'\nmetric = 'up{job=\"a\"}'\nmax = 3",
            "do = 'expect'\npage = '/health?exclude=NOSPACE'\nstatus = 503",
        ] {
            let plan = plan(&parse(step).unwrap(), 1, &Overrides::default()).unwrap();
            assert_eq!(Plan::from_toml("plan.toml", &plan.to_toml()).unwrap(), plan);
        }
    }

    #[test]
    fn the_manual_names_every_request() {
        let manual = include_str!("../../../docs/steps.md");
        for (name, _) in Rpc::ALL {
            assert!(manual.contains(&format!("`{name}`")), "{name}");
        }
    }
}
