//! Turns a step's own request into the message to send and the request to record.

use anyhow::{Context as _, anyhow};
use checker::history::{AuthRequest, ClusterRequest, Request};
use client::calls::{self, Call};
use client::expected::ExpectedResponse;
use client::placeholders::Placeholders;
use client::rpc::recorded;
use scenarios::Mistake;
use scenarios::plan::{Action, Clients, CustomCall, Cut, Plan, RequestStep, SlowLink};

use super::probes::Prober;
use super::written::{Translator, uses_placeholder};
use crate::nemesis::STEP_LIMIT;
use crate::nemesis::progress::{highest_revision, member_list};

const PORTS: [&str; 3] = ["port1", "port2", "port3"];

/// The distance between the values that placeholders have during validation. None is a port, or another's with an offset.
const EXAMPLE_SPACING: i128 = 1_000_003;

/// The label of a password that the request does not reveal. The checker lets it match any login.
const UNKNOWN_PASSWORD: &str = "#unknown";

pub(super) struct PreparedCall {
    pub(super) call: Call,
    pub(super) message: Vec<u8>,
    pub(super) request: Request,
    pub(super) expected: ExpectedResponse,
    /// The user and password that the request sets.
    pub(super) new_password: Option<(String, String)>,
}

/// The mistakes in a plan's requests, each with the index of its step.
#[derive(Default)]
pub(crate) struct CallMistakes {
    pub(crate) errors: Vec<(usize, Mistake)>,
    pub(crate) warnings: Vec<(usize, Mistake)>,
}

pub(crate) fn check_calls(plan: &Plan) -> CallMistakes {
    let mut found = CallMistakes::default();
    let mut members = plan.cluster.members;
    let mut has_client_fault = false;
    for (index, step) in plan.steps.iter().enumerate() {
        match &step.action {
            Action::Cut(Cut { clients, .. }) | Action::SlowLink(SlowLink { clients, .. }) => {
                has_client_fault |= *clients != Clients::Spared;
            }
            Action::Heal | Action::HealNetwork { .. } => has_client_fault = false,
            Action::MemberAdd { .. } => members += 1,
            Action::Request(step) => {
                let (mut errors, warnings) = check_call(step, members);
                if has_client_fault && step.no_success_ms.is_some() {
                    let why = "a step's requests bypass faults on client links; omit \"clients\" from the fault, or heal it first";
                    errors.push(Mistake::new("no_success", why));
                }
                let at_step = |mistake| (index, mistake);
                found.errors.extend(errors.into_iter().map(at_step));
                found.warnings.extend(warnings.into_iter().map(at_step));
            }
            _ => {}
        }
    }
    found
}

/// The errors and the warnings of a step's own request, in a cluster that has had this many members.
fn check_call(step: &RequestStep, members: u32) -> (Vec<Mistake>, Vec<Mistake>) {
    let Some(custom) = &step.call else {
        return Default::default();
    };
    let others = ["revision", "added"].into_iter().chain(PORTS);
    let names = others
        .map(str::to_owned)
        .chain((1..=members).map(|number| format!("member{number}")));
    let values = (1..).map(|number| number * EXAMPLE_SPACING);
    let examples = Placeholders(names.zip(values).collect());
    let mut warnings = Vec::new();
    let prepared = match prepare(custom, &examples, &mut warnings) {
        Ok(prepared) => prepared,
        Err(errors) => return (errors, warnings),
    };
    let action = if step.expects_success() {
        tracking_action(&prepared.request, &examples)
    } else {
        None
    };
    let error = action.map(|action| {
        let method = &custom.method;
        let why = format!(
            "{method} needs \"rejected\" or \"no_success\" here; to perform it, use the action {action}"
        );
        Mistake::new("call", why)
    });
    (error.into_iter().collect(), warnings)
}

/// The action that must send a request, because the run has to follow its effect.
fn tracking_action(request: &Request, placeholders: &Placeholders) -> Option<&'static str> {
    let is_added = |id: &u64| placeholders.0.get("added") == Some(&i128::from(*id));
    match request {
        Request::Auth(AuthRequest::Enable) => Some("auth_enable"),
        Request::Auth(AuthRequest::Disable) => Some("auth_disable"),
        Request::Cluster(ClusterRequest::Add { learner: false, .. }) => Some("member_add"),
        Request::Cluster(ClusterRequest::Remove { id }) if !is_added(id) => Some("member_remove"),
        Request::Cluster(ClusterRequest::Update { id, .. }) if !is_added(id) => {
            Some("member_update")
        }
        _ => None,
    }
}

fn find_call(method: &str) -> Result<Call, String> {
    match Call::from_name(method) {
        None => Err(format!(
            "unknown call {method:?}; allowed: {}",
            calls::names().join(", ")
        )),
        Some(Call::Watch) => Err("a watch outlasts a step; use [[traffic.watchers]]".into()),
        Some(Call::Snapshot) => {
            Err("a snapshot request has no content; use send = [\"snapshot\"]".into())
        }
        Some(call) => Ok(call),
    }
}

fn prepare(
    custom: &CustomCall,
    placeholders: &Placeholders,
    warnings: &mut Vec<Mistake>,
) -> Result<PreparedCall, Vec<Mistake>> {
    let at = |field| move |why: String| vec![Mistake::new(field, why)];
    let call = find_call(&custom.method).map_err(at("call"))?;
    let mut translator = Translator::new(placeholders);
    let json = translator.translate("request", &call.input(), &custom.request);
    let response = translator.translate("response", &call.output(), &custom.response);
    warnings.append(&mut translator.warnings);
    if !translator.errors.is_empty() {
        return Err(translator.errors);
    }
    let message = call.encode(&json).map_err(at("request"))?;
    let mut request = recorded::request(call, &message).ok_or_else(|| {
        let why = "this cannot be recorded, because it has an unknown enum value, an empty operation or a lock without a lease; send it with `hunt --replay`";
        at("request")(why.into())
    })?;
    check_peer_urls(&request, placeholders).map_err(at("request"))?;
    if let Request::Auth(AuthRequest::UserChangePassword { password, .. }) = &mut request
        && password.is_empty()
    {
        *password = UNKNOWN_PASSWORD.into();
    }
    let text = |field: &str| json[field].as_str().unwrap_or_default().to_owned();
    let sets_password = matches!(call, Call::UserAdd | Call::UserChangePassword);
    Ok(PreparedCall {
        call,
        message,
        request,
        expected: ExpectedResponse::parse(call, response).map_err(at("response"))?,
        new_password: sets_password.then(|| (text("name"), text("password"))),
    })
}

/// Members connect to every peer URL, so a scenario may name only reserved loopback ports.
fn check_peer_urls(request: &Request, placeholders: &Placeholders) -> Result<(), String> {
    let Request::Cluster(
        ClusterRequest::Add { peer_urls, .. } | ClusterRequest::Update { peer_urls, .. },
    ) = request
    else {
        return Ok(());
    };
    let ports = PORTS.iter().filter_map(|name| placeholders.0.get(*name));
    let allowed: Vec<_> = ports
        .map(|port| format!("http://127.0.0.1:{port}"))
        .collect();
    match peer_urls.iter().position(|url| !allowed.contains(url)) {
        Some(index) => Err(format!(
            "members would connect to its peer URL number {}; allowed: \"http://127.0.0.1:$port1\", or $port2 or $port3",
            index + 1
        )),
        None => Ok(()),
    }
}

impl Prober<'_> {
    /// Looks up only the placeholders that the step uses, since the cluster may be unable to respond.
    pub(super) async fn prepare_call(&self, custom: &CustomCall) -> anyhow::Result<PreparedCall> {
        let is_used = |name: &str| {
            uses_placeholder(&custom.request, name) || uses_placeholder(&custom.response, name)
        };
        let cluster = self.context.admin.cluster();
        let mut values = Placeholders::default();
        for member in cluster.roster().names_with_removed().await {
            let name = member.replacen('m', "member", 1);
            if is_used(&name) {
                values
                    .0
                    .insert(name, self.context.admin.member_id(&member).await?.into());
            }
        }
        for port in PORTS.into_iter().filter(|port| is_used(port)) {
            values
                .0
                .insert(port.into(), self.spare_ports.port_of(port)?.into());
        }
        if is_used("revision") {
            let revision = tokio::time::timeout(STEP_LIMIT, highest_revision(self.context.admin))
                .await
                .context("$revision: no member responds")??;
            values.0.insert("revision".into(), revision.into());
        }
        if is_used("added") {
            let members = member_list(self.context.admin).await?;
            let unstarted = members.iter().find(|member| member.name.is_empty());
            let added = unstarted.context("$added: no request has added a member")?;
            values.0.insert("added".into(), added.id.into());
        }
        prepare(custom, &values, &mut Vec::new()).map_err(|errors| {
            let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
            anyhow!(errors.join("; "))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The errors of a scenario's requests, as the user sees them.
    fn errors_of(rest: &str) -> String {
        let text = format!("name = 's'\ntitle = 'S'\n{rest}");
        let scenario = scenarios::Scenario::parse("s.toml", &text).unwrap();
        let plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        let errors = check_calls(&plan).errors;
        scenario.reject(&plan, &errors).to_string()
    }

    #[test]
    fn a_fault_on_client_links_cannot_make_a_request_fail() {
        let text = "cluster = { peer_proxies = true, client_proxies = true }
            step = [{ do = 'cut', target = 'm1', clients = true }, { do = 'request', target = 'm1', send = ['status'], no_success = '1 s' }]";
        assert!(errors_of(text).contains("bypass"));
    }

    #[test]
    fn every_bad_field_is_reported_once_at_its_position() {
        let text = "[[step]]
do = 'request'
target = 'm1'
call = 'KV/Txn'
request.success = [{ requestPut = { key = 'a key' } }]
response.succeeded = 1
[[step]]
repeat = 2
steps = [{ do = 'request', target = 'm1', call = 'Watch/Watch' }]";
        let expected = [
            r#"s.toml:7:43: step 1: request.success[0].requestPut.key: "a key" is not base64; for text, write { text = "a key" }"#,
            "s.toml:8:22: step 1: response.succeeded: 1 is not valid here; allowed: true or false",
            "s.toml:11:50: step 2.1: call: a watch outlasts a step; use [[traffic.watchers]]",
        ];
        assert_eq!(errors_of(text), expected.join("\n"));
    }

    #[test]
    fn a_request_that_cannot_be_sent_or_followed_is_rejected_before_the_run() {
        let add = "call = 'Cluster/MemberAdd', request.is_learner = true";
        let update = "call = 'Cluster/MemberUpdate', request.id = '$added'";
        let remove = "call = 'Cluster/MemberRemove'";
        for (call, fields, reason) in [
            ("call = 'KV/Range'", "request.revision = '$revision-1'", ""),
            (remove, "request.ID = '$member3', no_success = '1 s'", ""),
            (remove, "request.ID = '$member3'", "member_remove"),
            (remove, "request.ID = '$added'", ""),
            (remove, "request.id = '$added'", ""),
            (
                remove,
                "request = { ID = '$added', id = '$member1' }",
                "member_remove",
            ),
            (remove, "request.ID = '$member4'", "not valid here"),
            (add, "request.peer_urls = ['http://127.0.0.1:$port2']", ""),
            (add, "request.peerURLs = ['http://127.0.0.1:1']", "connect"),
            (add, "request.peer_urls = ['http://127.0.0.1:1']", "connect"),
            (
                add,
                "request.peerURLs = ['http://127.0.0.1:$port1+1']",
                "connect",
            ),
            (
                update,
                "request.peer_urls = ['http://127.0.0.1:$revision']",
                "connect",
            ),
            ("call = 'KV/Get'", "request = {}", "unknown call"),
            ("call = 'KV/Put'", "request.key = 'a key'", "base64"),
            ("call = 'KV/Put'", "response.count = 1", "unknown field"),
            (
                "call = 'KV/Txn'",
                "request.success = [{}]",
                "cannot be recorded",
            ),
        ] {
            let step = format!("step = [{{ do = 'request', target = 'm1', {call}, {fields} }}]");
            let errors = errors_of(&step);
            assert_eq!(errors.is_empty(), reason.is_empty(), "{step}: {errors}");
            assert!(errors.contains(reason), "{step}: {errors}");
        }
    }
}
