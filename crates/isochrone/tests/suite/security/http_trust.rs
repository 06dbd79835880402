//! A web page in a browser on the node's machine is not trusted as that machine's programs are.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::common::Server;

#[test]
fn trust_depends_on_host_and_origin() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start_with(dir.path(), &["--tls-name", "db.example"]);
    let status = |target: &str, headers: &str| {
        let (mut socket, mut answer) = (TcpStream::connect(server.http).unwrap(), [0; 12]);
        socket.write_all(format!("GET {target} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).unwrap();
        socket.read_exact(&mut answer).unwrap();
        str::from_utf8(&answer[9..]).unwrap().parse::<u16>().unwrap()
    };
    let (all, monitoring, health, malformed) = ([200; 3], [200, 200, 401], [200, 401, 401], [400; 3]);
    for (headers, expected) in [
        ("Host: LocalHost", all),
        ("Host: [::1]", all),
        ("Host: [::1]:8433", all),
        ("Host: 127.0.0.1:8433\r\nOrigin: http://127.0.0.1:8433", all),
        ("Host: db.example", monitoring),
        ("Accept: */*", monitoring),
        ("Host: localhost\r\nSec-Fetch-Site: cross-site", monitoring),
        ("Host: localhost\r\nAuthorization: Basic !", monitoring),
        ("Host: other.example", health),
        ("Host: localhost.example", health),
        ("Host:", health),
        ("Host: localhost\r\nOrigin: https://other.example", health),
        ("Host: localhost:8433\r\nOrigin: http://localhost:3000", health),
        ("Host: localhost\r\nOrigin: null", health),
        ("Host: a{b.example", malformed),
        ("Host: é.example", malformed),
        ("Host: other.example@localhost", malformed),
        ("Host: localhost:x", malformed),
        ("Host: [127.0.0.1]", malformed),
        ("Host: localhost\r\nHost: other.example", malformed),
    ] {
        let got = ["/health", "/metrics", "/changes/snapshot"].map(|path| status(path, headers));
        assert_eq!(got, expected, "{headers}");
    }
    assert_eq!(status("http://other.example/changes", "Host: localhost"), 401);
    assert_eq!(status("/changes", "Host: other.example\r\nAuthorization: Basic cm9vdDo="), 401);
}
