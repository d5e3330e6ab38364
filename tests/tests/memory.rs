//! Tests that an idle broker with default settings uses little memory.

use skylark_tests::{Options, Server, TempDir};
use std::time::{Duration, Instant};

const MIB: u64 = 1 << 20;
const MAX_ANONYMOUS: u64 = 16 * MIB;
const MAX_RESIDENT: u64 = 30 * MIB;

#[test]
fn idle_broker_is_small() {
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default());
    // Send one message, to check that the broker becomes idle again after the flush and table save that the message
    // triggers.
    let sent = server.connect().send("TestTopic", 0, "a", b"hello").expect("response");
    assert!(sent.is_ok(), "{sent:?}");
    // This test measures five idle seconds, so it has to wait in real time.
    let end = Instant::now() + Duration::from_secs(5);
    let mut anonymous = 0;
    let mut resident = 0;
    while Instant::now() < end {
        anonymous = server.memory("RssAnon");
        resident = server.memory("VmRSS");
        std::thread::sleep(Duration::from_millis(100));
    }
    println!("RssAnon {} KiB, VmRSS {} KiB", anonymous / 1024, resident / 1024);
    assert!(anonymous < MAX_ANONYMOUS, "{anonymous} bytes of anonymous memory");
    assert!(resident < MAX_RESIDENT, "{resident} bytes resident");
    server.assert_healthy();
}
