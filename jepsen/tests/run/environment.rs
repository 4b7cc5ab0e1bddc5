//! Tests of the environments: links can be cut in one direction, a power cut discards unflushed
//! data, and all resources are cleaned up.

use jepsen::environment::janitor::is_mounted;
use jepsen::environment::{
    Contents, Environment, Host, Injector, Janitor, Kind, Layer, Plan, SyscallFault, address_of,
};
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::UdpSocket;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

use super::{TIMEOUT, wait_until};

/// The sentinel packet, which is sent last and marks the end of a test sequence.
const SENTINEL: u32 = u32::MAX;

fn janitor() -> Arc<Janitor> {
    Arc::new(Janitor::start(Path::new(env!("CARGO_BIN_EXE_jepsen"))).unwrap())
}

fn build_environment(dir: &TempDir, kind: Kind, nodes: u8) -> Environment {
    let logs = dir.path().to_owned();
    let dir = dir.path().join("run");
    let plan = Plan { kind, nodes, dir, logs, volume_bytes: 64 << 20, seed: 7 };
    Environment::build(&plan, janitor()).unwrap()
}

/// Binds a UDP socket in a node's network namespace.
fn socket(environment: &Environment, id: u8) -> UdpSocket {
    let site = environment.sites.iter().find(|site| site.id == id).unwrap();
    let address = (address_of(Host::Node(id)), 9000);
    let socket =
        site.namespace.as_ref().unwrap().run_inside(|| UdpSocket::bind(address).unwrap()).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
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
        if u32::from_le_bytes(packet) == SENTINEL {
            return arrived;
        }
        arrived.push(Instant::now());
    }
}

pub(crate) fn switch_cuts_delays_drops_and_duplicates_packets() {
    let dir = tempfile::tempdir().unwrap();
    let environment = build_environment(&dir, Kind::Namespaces, 2);
    let links = &environment.links;
    let one = socket(&environment, 1);
    let two = socket(&environment, 2);
    let link = (Host::Node(1), Host::Node(2));
    // Sends `count` packets from node 1 to node 2 with `layer` on the link.
    let send_with_layer = |fault: u64, layer: Layer, count: u32| {
        let before = links.traffic(&[link]);
        links.add_layer(fault, &[link], layer);
        send(&one, &two, 0..count);
        // Remove the layer only after the switch has processed every packet.
        wait_until("the switch has processed every packet", || {
            let after = links.traffic(&[link]);
            let processed = after.passed + after.dropped - before.passed - before.dropped;
            processed == u64::from(count)
        });
        links.remove_layers(fault);
    };
    send(&one, &two, (0..50).chain([SENTINEL]));
    assert_eq!(received(&two).len(), 50);

    send_with_layer(1, Layer::CUT, 20);
    send(&two, &one, (0..20).chain([SENTINEL]));
    send(&one, &two, [SENTINEL]);
    assert_eq!((received(&two).len(), received(&one).len()), (0, 20));
    assert_eq!(links.traffic(&[link]).dropped, 20);

    // Delayed packets are delivered in time order, so the sentinel arrives last.
    let delay = Duration::from_millis(120);
    links.add_layer(2, &[link], Layer { delay, ..Layer::default() });
    let sent = Instant::now();
    send(&one, &two, (0..10).chain([SENTINEL]));
    let arrived = received(&two);
    assert_eq!(arrived.len(), 10);
    assert!(arrived.iter().all(|at| *at >= sent + delay), "{:?}", arrived[0] - sent);
    links.remove_layers(2);

    send_with_layer(3, Layer { lost_permille: 500, ..Layer::default() }, 200);
    send(&one, &two, [SENTINEL]);
    assert!((60..140).contains(&received(&two).len()));

    send_with_layer(4, Layer { doubled_permille: 1000, ..Layer::default() }, 20);
    send(&one, &two, [SENTINEL]);
    assert_eq!(received(&two).len(), 40);
    environment.janitor.finish().unwrap();
}

pub(crate) fn power_cut_discards_only_unflushed_data() {
    let dir = tempfile::tempdir().unwrap();
    let environment = build_environment(&dir, Kind::Namespaces, 1);
    let site = &environment.sites[0];
    let volume = site.volume.as_ref().unwrap();
    fs::create_dir_all(&site.data).unwrap();
    let mut flushed = File::create(site.data.join("kept")).unwrap();
    flushed.write_all(&[1; 10_000]).unwrap();
    flushed.sync_all().unwrap();
    for path in [site.data.as_path(), volume.path()] {
        File::open(path).unwrap().sync_all().unwrap();
    }
    fs::write(site.data.join("lost"), vec![2; 30_000]).unwrap();
    drop(flushed);
    let before = Contents::of(&site.data).unwrap();
    volume.cut_power().unwrap();
    assert!(fs::write(site.data.join("late"), "x").is_err());
    assert!(volume.recover().unwrap() > 0);
    let after = Contents::of(&site.data).unwrap();
    assert_eq!(before.lost_in(&after), 30_000);
    assert_eq!(fs::read(site.data.join("kept")).unwrap(), [1; 10_000]);

    let filled = volume.fill(100_000).unwrap();
    assert!(filled > 10 << 20, "{filled}");
    let error = fs::write(site.data.join("large"), vec![3; 1_000_000]).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
    let inherited = File::open(volume.path().join("filler")).unwrap();
    volume.drain().unwrap();
    fs::write(site.data.join("large"), vec![3; 1_000_000]).unwrap();
    drop(inherited);
    environment.janitor.finish().unwrap();
}

pub(crate) fn recovery_waits_for_mounts_in_other_namespaces() {
    let dir = tempfile::tempdir().unwrap();
    let environment = build_environment(&dir, Kind::Namespaces, 1);
    let volume = environment.sites[0].volume.as_ref().unwrap();
    let mut holder = Command::new("unshare")
        .args(["--mount", "sh", "-c", "echo; sleep 1"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    holder.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    volume.cut_power().unwrap();
    assert!(volume.recover().unwrap() > 0);
    fs::write(volume.path().join("later"), "x").unwrap();
    holder.wait().unwrap();
    environment.janitor.finish().unwrap();
}

pub(crate) fn dropped_environment_releases_all_resources() {
    let dir = tempfile::tempdir().unwrap();
    let environment = build_environment(&dir, Kind::Namespaces, 2);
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

pub(crate) fn syscall_fails_until_the_injector_detaches() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let script =
        "while true; do if sync -f . 2>/dev/null; then echo ok; else echo bad; fi > said; done";
    let mut child =
        Command::new("sh").args(["-c", script]).current_dir(dir.path()).spawn().unwrap();
    let wait_for_output = |expected: &str| {
        wait_until(expected, || {
            fs::read_to_string(dir.path().join("said")).unwrap_or_default().trim() == expected
        });
    };
    wait_for_output("ok");
    let output = dir.path().join("strace");
    let injector = runtime
        .block_on(Injector::attach(
            child.id(),
            SyscallFault::SyncFails,
            Vec::new(),
            output,
            janitor(),
        ))
        .unwrap();
    wait_for_output("bad");
    assert!(runtime.block_on(injector.detach()).unwrap() > 0);
    wait_for_output("ok");
    child.kill().unwrap();
    child.wait().unwrap();
}
