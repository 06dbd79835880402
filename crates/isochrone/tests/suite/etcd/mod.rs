//! etcd's API, through its JSON gateway. `harness/compat/etcd/` compares it with etcd, and runs etcd's own
//! clients.

mod access;
mod elections;
mod formats;
mod limits;
pub mod probes;
mod recovery;
mod watches;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use isochrone_cli::local::{ReservedPort, reserve_ports};
use serde_json::{Value, json};

use crate::common::Server;
use crate::common::cluster::{Cluster, PATIENCE};

/// A node with the port.
struct Node {
    server: Server,
    port: ReservedPort,
}

impl Node {
    fn start(dir: &Path, more: &[&str]) -> Node {
        let port = reserve_ports(1).unwrap().remove(0);
        let server = Server::start_with(dir, &[&["--etcd", &port.address().to_string()], more].concat());
        Node { server, port }
    }

    fn client(&self) -> Client {
        Client::of(self.port.address())
    }
}

/// Three nodes with the port, and a client of each.
async fn three() -> (Cluster, Vec<ReservedPort>, Vec<Client>) {
    let (ports, mut cluster) = (reserve_ports(3).unwrap(), Cluster::prepare(&[]));
    for (place, port) in ports.iter().enumerate() {
        cluster.local.add_arguments_of(place, &["--etcd", &port.address().to_string()]);
    }
    let formed = cluster.local.form(PATIENCE).await;
    cluster.expect(formed);
    let clients = Vec::from_iter(ports.iter().map(|port| Client::of(port.address())));
    (cluster, ports, clients)
}

fn encoded(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

fn decoded(value: &Value) -> String {
    String::from_utf8(BASE64_STANDARD.decode(value.as_str().unwrap_or_default()).unwrap()).unwrap()
}

fn number(value: &Value) -> i64 {
    value.as_str().map_or(0, |text| text.parse().unwrap())
}

/// The keys that begin with a text, whose last byte is ASCII.
fn prefixed(prefix: &str) -> Value {
    let end = isochrone_base::range::prefix_end(prefix.as_bytes());
    json!({"key": encoded(prefix), "range_end": BASE64_STANDARD.encode(end)})
}

#[derive(Clone)]
struct Client {
    address: SocketAddr,
    /// Further lines of each request's head.
    headers: String,
}

/// The responses of a stream.
struct Responses(BufReader<TcpStream>);

impl Responses {
    fn next(&mut self) -> Value {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        let mut value: Value =
            serde_json::from_str(&line).unwrap_or_else(|_| panic!("the stream has {line:?}"));
        value.get_mut("result").map(Value::take).unwrap_or(value)
    }
}

impl Client {
    fn of(address: SocketAddr) -> Client {
        Client { address, headers: String::new() }
    }

    fn with(&self, header: &str) -> Client {
        Client { headers: format!("{header}\r\n"), ..*self }
    }

    /// HTTP/1.0, whose bodies are not cut into chunks.
    fn request(&self, path: &str, body: &str) -> String {
        format!("POST /v3/{path} HTTP/1.0\r\n{}Content-Length: {}\r\n\r\n{body}", self.headers, body.len())
    }

    fn stream(&self, path: &str, body: &str) -> Responses {
        let mut socket = TcpStream::connect(self.address).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.write_all(self.request(path, body).as_bytes()).unwrap();
        let mut reader = BufReader::new(socket);
        reader.by_ref().lines().find(|line| line.as_ref().unwrap().is_empty());
        Responses(reader)
    }

    /// The response, or the text of the error.
    fn call(&self, path: &str, body: Value) -> Result<Value, String> {
        let response = self.stream(path, &body.to_string()).next();
        response["error"].as_str().map(String::from).map_or(Ok(response), Err)
    }

    #[track_caller]
    fn must(&self, path: &str, body: Value) -> Value {
        self.call(path, body).unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// Returns the revision.
    fn put(&self, key: &str, value: &str) -> Result<i64, String> {
        let put = self.call("kv/put", json!({"key": encoded(key), "value": encoded(value)}));
        put.map(|response| number(&response["header"]["revision"]))
    }

    fn get(&self, key: &str) -> Result<String, String> {
        self.call("kv/range", json!({"key": encoded(key)}))
            .map(|response| decoded(&response["kvs"][0]["value"]))
    }

    /// A watcher that was created.
    fn watch(&self, create: Value) -> Responses {
        let mut responses = self.stream("watch", &json!({"create_request": create}).to_string());
        let created = responses.next();
        assert!(created["created"] == true && created["canceled"].is_null(), "{created}");
        responses
    }
}

#[track_caller]
fn refused<T: std::fmt::Debug>(result: Result<T, String>, why: &str) {
    assert!(result.as_ref().is_err_and(|text| text.contains(why)), "expected {why}: {result:?}");
}
