//! Reads the flags with which a fixture starts etcd.

use std::net::{Ipv4Addr, SocketAddr};

const LISTEN_FLAG: &str = "listen-client-urls";

/// etcd's default for [`LISTEN_FLAG`].
const DEFAULT_URL: &str = "http://localhost:2379";

/// The addresses to serve clients on. `env` looks up a variable, which etcd reads if the flag is missing. Fails if the
/// flags ask for something that one stand-in cannot provide.
pub(super) fn client_addresses(
    flags: &[String],
    env: impl Fn(&str) -> Option<String>,
) -> Result<Vec<SocketAddr>, String> {
    let setting = |name: &str| {
        let variable = format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
        flag_value(flags, name).or_else(|| env(&variable))
    };
    if setting("config-file").is_some() {
        return Err(format!("--config-file is not read: pass --{LISTEN_FLAG}"));
    }
    if setting("initial-cluster").is_some_and(|members| has_several_members(&members)) {
        return Err("--initial-cluster names several members: start one etcd, which stands for a whole cluster".into());
    }
    let urls = setting(LISTEN_FLAG).unwrap_or_else(|| DEFAULT_URL.into());
    let addresses = urls.split(',').map(|url| {
        let expected = "expected http://HOST:PORT with a loopback host";
        loopback_address(url).ok_or_else(|| format!("--{LISTEN_FLAG} {url}: {expected}"))
    });
    let mut addresses = addresses.collect::<Result<Vec<_>, _>>()?;
    addresses.sort();
    addresses.dedup();
    Ok(addresses)
}

/// The last value of a flag. Go accepts one or two hyphens, and `=` or a separate argument.
fn flag_value(flags: &[String], name: &str) -> Option<String> {
    let mut values = flags.iter().enumerate().filter_map(|(index, flag)| {
        let rest = flag
            .strip_prefix('-')?
            .trim_start_matches('-')
            .strip_prefix(name)?;
        match rest.strip_prefix('=') {
            Some(value) => Some(value.to_owned()),
            None => flags.get(index + 1).filter(|_| rest.is_empty()).cloned(),
        }
    });
    values.next_back()
}

fn has_several_members(initial_cluster: &str) -> bool {
    let mut names = initial_cluster
        .split(',')
        .map(|member| member.split('=').next());
    let first = names.next();
    names.any(|name| Some(name) != first)
}

/// A wildcard address is served on loopback only.
fn loopback_address(url: &str) -> Option<SocketAddr> {
    let authority = url.strip_prefix("http://")?.trim_end_matches('/');
    let mut address: SocketAddr = authority.replace("localhost:", "127.0.0.1:").parse().ok()?;
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    address.ip().is_loopback().then_some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(flags: &str, variable: Option<&str>) -> Result<String, String> {
        let flags: Vec<_> = flags.split(' ').map(str::to_owned).collect();
        let env = |name: &str| {
            variable
                .filter(|_| name == "ETCD_LISTEN_CLIENT_URLS")
                .map(str::to_owned)
        };
        client_addresses(&flags, env).map(|addresses| format!("{addresses:?}"))
    }

    #[test]
    fn addresses_are_read_as_etcd_reads_them() {
        for (flags, variable, expected) in [
            (
                "--name=a --listen-client-urls=http://127.0.0.1:7",
                None,
                "[127.0.0.1:7]",
            ),
            (
                "-listen-client-urls http://localhost:7/,http://[::1]:8",
                None,
                "[127.0.0.1:7, [::1]:8]",
            ),
            (
                "--listen-client-urls=http://0.0.0.0:7",
                Some("http://127.0.0.1:9"),
                "[127.0.0.1:7]",
            ),
            (
                "--initial-cluster-state new",
                Some("http://127.0.0.1:9"),
                "[127.0.0.1:9]",
            ),
            (
                "--initial-cluster a=http://x:1,a=http://y:1",
                None,
                "[127.0.0.1:2379]",
            ),
        ] {
            assert_eq!(
                addresses(flags, variable).as_deref(),
                Ok(expected),
                "{flags}"
            );
        }
    }

    #[test]
    fn what_cannot_be_served_is_rejected() {
        for (flags, expected) in [
            ("--listen-client-urls=http://192.0.2.1:7", "loopback"),
            (
                "--listen-client-urls=https://127.0.0.1:7",
                "expected http://",
            ),
            (
                "--initial-cluster=a=http://x:1,b=http://y:1",
                "several members",
            ),
            ("--config-file etcd.yml", "--config-file"),
        ] {
            assert!(
                addresses(flags, None).unwrap_err().contains(expected),
                "{flags}"
            );
        }
    }
}
