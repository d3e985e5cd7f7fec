//! Sends every call with each kind of credentials, by gRPC and through the gateway, while auth is enabled.

use std::collections::BTreeMap;

use client::calls::{Call, GrpcService};
use serde_json::json;

use super::CaseKind;
use super::builder::{Builder, optional_headers};
use super::fields::usual_request;
use super::fixtures::{FIRST_KEY, Fixture, add_user, delete, get, grant_role, put};
use crate::cluster::tls::MEMBER_NAME;
use crate::sequence::{CERTIFICATES, Line};

/// The user without any role.
const GUEST: &str = CERTIFICATES[0];

/// The users of tokens, and the names in certificates, with the least privileged first. Their rejected requests leave the
/// fixture as it is for the others.
fn credentials() -> Vec<(&'static str, Option<&'static str>)> {
    // A token takes precedence over a certificate.
    let mut all = vec![("", None), (GUEST, Some("root"))];
    for user in CERTIFICATES {
        all.extend([(user, None), ("", Some(user))]);
    }
    all
}

/// Gives every certificate of the run a user, except [`USER`](super::fixtures::USER), whom the fixtures create.
pub(super) fn enable_auth(builder: &mut Builder<'_>) {
    let mut administrators = vec!["root"];
    administrators.extend(builder.setup.certificates.then_some(MEMBER_NAME));
    for user in administrators {
        builder.add(&[add_user(user, user), grant_role(user, "root")]);
    }
    builder.add(&[add_user(GUEST, GUEST), enable()]);
}

fn enable() -> Line {
    Line::new(Call::AuthEnable, json!({}))
}

pub(super) fn disable_auth(builder: &mut Builder<'_>) {
    builder.add(&[Line::new(Call::AuthDisable, json!({}))]);
}

pub(super) fn add(builder: &mut Builder<'_>) {
    let accounts = Fixture::accounts();
    builder.add(&accounts.create);
    for &call in Call::ALL {
        let fixture = Fixture::of(call, builder);
        let is_of_accounts = call.service() == GrpcService::Auth;
        if !is_of_accounts {
            builder.add(&fixture.create);
        }
        for line in requests_to(call).iter().flat_map(ways_to_send) {
            // A cluster without certificates has no such cases.
            if line.certificate.is_none() || builder.setup.certificates {
                let undo = (call == Call::AuthDisable).then(enable);
                builder.add_case(CaseKind::Access, &[line], undo.as_slice());
            }
        }
        builder.add(&fixture.probes);
        builder.add(&fixture.remove);
        if is_of_accounts {
            builder.add(&accounts.create);
        }
    }
    builder.add(&accounts.remove);
}

/// One request or, since each operation of a transaction is authorised on its own, each operation at two depths.
fn requests_to(call: Call) -> Vec<Line> {
    if call != Call::Txn {
        return vec![Line::new(call, usual_request(call))];
    }
    let flat = [put, get, delete].map(|operation| operation(FIRST_KEY).in_txn());
    [flat.clone(), flat.map(Line::in_txn)].concat()
}

fn ways_to_send(usual: &Line) -> Vec<Line> {
    let mut gateways = vec![None];
    if usual.can_use_gateway() {
        gateways.extend([Some(BTreeMap::new()), Some(optional_headers())]);
    }
    let mut lines = Vec::new();
    for (user, certificate) in credentials() {
        for gateway in &gateways {
            lines.push(Line {
                user: Some(user.to_owned()),
                certificate: certificate.map(str::to_owned),
                gateway: gateway.clone(),
                ..usual.clone()
            });
        }
    }
    lines
}
