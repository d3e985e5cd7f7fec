//! Finds responses whose form does not fit their requests. The linearizability check does this for KV calls and for
//! changes of leases.

use super::{Findings, malformed};
use crate::history::{MaintenanceRequest, Request, Response};
use crate::run::{OptionalRule, Run};

pub(super) fn defect(
    run: &Run<'_>,
    request: &Request,
    response: &Response,
) -> Option<&'static str> {
    let fits = match (request, response) {
        // `leaseTimeToLive` in `etcdserver/v3_server.go`.
        (Request::LeaseTimeToLive { omit_keys, .. }, Response::LeaseTimeToLive { keys, .. }) => {
            let is_wrong =
                *omit_keys && !keys.is_empty() && run.applies(OptionalRule::UnrequestedKeys);
            return is_wrong.then_some("keys that it did not ask for");
        }
        (Request::LeaseTimeToLive { .. }, _) => false,
        (Request::LeaseList, _) => matches!(response, Response::Leases { .. }),
        (Request::Authenticate { .. }, _) => matches!(response, Response::Authenticate { .. }),
        (Request::Auth(_), _) => matches!(response, Response::Auth { .. }),
        (Request::Accounts(_), _) => matches!(response, Response::Accounts { .. }),
        (Request::Cluster(_), _) => matches!(response, Response::Cluster { .. }),
        (Request::Maintenance(call), _) => fits_maintenance(call, response),
        _ => true,
    };
    (!fits).then_some("the response to a different kind of request")
}

fn fits_maintenance(call: &MaintenanceRequest, response: &Response) -> bool {
    use MaintenanceRequest as M;
    match call {
        M::Status => matches!(response, Response::Status(_)),
        M::Hash | M::HashKv { .. } => matches!(response, Response::HashKv(_)),
        M::Defragment => matches!(response, Response::Defragment { .. }),
        M::MoveLeader { .. } => matches!(response, Response::MoveLeader { .. }),
        M::AlarmList | M::AlarmRaise { .. } | M::AlarmClear { .. } => {
            matches!(response, Response::Alarms { .. })
        }
        M::Snapshot => matches!(response, Response::Snapshot { .. }),
        M::DowngradeValidate { .. } | M::DowngradeEnable { .. } | M::DowngradeCancel => {
            matches!(response, Response::Downgrade { .. })
        }
    }
}

/// A watch gets the ID that its client chose: `watchStream.Watch` in `storage/mvcc/watcher.go`.
pub(super) fn check_watch_ids(run: &Run<'_>, findings: &mut Findings) {
    for watch in run
        .watches
        .iter()
        .filter(|watch| watch.request.watch_id != 0)
    {
        if let Some(first) = watch.messages.first().map(|message| &message.response)
            && first.created
            && !first.canceled
            && first.watch_id != watch.request.watch_id
        {
            malformed(findings, &watch.op, "a different watch ID than it chose");
        }
    }
}
