use crate::history::{ClientEventKind, UnmodelledEffect};

use super::script::{Script, list};

#[test]
fn only_limits_that_can_hide_a_mistake_count_as_skipped_checks() {
    for (what, affects, is_skipped) in [
        ("the Election service", UnmodelledEffect::Keys, true),
        (
            "a WebSocket for LeaseKeepAlive",
            UnmodelledEffect::Renewals,
            true,
        ),
        ("a WebSocket for Watch", UnmodelledEffect::Nothing, true),
        (
            "a response larger than 8 MiB",
            UnmodelledEffect::Nothing,
            false,
        ),
        ("Alarm", UnmodelledEffect::Availability, false),
    ] {
        let mut script = Script::default();
        script.record(ClientEventKind::ValueOrderHidden);
        script.record(ClientEventKind::Unmodelled {
            what: what.into(),
            affects,
        });
        assert_eq!(!script.skipped_checks().is_empty(), is_skipped, "{what}");
    }
}

#[test]
fn an_unidentified_process_is_a_skipped_check_if_it_got_a_response() {
    let (mut served, mut unserved) = (Script::default(), Script::default());
    served.send((70, "m1"), list("job/"));
    unserved.lose_request((70, "m1"), list("job/"));
    assert_eq!(served.skipped_checks().len(), 1);
    assert_eq!(unserved.skipped_checks().len(), 0);
}
