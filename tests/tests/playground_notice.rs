//! A server tells its user how to get the playground if, and only if, its binary was built without it.

use skylark_tests::{Options, Server, TempDir};
use std::io::{Read, Write};
use std::net::TcpStream;

const REMEDY: &str = "run `cargo xtask install`";

#[test]
fn log_and_page_name_the_remedy_only_without_a_playground() {
    let dirs = [TempDir::new(), TempDir::new(), TempDir::new()];
    let www = dirs[2].join("www").to_str().expect("UTF-8 text").to_owned();
    let servers = [
        Server::start(&dirs[0], &Options::default()),
        Server::start_node(&dirs[1], &["namesrv", "--listen", "127.0.0.1:0"]),
        Server::start(&dirs[2], &Options::default().with(&["--www", &www])),
    ];
    for server in &servers {
        let mut stream = TcpStream::connect(&server.namesrv).expect("connect");
        let mut page = String::new();
        write!(stream, "GET / HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", server.namesrv).expect("send");
        stream.read_to_string(&mut page).expect("read the response");
        let expected = usize::from(!page.contains("<!doctype html>"));
        assert_eq!(page.matches(REMEDY).count(), expected, "{page}");
        assert_eq!(server.stderr().matches(REMEDY).count(), expected, "{}", server.stderr());
    }
}
