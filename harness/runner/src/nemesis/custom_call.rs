//! Turns a step's own request into the message to send and the request to record.

use anyhow::Context as _;
use checker::history::{AuthRequest, ClusterRequest, Request};
use client::calls::{self, Call};
use client::expected::ExpectedResponse;
use client::placeholders::Placeholders;
use client::rpc::{password_name_of, recorded};
use scenarios::plan::{Action, Clients, CustomCall, Cut, Plan, SlowLink};
use serde_json::{Value, json};

use super::{Nemesis, STEP_LIMIT};

const PORTS: [&str; 3] = ["port1", "port2", "port3"];

pub(super) struct PreparedCall {
    pub(super) call: Call,
    pub(super) message: Vec<u8>,
    pub(super) request: Request,
    pub(super) expected: ExpectedResponse,
    /// The user and password that the request sets.
    pub(super) new_password: Option<(String, String)>,
}

/// The index of the first step whose request cannot be sent, with the reason.
pub(crate) fn find_invalid_call(plan: &Plan) -> Option<(usize, String)> {
    let mut members = plan.cluster.members;
    let mut has_client_fault = false;
    plan.steps.iter().enumerate().find_map(|(index, step)| {
        match &step.action {
            Action::Cut(Cut { clients, .. }) | Action::SlowLink(SlowLink { clients, .. }) => has_client_fault |= *clients != Clients::Spared,
            Action::Heal | Action::HealNetwork { .. } => has_client_fault = false,
            _ => {}
        }
        members += u32::from(matches!(step.action, Action::MemberAdd { .. }));
        let Action::Request(step) = &step.action else {
            return None;
        };
        if has_client_fault && step.no_success_ms.is_some() {
            let why = "a step's requests bypass faults on client links; omit \"clients\" from the fault, or heal it before \"no_success\"";
            return Some((index, why.into()));
        }
        let custom = step.call.as_ref()?;
        let names = (1..=members).map(|number| format!("member{number}")).chain(
            ["revision", "added"]
                .into_iter()
                .chain(PORTS)
                .map(str::to_owned),
        );
        let examples = Placeholders(names.map(|name| (name, 20)).collect());
        let why = match prepare(custom, &examples) {
            Err(why) => why,
            Ok(prepared) if step.expects_success() => format!(
                "{} needs \"rejected\" or \"no_success\" here; to perform it, use the action {}",
                custom.method,
                tracking_action(&prepared.request, custom)?
            ),
            Ok(_) => return None,
        };
        Some((index, why))
    })
}

/// The action that must send a request, because the run has to follow its effect.
fn tracking_action(request: &Request, custom: &CustomCall) -> Option<&'static str> {
    let is_for_added = custom.request.get("ID") == Some(&"$added".into());
    match request {
        Request::Auth(AuthRequest::Enable) => Some("auth_enable"),
        Request::Auth(AuthRequest::Disable) => Some("auth_disable"),
        Request::Cluster(ClusterRequest::Add { learner: false, .. }) => Some("member_add"),
        Request::Cluster(ClusterRequest::Promote { .. }) => Some("member_promote"),
        Request::Cluster(ClusterRequest::Remove { .. }) if !is_for_added => Some("member_remove"),
        Request::Cluster(ClusterRequest::Update { .. }) if !is_for_added => Some("member_update"),
        _ => None,
    }
}

fn prepare(custom: &CustomCall, placeholders: &Placeholders) -> Result<PreparedCall, String> {
    let method = &custom.method;
    let call = match Call::from_name(method) {
        None => {
            return Err(format!(
                "unknown call {method:?}; allowed: {}",
                calls::names().join(", ")
            ));
        }
        Some(Call::Watch) => return Err("a watch outlasts a step; use [[traffic.watchers]]".into()),
        Some(Call::Snapshot) => {
            return Err("a snapshot request has no content; use send = [\"snapshot\"]".into());
        }
        Some(call) => call,
    };
    let with_hint = |why| {
        format!("{why}; write fields as for etcd's JSON gateway, with keys and values in base64")
    };
    let written = json!(custom.request);
    check_peer_urls(&written)?;
    let filled = placeholders.fill(&written);
    let message = call.encode(&filled).map_err(with_hint)?;
    let text = |field: &str| filled[field].as_str().unwrap_or_default().to_owned();
    let request = if call == Call::Authenticate {
        Request::Authenticate {
            user: text("name"),
            password: password_name_of(&text("password")),
        }
    } else {
        recorded::request(call, &message).ok_or(
            "this request cannot be recorded, because it has an unknown enum value, an empty operation or a lock without a lease; send it with `hunt --replay`",
        )?
    };
    let sets_password = matches!(call, Call::UserAdd | Call::UserChangePassword);
    Ok(PreparedCall {
        call,
        message,
        request,
        expected: ExpectedResponse::parse(call, placeholders.fill(&json!(custom.response)))
            .map_err(with_hint)?,
        new_password: sets_password.then(|| (text("name"), text("password"))),
    })
}

/// Members connect to every peer URL, so a scenario may name only reserved loopback ports.
fn check_peer_urls(request: &Value) -> Result<(), String> {
    let allowed = PORTS.map(|port| json!(format!("http://127.0.0.1:${port}")));
    let mut urls = request["peerURLs"].as_array().into_iter().flatten();
    match urls.find(|url| !allowed.contains(url)) {
        Some(url) => Err(format!(
            "members would connect to {url}; write {}, or $port2 or $port3",
            allowed[0]
        )),
        None => Ok(()),
    }
}

impl Nemesis {
    /// Looks up only the placeholders that the step uses, since the cluster may be unable to respond.
    pub(super) async fn prepare_call(&self, custom: &CustomCall) -> anyhow::Result<PreparedCall> {
        let text = json!(custom).to_string();
        let is_used = |name: &str| text.contains(&format!("${name}"));
        let cluster = self.admin.cluster();
        let mut values = Placeholders::default();
        for member in cluster.names_with_removed().await {
            let name = member.replacen('m', "member", 1);
            if is_used(&name) {
                values
                    .0
                    .insert(name, self.admin.member_id(&member).await?.into());
            }
        }
        for port in PORTS.into_iter().filter(|port| is_used(port)) {
            values
                .0
                .insert(port.into(), self.spare_ports.reserve()?.into());
        }
        if is_used("revision") {
            let revision = tokio::time::timeout(STEP_LIMIT, self.highest_revision())
                .await
                .context("$revision: no member responds")??;
            values.0.insert("revision".into(), revision.into());
        }
        if is_used("added") {
            let members = self.member_list().await?;
            let unstarted = members.iter().find(|member| member.name.is_empty());
            let added = unstarted.context("$added: no request has added a member")?;
            values.0.insert("added".into(), added.id.into());
        }
        prepare(custom, &values).map_err(anyhow::Error::msg)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_on_client_links_cannot_make_a_request_fail() {
        let text = "name = 's'\ntitle = 'S'\ncluster = { peer_proxies = true, client_proxies = true }
            step = [{ do = 'cut', target = 'm1', clients = true }, { do = 'request', target = 'm1', send = ['status'], no_success = '1 s' }]";
        let scenario = scenarios::Scenario::parse("s.toml", text).unwrap();
        let plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        assert!(find_invalid_call(&plan).unwrap().1.contains("bypass"));
    }

    #[test]
    fn a_request_that_cannot_be_sent_or_followed_is_rejected_before_the_run() {
        for (fields, reason) in [
            ("call = 'KV/Range', request.revision = '$revision-1'", None),
            (
                "call = 'Cluster/MemberRemove', request.ID = '$member3', no_success = '1 s'",
                None,
            ),
            (
                "call = 'Cluster/MemberRemove', request.ID = '$member3'",
                Some("member_remove"),
            ),
            (
                "call = 'Maintenance/MoveLeader', request.targetID = '$member4'",
                Some("does not accept"),
            ),
            (
                "call = 'Cluster/MemberAdd', request.peerURLs = ['http://127.0.0.1:1']",
                Some("would connect"),
            ),
            ("call = 'KV/Get'", Some("unknown call")),
            ("call = 'KV/Put', request.key = 'a key'", Some("base64")),
            (
                "call = 'KV/Put', response.count = 1",
                Some("no such response"),
            ),
            (
                "call = 'KV/Txn', request.success = [{}]",
                Some("cannot be recorded"),
            ),
        ] {
            let text = format!(
                "name = 's'\ntitle = 'S'\nstep = [{{ do = 'request', target = 'm1', {fields} }}]"
            );
            let scenario = scenarios::Scenario::parse("s.toml", &text).unwrap();
            let plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
            match (find_invalid_call(&plan), reason) {
                (None, None) => {}
                (Some((0, why)), Some(reason)) if why.contains(reason) => {}
                (found, _) => panic!("{fields}: {found:?}"),
            }
        }
    }
}
