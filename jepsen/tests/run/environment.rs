//! Tests of the environments: links can be cut in one direction, a power cut discards unflushed data, and all resources
//! are cleaned up.

use jepsen::environment::janitor::is_mounted;
use jepsen::environment::{
    Contents, Environment, Host, Injector, Janitor, Kind, Layer, Plan, Tampering, address_of,
};
use std::fs::{self, File};
use std::io::Write as _;
use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

use super::{PATIENCE, until};

/// The sentinel packet, which is sent last and marks the end of a test sequence.
const LAST: u32 = u32::MAX;

fn janitor() -> Arc<Janitor> {
    Arc::new(Janitor::start(Path::new(env!("CARGO_BIN_EXE_jepsen"))).unwrap())
}

fn built(dir: &TempDir, kind: Kind, nodes: u8) -> Environment {
    let (dir, logs) = (dir.path().join("run"), dir.path().to_owned());
    let plan = Plan { kind, nodes, dir, logs, volume_bytes: 64 << 20, seed: 7 };
    Environment::build(&plan, janitor()).unwrap()
}

/// Binds a UDP socket in a node's network namespace.
fn socket(environment: &Environment, id: u8) -> UdpSocket {
    let site = environment.sites.iter().find(|site| site.id == id).unwrap();
    let address = (address_of(Host::Node(id)), 9000);
    let socket =
        site.namespace.as_ref().unwrap().inside(|| UdpSocket::bind(address).unwrap()).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

fn send(from: &UdpSocket, to: &UdpSocket, numbers: impl IntoIterator<Item = u32>) {
    for number in numbers {
        from.send_to(&number.to_le_bytes(), to.local_addr().unwrap()).unwrap();
    }
}

/// Returns the arrival time of each packet before the sentinel.
fn received(socket: &UdpSocket) -> Vec<Instant> {
    let mut arrived = Vec::new();
    loop {
        let mut packet = [0; 4];
        assert_eq!(socket.recv(&mut packet).unwrap(), packet.len());
        if u32::from_le_bytes(packet) == LAST {
            return arrived;
        }
        arrived.push(Instant::now());
    }
}

pub(crate) fn packets_are_cut_one_way_delayed_lost_and_doubled_as_the_table_says() {
    let dir = tempfile::tempdir().unwrap();
    let environment = built(&dir, Kind::Namespaces, 2);
    let links = &environment.links;
    let (one, two) = (socket(&environment, 1), socket(&environment, 2));
    let there = (Host::Node(1), Host::Node(2));
    // Sends `count` packets from node 1 to node 2 with `layer` on the link.
    let under = |fault: u64, layer: Layer, count: u32| {
        let before = links.traffic(&[there]);
        links.impose(fault, &[there], layer);
        send(&one, &two, 0..count);
        // Remove the layer only after the switch has processed every packet.
        until("the switch has processed every packet", || {
            let now = links.traffic(&[there]);
            let decided = now.passed + now.dropped - before.passed - before.dropped;
            decided == u64::from(count)
        });
        links.lift(fault);
    };
    send(&one, &two, (0..50).chain([LAST]));
    assert_eq!(received(&two).len(), 50);

    under(1, Layer::CUT, 20);
    send(&two, &one, (0..20).chain([LAST]));
    send(&one, &two, [LAST]);
    assert_eq!((received(&two).len(), received(&one).len()), (0, 20));
    assert_eq!(links.traffic(&[there]).dropped, 20);

    // Delayed packets are delivered in time order, so the sentinel arrives last.
    let delay = Duration::from_millis(120);
    links.impose(2, &[there], Layer { delay, ..Layer::default() });
    let sent = Instant::now();
    send(&one, &two, (0..10).chain([LAST]));
    let arrived = received(&two);
    assert_eq!(arrived.len(), 10);
    assert!(arrived.iter().all(|at| *at >= sent + delay), "{:?}", arrived[0] - sent);
    links.lift(2);

    under(3, Layer { lost_permille: 500, ..Layer::default() }, 200);
    send(&one, &two, [LAST]);
    assert!((60..140).contains(&received(&two).len()));

    under(4, Layer { doubled_permille: 1000, ..Layer::default() }, 20);
    send(&one, &two, [LAST]);
    assert_eq!(received(&two).len(), 40);
    environment.janitor.finish().unwrap();
}

pub(crate) fn a_power_cut_takes_what_was_not_flushed_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let environment = built(&dir, Kind::Namespaces, 1);
    let site = &environment.sites[0];
    let volume = site.volume.as_ref().unwrap();
    fs::create_dir_all(&site.data).unwrap();
    let mut kept = File::create(site.data.join("kept")).unwrap();
    kept.write_all(&[1; 10_000]).unwrap();
    kept.sync_all().unwrap();
    for path in [site.data.as_path(), volume.path()] {
        File::open(path).unwrap().sync_all().unwrap();
    }
    fs::write(site.data.join("lost"), vec![2; 30_000]).unwrap();
    drop(kept);
    let before = Contents::of(&site.data).unwrap();
    volume.cut_power().unwrap();
    assert!(fs::write(site.data.join("late"), "x").is_err());
    assert!(volume.recover().unwrap() > 0);
    let after = Contents::of(&site.data).unwrap();
    assert_eq!(before.lost_in(&after), 30_000);
    assert_eq!(fs::read(site.data.join("kept")).unwrap(), [1; 10_000]);

    let taken = volume.fill(100_000).unwrap();
    assert!(taken > 10 << 20, "{taken}");
    let error = fs::write(site.data.join("large"), vec![3; 1_000_000]).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
    let inherited = File::open(volume.path().join("filler")).unwrap();
    volume.drain().unwrap();
    fs::write(site.data.join("large"), vec![3; 1_000_000]).unwrap();
    drop(inherited);
    environment.janitor.finish().unwrap();
}

pub(crate) fn nothing_is_left_behind_however_a_run_ends() {
    let dir = tempfile::tempdir().unwrap();
    let environment = built(&dir, Kind::Namespaces, 2);
    let mounts: Vec<_> = environment
        .sites
        .iter()
        .map(|site| site.volume.as_ref().unwrap().path().to_owned())
        .collect();
    let namespace = environment.sites[0].namespace.as_ref().unwrap().path().to_owned();
    assert!(namespace.exists());
    // Close the pipe without calling `finish`, as after a panic or a kill.
    drop(environment);
    for mount in &mounts {
        assert!(!is_mounted(mount), "{}", mount.display());
    }
    assert!(!namespace.exists());
    let loops = Command::new("losetup").arg("--list").output().unwrap();
    let loops = String::from_utf8_lossy(&loops.stdout).into_owned();
    assert!(!loops.contains(dir.path().to_str().unwrap()), "{loops}");
}

pub(crate) fn a_tampered_call_fails_until_it_is_let_go() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let script =
        "while true; do if sync -f . 2>/dev/null; then echo ok; else echo bad; fi > said; done";
    let mut child =
        Command::new("sh").args(["-c", script]).current_dir(dir.path()).spawn().unwrap();
    let until_said = |word: &str| {
        until(word, || {
            fs::read_to_string(dir.path().join("said")).unwrap_or_default().trim() == word
        });
    };
    until_said("ok");
    let output = dir.path().join("strace");
    let injector = runtime
        .block_on(Injector::attach(child.id(), Tampering::SyncFails, Vec::new(), output, janitor()))
        .unwrap();
    until_said("bad");
    assert!(runtime.block_on(injector.detach()).unwrap() > 0);
    until_said("ok");
    child.kill().unwrap();
    child.wait().unwrap();
}
