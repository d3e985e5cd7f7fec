//! Cleans up what the harness itself may have left in the store. A request that it gave up on may take effect at any
//! later time: who takes things back has to think of those as well.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use checker::history::MaintenanceRequest::{
    AlarmClear, AlarmRaise, DowngradeCancel, DowngradeEnable,
};
use checker::history::{AuthRequest, Outcome, Purpose, Request};
use checker::run::{Class, class_of};

use super::Admin;

/// How long one thing may take to be taken back.
const LIMIT: Duration = Duration::from_secs(5);

const PAUSE: Duration = Duration::from_millis(50);

/// Changes of the nemesis that last.
#[derive(Clone, Default)]
pub(crate) struct Left(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// By member and kind: whether a request without an answer may yet raise it.
    alarms: BTreeMap<(u64, bool), bool>,
    /// The older release that members may run.
    downgrade: Option<String>,
    /// A change of auth had no answer.
    auth: bool,
}

impl Left {
    /// Notes what a request of the nemesis leaves behind.
    pub(crate) fn note(&self, request: &Request, outcome: &Outcome) {
        let class = class_of(request, outcome);
        if class == Class::Definite {
            return;
        }
        let (done, unknown) = (class == Class::Ok, class != Class::Ok);
        let mut state = self.lock();
        match request {
            Request::Maintenance(AlarmRaise { member, corrupt }) => {
                *state.alarms.entry((*member, *corrupt)).or_default() |= unknown;
            }
            Request::Maintenance(AlarmClear { member, corrupt }) if done => {
                let alarm = (*member, *corrupt);
                if state.alarms.get(&alarm) == Some(&false) {
                    state.alarms.remove(&alarm);
                }
            }
            Request::Maintenance(DowngradeEnable { version }) => {
                state.downgrade = Some(version.clone());
            }
            Request::Maintenance(DowngradeCancel) if done => state.downgrade = None,
            Request::Auth(AuthRequest::Enable | AuthRequest::Disable) => state.auth |= unknown,
            _ => {}
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Admin {
    /// Takes back every alarm that the nemesis raised, or may have raised.
    /// Fails when the recorder is gone. What the store does not take back, it is asked again the next time.
    pub async fn take_back_alarms(&self) -> anyhow::Result<()> {
        let alarms: Vec<_> = self.left().lock().alarms.keys().copied().collect();
        for (member, corrupt) in &alarms {
            let clear = Request::Maintenance(AlarmClear {
                member: *member,
                corrupt: *corrupt,
            });
            self.try_for(LIMIT, clear).await?;
        }
        Ok(())
    }

    /// Brings the rest of the store's state to what the harness takes it for: auth as on or off as the last
    /// answered change left it, and no downgrade that no member goes on with.
    pub async fn take_back_rest(&self) -> anyhow::Result<()> {
        let (auth, downgrade) = {
            let state = self.left().lock();
            (state.auth, state.downgrade.clone())
        };
        if auth {
            self.settle_auth(LIMIT).await?;
        }
        if let Some(to) = downgrade
            && let Ok(release) = self.cluster().release().await
            && to != format!("{}.{}", release.major, release.minor)
        {
            self.try_for(LIMIT, Request::Maintenance(DowngradeCancel))
                .await?;
        }
        Ok(())
    }

    /// Has auth on or off as the last answered change left it: one without an answer may have come later.
    /// Asks as root first, and as nobody, who alone may where it is off.
    async fn settle_auth(&self, limit: Duration) -> anyhow::Result<()> {
        let start = Instant::now();
        let change = match self.auth_is_on() {
            true => AuthRequest::Enable,
            false => AuthRequest::Disable,
        };
        for round in 0.. {
            for member in self.cluster().serving().await {
                for user in [Some("root"), None] {
                    let change = Request::Auth(change.clone());
                    let asked = self.ask_as(Purpose::WindDown, round, &member, user, change);
                    if asked.await?.response().is_some() {
                        return Ok(());
                    }
                }
            }
            if start.elapsed() > limit {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Insists on a request for a while, and leaves a note where that was in vain.
    async fn try_for(&self, limit: Duration, request: Request) -> anyhow::Result<()> {
        if let Err(error) = self.insist(Purpose::WindDown, request, limit).await {
            let note = format!("not taken back: {error:#}");
            self.recorder().note(note).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use checker::history::{ErrorOrigin, Response};

    use super::*;

    fn raise() -> Request {
        Request::Maintenance(AlarmRaise {
            member: 7,
            corrupt: true,
        })
    }

    fn clear() -> Request {
        Request::Maintenance(AlarmClear {
            member: 7,
            corrupt: true,
        })
    }

    fn error(origin: ErrorOrigin) -> Outcome {
        Outcome::Error {
            code: 14,
            message: "gone".into(),
            origin,
        }
    }

    fn answered() -> Outcome {
        let header = checker::history::ResponseHeader::default();
        Outcome::Ok {
            response: Response::Alarms {
                header,
                alarms: Vec::new(),
            },
        }
    }

    fn left(asked: &[(Request, Outcome)]) -> usize {
        let left = Left::default();
        for (request, outcome) in asked {
            left.note(request, outcome);
        }
        left.lock().alarms.len()
    }

    #[test]
    fn an_alarm_without_an_answer_may_come_after_it_was_cleared() {
        let lost = || error(ErrorOrigin::Deadline);
        assert_eq!(left(&[(raise(), lost())]), 1);
        assert_eq!(left(&[(raise(), answered()), (clear(), answered())]), 0);
        assert_eq!(left(&[(raise(), answered()), (clear(), lost())]), 1);
        let late = [
            (raise(), lost()),
            (raise(), answered()),
            (clear(), answered()),
        ];
        assert_eq!(left(&late), 1);
        assert_eq!(left(&[(raise(), error(ErrorOrigin::NotSent))]), 0);
    }
}
