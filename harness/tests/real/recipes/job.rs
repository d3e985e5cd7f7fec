//! The Indexed Job of `docs/ci-systems.md` under Kubernetes' Job controller. The test takes the kubelet's place: it runs each
//! pod's container as a process, and reports the exit code.

use std::fs::File;
use std::process::Child;
use std::time::{Duration, Instant};

use failpoints::ports;
use serde_json::json;

use super::*;
use crate::support::TestDir;

const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const PODS: &str = "/api/v1/namespaces/default/pods";
const TOKEN: &str = "test";

/// etcd, an API server and the Job controller, on loopback.
struct ControlPlane {
    dir: TestDir,
    url: String,
    processes: Vec<Child>,
    _ports: Vec<ports::PortLease>,
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl ControlPlane {
    fn start() -> Self {
        let claimed = (24_800..25_800).filter_map(|port| ports::claim(port).ok());
        let claimed = Vec::from_iter(claimed.take(3));
        let [client, peer] =
            [0, 1].map(|index| format!("http://127.0.0.1:{}", claimed[index].port()));
        let port = claimed[2].port();
        let mut plane = Self {
            dir: TestDir::new(),
            url: format!("https://127.0.0.1:{port}"),
            processes: Vec::new(),
            _ports: claimed,
        };
        let key = rcgen::KeyPair::generate().unwrap();
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
            "users": [{"name": "c", "user": {"token": TOKEN}}],
            "clusters": [{"name": "c", "cluster": {"server": plane.url, "insecure-skip-tls-verify": true}}],
        });
        for (file, content) in [
            ("key", key.serialize_pem()),
            ("public-key", key.public_key_pem()),
            ("tokens", format!("{TOKEN},admin,1,system:masters\n")),
            ("config", config.to_string()),
        ] {
            fs::write(plane.dir.path().join(file), content).unwrap();
        }
        let flags = format!(
            "--unsafe-no-fsync --listen-client-urls={client} --advertise-client-urls={client} --listen-peer-urls={peer} \
             --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}"
        );
        plane.spawn(&release("3.7.5"), &flags);
        let flags = format!(
            "--etcd-servers={client} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={port} \
             --endpoint-reconciler-type=none --cert-dir=certs --token-auth-file=tokens --service-account-key-file=public-key \
             --service-account-signing-key-file=key --service-account-issuer=https://127.0.0.1 \
             --disable-admission-plugins=ServiceAccount --service-cluster-ip-range=10.0.0.0/24"
        );
        plane.spawn(Path::new("kube-apiserver"), &flags);
        plane.wait_for("/api/v1/namespaces/default", |_| true);
        let flags =
            "--kubeconfig=config --secure-port=0 --leader-elect=false --controllers=job-controller";
        plane.spawn(Path::new("kube-controller-manager"), flags);
        plane
    }

    fn spawn(&mut self, program: &Path, flags: &str) {
        let log = File::options()
            .append(true)
            .create(true)
            .open(self.dir.path().join("log"));
        let mut command = Command::new(program);
        command
            .args(flags.split_whitespace())
            .current_dir(self.dir.path());
        let process = command.stderr(log.unwrap()).spawn();
        self.processes
            .push(process.expect("Kubernetes, from .ci/recipe-tools"));
    }

    fn request(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        // This fails if an earlier request has installed it.
        let _ = (*install::http::crypto_provider())
            .clone()
            .install_default();
        let client = reqwest::blocking::Client::builder()
            .tls_danger_accept_invalid_certs(true)
            .no_proxy()
            .build()
            .unwrap();
        let content_type = if method == "PATCH" {
            "merge-patch+json"
        } else {
            "json"
        };
        let request = client
            .request(method.parse().unwrap(), format!("{}{path}", self.url))
            .header("authorization", format!("Bearer {TOKEN}"))
            .header("content-type", format!("application/{content_type}"))
            .body(if body.is_null() {
                String::new()
            } else {
                body.to_string()
            });
        let response = request.send().map_err(|error| error.to_string())?;
        let status = response.status();
        let text = response.text().unwrap_or_default();
        let value = serde_json::from_str(&text).ok();
        value.filter(|_| status.is_success()).ok_or(text)
    }

    fn wait_for(&self, path: &str, is_ready: impl Fn(&Value) -> bool) -> Value {
        let began = Instant::now();
        loop {
            match self.request("GET", path, &Value::Null) {
                Ok(object) if is_ready(&object) => return object,
                last if began.elapsed() > Duration::from_secs(180) => {
                    panic!("{}\n{path}: {last:?}", text(&self.dir.path().join("log")))
                }
                _ => std::thread::sleep(Duration::from_millis(200)),
            }
        }
    }

    fn set_status(&self, pod: &Value, status: Value) {
        let path = format!("{PODS}/{}/status", string(&pod["metadata"]["name"]));
        self.request("PATCH", &path, &json!({"status": status}))
            .unwrap();
    }

    fn report_exit(&self, pod: &Value, code: i32) {
        let container = &pod["spec"]["containers"][0];
        let status = json!({
            "name": container["name"], "image": container["image"], "imageID": "", "ready": false, "restartCount": 0,
            "state": {"terminated": {"exitCode": code}},
        });
        let phase = if code == 0 { "Succeeded" } else { "Failed" };
        self.set_status(pod, json!({"phase": phase, "containerStatuses": [status]}));
    }
}

fn index_of(pod: &Value) -> &str {
    string(&pod["metadata"]["annotations"]["batch.kubernetes.io/job-completion-index"])
}

/// The value of an entry of a container's `env`.
fn variable<'a>(pod: &'a Value, entry: &'a Value) -> &'a str {
    entry["value"].as_str().unwrap_or_else(|| {
        let field = string(&entry["valueFrom"]["fieldRef"]["fieldPath"]);
        let field = field.trim_start_matches("metadata.").trim_end_matches("']");
        let (map, key) = field.split_once("['").unwrap();
        string(&pod["metadata"][map][key])
    })
}

/// Stores the requests that reproduce etcd #22209 as a finding of an earlier hunt, which the next hunt replays first.
fn add_earlier_finding(machine: &Machine, hunt: &Path) {
    let dir = hunt.join("finds/earlier");
    machine.create_dir(&dir);
    let requests = [
        json!({"members": 1, "clients": 1}),
        json!({"call": "Lease/LeaseGrant", "request": {"ID": "7", "TTL": "600"}}),
        json!({"call": "KV/Put", "request": {"key": "YQ==", "lease": "7"}}),
        json!({"call": "KV/Range", "request": {"key": "YQ==", "keysOnly": true}}),
    ];
    let requests = requests.map(|line| format!("{line}\n")).concat();
    fs::write(dir.join("requests.jsonl"), requests).unwrap();
    let sign = json!({"by": "", "call": "", "what": "", "says": "", "site": ""});
    let find = json!({"name": "", "sign": sign, "title": "", "explanation": [], "ends_again": false, "times": 1, "tried": []});
    fs::write(dir.join("find.json"), find.to_string()).unwrap();
}

/// Runs a pod's container as its user, with directories for its volumes. A volume claim is shared by all pods.
fn run_pod(machine: &Machine, pod: &Value, extra_args: &[&str]) -> (i32, String) {
    let container = &pod["spec"]["containers"][0];
    let mounts = list(&container["volumeMounts"]).iter().map(|mount| {
        let mut volumes = list(&pod["spec"]["volumes"]).iter();
        let volume = volumes
            .find(|volume| volume["name"] == mount["name"])
            .unwrap();
        let dir = match volume.get("persistentVolumeClaim") {
            Some(_) => machine.path("claim"),
            None => machine.path(&format!("pod-{}/{}", index_of(pod), string(&mount["name"]))),
        };
        (string(&mount["mountPath"]), dir)
    });
    let mounts = Vec::from_iter(mounts);
    mounts.iter().for_each(|(_, dir)| machine.create_dir(dir));
    let on_host = |text: &str| {
        let words = text.split(' ').map(|word| {
            let mut mounted = mounts
                .iter()
                .filter_map(|(path, dir)| Some((dir, word.strip_prefix(path)?)));
            mounted.next().map_or(word.to_owned(), |(dir, rest)| {
                format!("{}{rest}", dir.display())
            })
        });
        Vec::from_iter(words).join(" ")
    };
    let mut command = machine.command(&machine.path("real/gauntlet"));
    let working_dir = PathBuf::from(on_host(string(&container["workingDir"])));
    command.current_dir(&working_dir).env_remove("HOME");
    for entry in list(&container["env"]) {
        command.env(string(&entry["name"]), on_host(variable(pod, entry)));
    }
    let home = command
        .get_envs()
        .find_map(|(name, value)| value.filter(|_| name == "HOME"));
    let home = PathBuf::from(home.expect("HOME"));
    for dir in [&working_dir, &home] {
        assert!(
            dir.starts_with(machine.path("")),
            "{dir:?} is not on a volume"
        );
    }
    machine.cache_release(&home, "3.7.5");
    add_earlier_finding(machine, &working_dir.join("hunt"));
    let args = list(&container["args"]).iter().map(string);
    let args = args.map(|arg| {
        if arg == "8h" {
            "3s".into()
        } else {
            on_host(arg)
        }
    });
    command.arg("gauntlet").args(args);
    run(command
        .args(["--by", "requests", "--seed", "1"])
        .args(extra_args))
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn a_finding_fails_its_shard_and_the_others_continue() {
    let job = parse_yaml(&code_block(RECIPES, "yaml", "kind: Job"));
    let spec = &job["spec"]["template"]["spec"];
    let user = spec["securityContext"]["runAsUser"].as_u64().unwrap();
    assert!(user != 0 && spec["securityContext"]["fsGroup"] == user);
    let limits = &spec["containers"][0]["resources"]["limits"];
    assert!(limits["cpu"].is_string() && limits["memory"].is_string());
    let machine = Machine::new(user.try_into().unwrap());

    let plane = ControlPlane::start();
    plane
        .request("POST", &format!("{JOBS}?fieldValidation=Strict"), &job)
        .unwrap();
    let job_path = format!("{JOBS}/{}", string(&job["metadata"]["name"]));
    let pods = plane.wait_for(PODS, |pods| list(&pods["items"]).len() == 4);
    let mut pods = list(&pods["items"]).to_vec();
    pods.sort_by(|a, b| index_of(a).cmp(index_of(b)));
    for pod in &pods {
        plane.set_status(pod, json!({"phase": "Running"}));
    }

    // All shards see the same bug. It is new to the first.
    let (code, printed) = run_pod(&machine, &pods[0], &["--forget", "22209"]);
    assert_eq!(code, 1, "{printed}");
    plane.report_exit(&pods[0], code);
    plane.wait_for(&job_path, |job| job["status"]["failed"] == 1);
    for pod in &pods[1..] {
        let (code, printed) = run_pod(&machine, pod, &[]);
        assert!(
            code == 0 && printed.contains("etcd #22209"),
            "exit code {code}: {printed}"
        );
        let path = format!("{PODS}/{}", string(&pod["metadata"]["name"]));
        let current = plane.request("GET", &path, &Value::Null).unwrap();
        assert!(
            current["metadata"]["deletionTimestamp"].is_null(),
            "{current}"
        );
        plane.report_exit(pod, code);
    }
    let has_failed = |job: &Value| {
        let mut conditions = job["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|condition| condition["type"] == "Failed")
    };
    let status = &plane.wait_for(&job_path, has_failed)["status"];
    assert_eq!(
        (&status["failedIndexes"], &status["completedIndexes"]),
        (&json!("0"), &json!("1-3"))
    );

    // The manual's commands that collect the findings.
    std::os::unix::fs::symlink(machine.path("claim"), machine.path("workspace/ARCHIVES")).unwrap();
    let collect = code_block("docs/hunting.md", "sh", "ARCHIVES");
    let shell = |script: &str| {
        run(machine
            .command(&machine.path("real/gauntlet"))
            .args(["sh", "-ec", script]))
    };
    let (code, printed) = shell(&collect);
    assert!(
        code == 1 && printed.contains("  New  ") && !printed.contains("missing"),
        "{printed}"
    );
    let (_, printed) = shell(&format!("rm -r hunt ARCHIVES/shard-3-*\n{collect}"));
    assert!(printed.contains("Shard 3/4 is missing"), "{printed}");
}
