//! etcdctl's flags and environment variables, for every command that connects to a running cluster.

use std::ffi::OsString;
use std::path::PathBuf;

use client::connect::{ConnectOptions, Login, Transport};
use runner::system::usage::usage;

/// The clap IDs of the connection flags, for use in `conflicts_with_all`.
pub(super) const FLAGS: [&str; 8] = [
    "endpoints",
    "cacert",
    "cert",
    "key",
    "insecure_skip_tls_verify",
    "insecure_transport",
    "user",
    "password",
];

#[derive(Debug, Default, clap::Args)]
pub(super) struct ConnectionArgs {
    /// Client URLs of a running cluster's members, or unix://PATH [env: ETCDCTL_ENDPOINTS].
    #[arg(long, value_name = "URL,URL…", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// CA certificate for verifying the members, if the system does not trust it [env: ETCDCTL_CACERT].
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Client certificate [env: ETCDCTL_CERT].
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate [env: ETCDCTL_KEY].
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Use TLS, but accept any certificate from the members [env: ETCDCTL_INSECURE_SKIP_TLS_VERIFY].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse_bool)]
    insecure_skip_tls_verify: Option<bool>,
    /// If false, use TLS even without another TLS flag [env: ETCDCTL_INSECURE_TRANSPORT].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse_bool)]
    insecure_transport: Option<bool>,
    /// User to log in as. Prefer the variable: other local users can see command lines [env: ETCDCTL_USER].
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    user: Option<String>,
    /// Password, if it is not part of --user [env: ETCDCTL_PASSWORD].
    #[arg(long, value_name = "PASSWORD")]
    password: Option<String>,
}

impl ConnectionArgs {
    /// The options from the flags, or else from etcdctl's variables. `None` if neither names an endpoint.
    pub(super) fn options(&self) -> anyhow::Result<Option<ConnectOptions>> {
        self.options_with(&|name| std::env::var_os(name))
    }

    /// Like [`ConnectionArgs::options`], but `None` unless `--endpoints` was passed.
    pub(super) fn options_if_named(&self) -> anyhow::Result<Option<ConnectOptions>> {
        if !self.endpoints.is_empty() {
            return self.options();
        }
        if !self.typed().is_empty() || self.password.is_some() {
            return Err(usage(
                "--cacert, --cert, --key, --insecure-skip-tls-verify, --insecure-transport, --user and --password need --endpoints",
            ));
        }
        Ok(None)
    }

    /// The TLS and login flags as they were passed, without the password.
    pub(super) fn typed(&self) -> Vec<String> {
        let paths = [
            ("cacert", &self.cacert),
            ("cert", &self.cert),
            ("key", &self.key),
        ];
        let paths = paths
            .into_iter()
            .filter_map(|(flag, path)| Some(format!("--{flag}={}", path.as_ref()?.display())));
        let user = self.user.as_deref().and_then(|user| user.split(':').next());
        let switches = [
            ("insecure-skip-tls-verify", self.insecure_skip_tls_verify),
            ("insecure-transport", self.insecure_transport),
        ];
        let switches = switches
            .into_iter()
            .filter_map(|(flag, value)| Some(format!("--{flag}={}", value?)));
        paths
            .chain(switches)
            .chain(user.map(|user| format!("--user={user}")))
            .collect()
    }

    fn options_with(
        &self,
        environment: &dyn Fn(&str) -> Option<OsString>,
    ) -> anyhow::Result<Option<ConnectOptions>> {
        let variable = |name| environment(name).filter(|value| !value.is_empty());
        let text = |name| Some(variable(name)?.to_string_lossy().into_owned());
        let path =
            |flag: &Option<PathBuf>, name| flag.clone().or(variable(name).map(PathBuf::from));

        let mut endpoints = self.endpoints.clone();
        if endpoints.is_empty() {
            let Some(list) = text("ETCDCTL_ENDPOINTS") else {
                return Ok(None);
            };
            endpoints.push(list);
        }
        let (cert, key) = (
            path(&self.cert, "ETCDCTL_CERT"),
            path(&self.key, "ETCDCTL_KEY"),
        );
        if cert.is_some() != key.is_some() {
            return Err(usage(
                "pass both --cert and --key (or set ETCDCTL_CERT and ETCDCTL_KEY), or neither",
            ));
        }
        // A password in --user takes precedence over the variable.
        let has_password = self.user.as_ref().is_some_and(|user| user.contains(':'));
        let password = self.password.clone();
        let password = password.or(text("ETCDCTL_PASSWORD").filter(|_| !has_password));
        let user = self.user.clone().or(text("ETCDCTL_USER"));
        let options = ConnectOptions {
            endpoints,
            cacert: path(&self.cacert, "ETCDCTL_CACERT"),
            identity: cert.zip(key),
            login: user.map(|user| login(user, password)).transpose()?,
        };
        let options = options.with_transport(self.transport(&text)?);
        options.map(Some).map_err(|error| usage(error.to_string()))
    }

    fn transport(
        &self,
        variable: &dyn Fn(&'static str) -> Option<String>,
    ) -> anyhow::Result<Transport> {
        let switch = |flag: Option<bool>, name| match (flag, variable(name)) {
            (None, Some(text)) => parse_bool(&text)
                .map(Some)
                .map_err(|hint| usage(format!("{name} is {text:?}: {hint}"))),
            _ => Ok(flag),
        };
        let skips_verification = switch(
            self.insecure_skip_tls_verify,
            "ETCDCTL_INSECURE_SKIP_TLS_VERIFY",
        )?;
        let allows_plaintext = switch(self.insecure_transport, "ETCDCTL_INSECURE_TRANSPORT")?;
        Ok(match (skips_verification, allows_plaintext) {
            (Some(true), _) => Transport::UnverifiedTls,
            (_, Some(false)) => Transport::Tls,
            _ => Transport::Plaintext,
        })
    }
}

/// Parses a Boolean value in the spellings that etcdctl accepts.
fn parse_bool(text: &str) -> Result<bool, &'static str> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
        _ => Err("use true or false"),
    }
}

fn login(user: String, password: Option<String>) -> anyhow::Result<Login> {
    if let Some(password) = password {
        return Ok(Login { user, password });
    }
    let (user, password) = user.split_once(':').ok_or_else(|| {
        usage("--user has no password: pass NAME:PASSWORD, or set ETCDCTL_PASSWORD")
    })?;
    Ok(Login {
        user: user.to_owned(),
        password: password.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(args: &ConnectionArgs, set: &[(&str, &str)]) -> anyhow::Result<ConnectOptions> {
        let environment = |name: &str| {
            let (_, value) = set.iter().find(|(known, _)| *known == name)?;
            Some(OsString::from(value))
        };
        Ok(args.options_with(&environment)?.unwrap_or_default())
    }

    #[test]
    fn flags_take_precedence_over_etcdctls_variables() {
        let set = [
            ("ETCDCTL_ENDPOINTS", "a:1,b:2"),
            ("ETCDCTL_CACERT", ""),
            ("ETCDCTL_USER", "ops"),
            ("ETCDCTL_PASSWORD", "x:y"),
        ];
        let found = options(&ConnectionArgs::default(), &set).unwrap();
        assert_eq!(found.endpoints, ["http://a:1", "http://b:2"]);
        assert_eq!(found.cacert, None);
        assert_eq!(found.login, login("ops:x:y".into(), None).ok());

        let args = ConnectionArgs {
            endpoints: vec!["c:3".into()],
            user: Some("root:z".into()),
            ..ConnectionArgs::default()
        };
        let found = options(&args, &set).unwrap();
        assert_eq!(found.endpoints, ["http://c:3"]);
        assert_eq!(found.login.unwrap().password, "z");
    }

    #[test]
    fn only_the_flag_or_its_variable_turns_verification_off() {
        let skip = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY";
        for (flag, variable, expected) in [
            (None, (skip, "1"), Some("https+insecure://a:1")),
            (Some(true), (skip, "0"), Some("https+insecure://a:1")),
            (Some(false), (skip, "true"), Some("http://a:1")),
            (None, (skip, "false"), Some("http://a:1")),
            (
                None,
                ("ETCDCTL_INSECURE_TRANSPORT", "f"),
                Some("https://a:1"),
            ),
            (None, (skip, "no"), None),
            (None, ("ETCDCTL_ENDPOINTS", "https+insecure://a:1"), None),
        ] {
            let args = ConnectionArgs {
                insecure_skip_tls_verify: flag,
                ..ConnectionArgs::default()
            };
            let found = options(&args, &[variable, ("ETCDCTL_ENDPOINTS", "a:1")]);
            let endpoint = found.ok().map(|found| found.endpoints.concat());
            assert_eq!(endpoint.as_deref(), expected, "{flag:?} {variable:?}");
        }
    }

    #[test]
    fn half_a_credential_is_an_error() {
        for (name, expected) in [("ETCDCTL_USER", "no password"), ("ETCDCTL_CERT", "--key")] {
            let set = [("ETCDCTL_ENDPOINTS", "a:1"), (name, "x")];
            let error = options(&ConnectionArgs::default(), &set).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
