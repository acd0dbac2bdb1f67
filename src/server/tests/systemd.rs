//! Notifications to the service manager.

use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use crate::program::{Program, isthmus};
use rustix::process::Signal;

/// Waits for the next message that is not for the watchdog.
fn hear(socket: &UnixDatagram) -> String {
    loop {
        let mut buffer = [0; 1024];
        let len = socket.recv(&mut buffer).expect("a message");
        let text = String::from_utf8_lossy(&buffer[..len]).into_owned();
        if text != "WATCHDOG=1" {
            return text;
        }
    }
}

fn follow(socket: &UnixDatagram, address: &str) {
    socket.set_read_timeout(Some(Duration::from_secs(20))).expect("set");
    let environment = [("NOTIFY_SOCKET", address), ("WATCHDOG_USEC", "150000")];
    // Read meanwhile, or a slow start fills the socket with watchdog messages and loses this one.
    let mut program = std::thread::scope(|scope| {
        scope.spawn(|| assert!(hear(socket).starts_with("READY=1\n")));
        Program::start(&[], &environment)
    });
    for _ in 0..3 {
        let mut buffer = [0; 1024];
        let len = socket.recv(&mut buffer).expect("a message");
        assert_eq!(&buffer[..len], b"WATCHDOG=1");
    }
    program.signal(Signal::HUP);
    let reloading = hear(socket);
    let since = reloading.strip_prefix("RELOADING=1\nMONOTONIC_USEC=").expect("reloading");
    assert!(since.parse::<u64>().is_ok_and(|micros| micros > 0), "{since}");
    assert!(hear(socket).starts_with("READY=1\n"));
    assert_eq!(program.stop(Signal::TERM), Some(0));
    assert!(hear(socket).starts_with("STOPPING=1\n"));
}

#[test]
fn service_manager_is_notified_of_start_reload_and_stop() {
    let dir = tempfile::tempdir().expect("directory");
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("bound");
    follow(&socket, path.to_str().expect("UTF-8"));
}

#[test]
fn node_that_waits_for_others_counts_as_started() {
    let dir = tempfile::tempdir().expect("directory");
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("bound");
    socket.set_read_timeout(Some(Duration::from_secs(20))).expect("set");
    let free = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("bound"));
    let ports = free.each_ref().map(|free| free.local_addr().expect("an address").port());
    drop(free);
    let nodes = ports.iter().zip(1..).map(|(port, number)| format!("{number}@127.0.0.1:{port}"));
    let nodes = format!("cluster.nodes={}", nodes.collect::<Vec<_>>().join(","));
    let mut command = isthmus();
    for setting in ["cluster.node=1", "cluster.tls=off", &nodes] {
        command.args(["--set", setting]);
    }
    for listener in ["amqp", "http", "mqtt", "stomp", "any", "aws"] {
        command.args(["--set", &format!("listeners.{listener}=127.0.0.1:0")]);
    }
    command.arg("--data-dir").arg(dir.path().join("data"));
    let mut child = command.env("NOTIFY_SOCKET", &path).spawn().expect("starts");
    let heard = hear(&socket);
    child.kill().and_then(|()| child.wait()).expect("killed");
    assert_eq!(heard, "READY=1\nSTATUS=waiting for the other nodes of the cluster");
}

#[test]
fn abstract_sockets_are_supported() {
    let name = format!("isthmus-test-{}", std::process::id());
    let address = SocketAddr::from_abstract_name(&name).expect("an address");
    let socket = UnixDatagram::bind_addr(&address).expect("bound");
    follow(&socket, &format!("@{name}"));
}

#[test]
fn missing_socket_and_foreign_watchdog_are_ignored() {
    let environment =
        [("NOTIFY_SOCKET", "/nowhere/notify"), ("WATCHDOG_USEC", "150000"), ("WATCHDOG_PID", "1")];
    let mut program = Program::start(&[], &environment);
    assert_eq!(program.stop(Signal::TERM), Some(0));
}
