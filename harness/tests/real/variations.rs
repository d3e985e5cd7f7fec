//! Variations of a cluster's configuration on real etcd.

use runner::subject::{resolve, variations};
use scenarios::Scenario;
use scenarios::variation::apply;

use crate::support::{Gauntlet, dir_of};

#[test]
#[ignore = "needs etcd 3.7.4"]
fn etcd_holds_with_all_compatible_settings_at_once() {
    let text = "name = 's'\ntitle = 'S'\ncluster.members = 1\n\
        traffic = { profile = 'writes', time = '500 ms', clients = 4, rate = 50 }";
    let scenario = Scenario::parse("s.toml", text).unwrap();
    let mut all = variations(&[&resolve("etcd@3.7.4", &[], &mut |_| {}).unwrap()]);
    all.retain(|variation| variation.configures_members());
    // Of two variations that conflict, the earlier one applies.
    for logged in ["loaded server configuration", "ETCD_CLIENT_CRL_FILE"] {
        let (varied, names) = apply(&scenario, &Vec::from_iter(&all)).unwrap();
        assert!(names.iter().any(|name| name == "gate-PriorityRequest"));
        let gauntlet = Gauntlet::new();
        std::fs::write(gauntlet.out.path().join("s.toml"), varied.text).unwrap();
        let (lines, code) = gauntlet.run(&["./s.toml", "--store", "etcd@3.7.4", "--seed", "1"]);
        assert_eq!(code, 0, "{}", lines[0]);
        let log = std::fs::read_to_string(dir_of(&lines[0]).join("members/m1/log")).unwrap();
        for expected in [logged, "unixs://localhost:", "serving metrics"] {
            assert!(log.contains(expected), "{expected}");
        }
        all.reverse();
    }
}
