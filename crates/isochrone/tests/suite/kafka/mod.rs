//! Topics, through SQL and through Kafka's protocol. `harness/compat/kafka/` runs Kafka's own clients.

mod access;
mod backups;
mod consume;
mod dumps;
mod epochs;
mod fetches;
mod formats;
mod owners;
pub mod probes;
mod sql;
mod tools;
mod versions;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use bytes::{Bytes, BytesMut};
use isochrone_cli::local::{ReservedPort, reserve_ports};
use isochrone_kafka::API_VERSIONS;
use isochrone_net::tls::Port;
use isochrone_topics::batch::{Batch, Record};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};

use crate::common::cluster::PATIENCE;
use crate::common::{Server, eventually};
use crate::security::ports::tunnel;

/// A message of the protocol with these fields, and the defaults of the others.
macro_rules! message {
    ($name:path { $($field:ident: $value:expr),* $(,)? }) => {{
        let mut message = <$name>::default();
        $(message.$field = $value;)*
        message
    }};
}
use message;

/// A node with the port.
struct Node {
    server: Server,
    port: ReservedPort,
}

impl Node {
    fn start(dir: &Path, more: &[&str]) -> Node {
        let port = reserve_ports(1).unwrap().remove(0);
        let server = Server::start_with(dir, &[&["--kafka", &port.address().to_string()], more].concat());
        Node { server, port }
    }

    fn client(&self) -> Client {
        Client::of(self.port.address())
    }

    /// Waits until it coordinates groups.
    async fn coordinates(&self) {
        let find =
            || Client { version: 0, ..self.client() }.call(FindCoordinatorRequest::default()).error_code;
        eventually(find, |code| *code == 0).await;
    }

    /// A client with the certificate of this role. `dir` is the node's.
    async fn client_of(&self, dir: &Path, role: &str) -> Client {
        Client::of(tunnel(&dir.join("certs"), role, Port::Kafka, self.port.address()).await)
    }
}

fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

fn record(value: &str) -> Record {
    Record::new(Some("key".into()), Some(Bytes::copy_from_slice(value.as_bytes())))
}

/// For the first partition.
fn produce(topic: &str, batch: &Batch) -> ProduceRequest {
    let partition_data = vec![message!(PartitionProduceData { records: Some(batch.bytes().clone()) })];
    let topic_data = vec![message!(TopicProduceData { name: text(topic), partition_data: partition_data })];
    message!(ProduceRequest { acks: -1, topic_data: topic_data })
}

struct Client {
    socket: TcpStream,
    /// Each call has the version that it serves which is nearest to this.
    version: i16,
}

impl Client {
    fn of(address: SocketAddr) -> Client {
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.set_nodelay(true).unwrap();
        Client { socket, version: 7 }
    }

    fn version_of(&self, key: ApiKey) -> i16 {
        let &(_, min, max) = API_VERSIONS.iter().find(|served| served.0 == key).unwrap();
        self.version.clamp(if key == ApiKey::Produce { 3 } else { min }, max)
    }

    /// `None`: the connection was closed.
    fn try_call<R: Request>(&mut self, request: R) -> Option<R::Response> {
        self.ask(request).and_then(|()| self.answer::<R>())
    }

    fn ask<R: Request>(&mut self, request: R) -> Option<()> {
        let (version, mut frame) = (self.version_of(ApiKey::try_from(R::KEY).unwrap()), BytesMut::new());
        let header = message!(RequestHeader { request_api_key: R::KEY, request_api_version: version });
        header.encode(&mut frame, R::header_version(version)).unwrap();
        request
            .encode(&mut frame, version)
            .unwrap_or_else(|error| panic!("call {}, version {version}: {error}", R::KEY));
        self.socket.write_all(&[&(frame.len() as u32).to_be_bytes()[..], &frame].concat()).ok()
    }

    fn answer<R: Request>(&mut self) -> Option<R::Response> {
        let (version, mut length) = (self.version_of(ApiKey::try_from(R::KEY).unwrap()), [0; 4]);
        self.socket.read_exact(&mut length).ok()?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.socket.read_exact(&mut frame).unwrap();
        let mut frame = Bytes::from(frame);
        ResponseHeader::decode(&mut frame, R::Response::header_version(version)).unwrap();
        let response = R::Response::decode(&mut frame, version).unwrap();
        assert!(frame.is_empty(), "call {}, version {version}", R::KEY);
        Some(response)
    }

    #[track_caller]
    fn call<R: Request>(&mut self, request: R) -> R::Response {
        self.try_call(request).unwrap_or_else(|| {
            panic!("call {} near version {} has closed the connection", R::KEY, self.version)
        })
    }

    /// Produces one record, and returns the error code.
    fn send(&mut self, topic: &str, value: &str) -> i16 {
        let response = self.call(produce(topic, &Batch::of(&[record(value)], -1)));
        response.responses[0].partition_responses[0].error_code
    }
}
