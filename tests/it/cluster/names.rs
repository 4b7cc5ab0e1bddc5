//! A host name with several addresses, such as that of a headless Service in Kubernetes.

use crate::harness::{Cluster, Options, eventually, free_addresses};
use std::ffi::OsStr;
use std::net::{SocketAddrV4, TcpListener};
use std::path::Path;
use std::process::Command;

/// Returns a command that sees `hosts` as `/etc/hosts`, in a mount namespace of its own.
fn with_hosts(hosts: &Path, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#]);
    command.arg(hosts).arg(program).env("RESOLV_MULTI", "on");
    command
}

fn start_joining(cluster: &mut Cluster, node: usize, hosts: &Path, address: &str) {
    let server = cluster.command(node);
    let mut command = with_hosts(hosts, server.get_program());
    command.args(server.get_args().filter(|arg| !arg.to_string_lossy().starts_with("--join")));
    command.args(["--join", address]);
    command.envs(server.get_envs().filter_map(|(name, value)| Some((name, value?))));
    cluster.start_node_with(node, command);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_through_the_only_useful_address_of_a_name() {
    let hosts = tempfile::NamedTempFile::new().unwrap();
    let hosts = hosts.path();
    if !with_hosts(hosts, "true").output().is_ok_and(|output| output.status.success()) {
        return eprintln!("skipped: cannot mount a file system");
    }
    let free: SocketAddrV4 = free_addresses(1)[0].parse().unwrap();
    let ([_, a, b, _], port) = (free.ip().octets(), free.port());
    let ips = [1, 2, 3, 4, 5].map(|last| format!("127.{a}.{b}.{last}"));
    std::fs::write(hosts, ips.each_ref().map(|ip| format!("{ip} nodes.test\n")).concat()).unwrap();
    let [own, silent, closed, waiting, member] = ips.map(|ip| format!("{ip}:{port}"));
    let _silent = TcpListener::bind(silent).unwrap();

    let mut cluster = Cluster::prepare(Options::with_nodes(1));
    let (joining, stuck) = (cluster.add_node(), cluster.add_node());
    cluster.nodes[0].peer = member;
    cluster.nodes[joining].peer = own;
    cluster.nodes[stuck].peer = waiting;
    cluster.start_node(0);
    cluster.wait_until_healthy().await;
    start_joining(&mut cluster, stuck, hosts, &closed);
    eventually("a node outside the cluster accepts connections", async || {
        cluster.client.get(cluster.url(stuck, "/livez")).send().await.ok()
    })
    .await;

    start_joining(&mut cluster, joining, hosts, &format!("nodes.test:{port}"));
    eventually("the node has joined", async || cluster.get(joining, "/readyz").await).await;
    let view = cluster.get(0, "/v1/cluster").await.unwrap();
    assert_eq!(view["brokers"].as_array().unwrap().len(), 2, "{view}");
}
