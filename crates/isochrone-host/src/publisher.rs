//! Connections of subscriptions to their publishers: the connection string, TLS, the login, and the framing of messages.
//!
//! Only what the string says is used: no default host, no environment, no password file. No error quotes it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use isochrone_base::memory::{Account, Budget};
use isochrone_changes::publisher::{Dial, Wire};
use isochrone_kv::BoxFuture;
use isochrone_net::tls::{self, Socket};
use isochrone_types::{Error, SqlState};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};

const KEYWORDS: [&str; 11] = [
    "host",
    "port",
    "user",
    "password",
    "dbname",
    "application_name",
    "connect_timeout",
    "sslmode",
    "sslrootcert",
    "sslcert",
    "sslkey",
];
/// Seconds for connecting and logging in, unless the string says otherwise.
const CONNECT_TIMEOUT: u64 = 30;
/// Longest silence: a new slot waits for the publisher's open transactions.
const SILENCE_MAX: Duration = Duration::from_secs(3_600);
/// Text forms that mean the same everywhere, and no rows hidden or statements cut short.
const OPTIONS: &str = "-c datestyle=ISO -c intervalstyle=postgres -c extra_float_digits=3 -c search_path=pg_catalog \
    -c standard_conforming_strings=on -c row_security=off -c statement_timeout=0 -c lc_monetary=C";

type Parameters = BTreeMap<String, String>;

/// The pairs of a URL's query.
pub fn query_pairs(query: &str) -> impl Iterator<Item = (String, String)> {
    let pairs = query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (unescape(name), unescape(value)))
}

fn unescape(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// A URL, or `name=value` separated by blanks.
fn parse(text: &str) -> Option<Parameters> {
    fn cut(text: &str, at: char) -> (&str, &str) {
        text.split_once(at).unwrap_or((text, ""))
    }
    if let Some(("postgres" | "postgresql", url)) = text.split_once("://") {
        let (place, query) = cut(url, '?');
        let (authority, dbname) = cut(place, '/');
        let (login, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let places = address
            .split(',')
            .map(|one| one.rsplit_once(':').filter(|_| !one.ends_with(']')).unwrap_or((one, "")));
        let (hosts, ports): (Vec<_>, Vec<_>) =
            places.map(|(host, port)| (host.trim_matches(['[', ']']), port)).unzip();
        let values = [&hosts.join(","), &ports.join(","), cut(login, ':').0, cut(login, ':').1, dbname];
        return Some(
            KEYWORDS
                .map(String::from)
                .into_iter()
                .zip(values.map(unescape))
                .chain(query_pairs(query))
                .collect(),
        );
    }
    let (mut parameters, mut rest) = (Parameters::new(), text.trim());
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=')?;
        let quoted = after.trim_start().strip_prefix('\'');
        let (mut chars, mut value) = (quoted.unwrap_or(after.trim_start()).chars(), String::new());
        loop {
            match (chars.next(), quoted) {
                (Some('\''), Some(_)) | (None | Some(' ' | '\t' | '\n'), None) => break,
                (Some('\\'), _) => value.push(chars.next()?),
                (c, _) => value.push(c?),
            }
        }
        parameters.insert(name.trim().to_owned(), value);
        rest = chars.as_str();
    }
    Some(parameters)
}

fn failed(why: impl std::fmt::Display) -> Error {
    Error::new(SqlState::CONNECTION_FAILURE, format!("the connection to the publisher failed: {why}"))
}

fn invalid(why: &str) -> Error {
    Error::syntax(format!("invalid connection string: {why}"))
}

/// The servers to try, in order.
fn servers(p: &Parameters) -> Result<Vec<(&str, u16)>, Error> {
    let hosts = Vec::from_iter(p.get("host").ok_or_else(|| invalid("it names no host"))?.split(','));
    let ports = p
        .get("port")
        .map_or("", String::as_str)
        .split(',')
        .map(|port| if port.is_empty() { Ok(5432) } else { port.parse() });
    let ports: Vec<u16> = ports.collect::<Result<_, _>>().map_err(|_| invalid("the port is no number"))?;
    if ports.len() != 1 && ports.len() != hosts.len() {
        return Err(invalid("it needs one port, or one for each host"));
    }
    Ok(hosts.into_iter().zip(ports.into_iter().cycle()).collect())
}

/// Does a connection string name several servers?
pub fn has_alternatives(text: &str) -> bool {
    parse(text).is_some_and(|p| servers(&p).is_ok_and(|servers| servers.len() > 1))
}

async fn connect(host: &str, port: u16) -> Result<TcpStream, Error> {
    let stream = TcpStream::connect((host, port)).await.map_err(failed)?;
    stream.set_nodelay(true).map_err(failed).map(|()| stream)
}

async fn open(p: &Parameters, (host, port): (&str, u16)) -> Result<Socket, Error> {
    if host.starts_with('/') {
        let (reader, writer) =
            UnixStream::connect(format!("{host}/.s.PGSQL.{port}")).await.map_err(failed)?.into_split();
        return Ok(tokio::io::join(Box::new(reader), Box::new(writer)));
    }
    let (mode, ca) = (p.get("sslmode").map_or("prefer", String::as_str), p.get("sslrootcert").map(Path::new));
    if !matches!((mode, ca), ("disable" | "prefer" | "require", _) | ("verify-ca" | "verify-full", Some(_))) {
        return Err(invalid(
            "sslmode is disable, prefer, require, or with sslrootcert verify-ca or verify-full",
        ));
    }
    let mut stream = connect(host, port).await?;
    if mode == "disable" {
        return Ok(tls::plain(stream));
    }
    let mut request = BytesMut::new();
    postgres_protocol::message::frontend::ssl_request(&mut request);
    stream.write_all(&request).await.map_err(failed)?;
    match stream.read_u8().await.map_err(failed)? {
        b'S' => {
            let own = p
                .get("sslcert")
                .zip(p.get("sslkey"))
                .map(|(certificate, key)| [certificate, key].map(PathBuf::from));
            match tls::connect_as_libpq(ca, mode == "verify-full", own, host, stream).await {
                // As in libpq. With a root certificate, the failure is more likely a server that is not trusted.
                Err(_) if mode == "prefer" && ca.is_none() => connect(host, port).await.map(tls::plain),
                socket => socket.map_err(failed),
            }
        }
        b'N' if mode == "prefer" => Ok(tls::plain(stream)),
        _ => Err(failed("it does not offer TLS")),
    }
}

struct Connection {
    socket: Socket,
    buffer: BytesMut,
    memory: Account,
}

impl Connection {
    async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.socket.write_all(bytes).await.and(self.socket.flush().await).map_err(failed)
    }

    /// The next authentication request: its code and data.
    async fn challenge(&mut self) -> Result<(u8, Bytes), Error> {
        match self.receive().await? {
            (b'R', body) if let [0, 0, 0, code, ..] = body[..] => Ok((code, body.slice(4..))),
            _ => Err(failed("it does not speak PostgreSQL's protocol")),
        }
    }

    async fn log_in(p: &Parameters, server: (&str, u16), memory: Account) -> Result<Box<dyn Wire>, Error> {
        let user = p.get("user").ok_or_else(|| invalid("it names no user"))?;
        let password =
            p.get("password").map(String::as_bytes).ok_or_else(|| failed("it asks for a password"));
        let (mut c, mut startup) =
            (Connection { socket: open(p, server).await?, buffer: BytesMut::new(), memory }, BytesMut::new());
        let parameters = [
            ("user", user.as_str()),
            ("database", p.get("dbname").unwrap_or(user)),
            ("application_name", p.get("application_name").map_or("isochrone", String::as_str)),
            ("replication", "database"),
            ("client_encoding", "UTF8"),
            ("options", OPTIONS),
        ];
        postgres_protocol::message::frontend::startup_message(parameters, &mut startup).map_err(failed)?;
        c.write(&startup).await?;
        match c.challenge().await? {
            (0, _) => {}
            (3, _) => c.send(b'p', &[password?, b"\0"].concat()).await?,
            (5, salt) => {
                let hash = md5_hash(user.as_bytes(), password?, salt[..].try_into().map_err(failed)?);
                c.send(b'p', (hash + "\0").as_bytes()).await?;
            }
            (10, _) => {
                let mut scram = ScramSha256::new(password?, ChannelBinding::unsupported());
                c.send(
                    b'p',
                    &[
                        &b"SCRAM-SHA-256\0"[..],
                        &(scram.message().len() as u32).to_be_bytes(),
                        scram.message(),
                    ]
                    .concat(),
                )
                .await?;
                scram.update(&c.challenge().await?.1).map_err(failed)?;
                c.send(b'p', scram.message()).await?;
                scram.finish(&c.challenge().await?.1).map_err(failed)?;
            }
            _ => return Err(Error::unsupported("the publisher's authentication method")),
        }
        while c.receive().await?.0 != b'Z' {}
        Ok(Box::new(c))
    }
}

impl Wire for Connection {
    fn send<'a>(&'a mut self, tag: u8, body: &'a [u8]) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.write(&[&[tag][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()).await
        })
    }

    fn receive(&mut self) -> BoxFuture<'_, Result<(u8, Bytes), Error>> {
        Box::pin(async move {
            let (tag, body) = loop {
                if let [tag, a, b, c, d, ..] = self.buffer[..] {
                    let length = u32::from_be_bytes([a, b, c, d]).max(4) as usize + 1;
                    self.memory.set(length)?;
                    if self.buffer.len() >= length {
                        break (tag, self.buffer.split_to(length).freeze().slice(5..));
                    }
                }
                self.buffer.reserve(64 << 10);
                if tokio::time::timeout(SILENCE_MAX, self.socket.read_buf(&mut self.buffer))
                    .await
                    .map_err(failed)?
                    .map_err(failed)?
                    == 0
                {
                    return Err(failed("it was closed"));
                }
            };
            if tag != b'E' {
                return Ok((tag, body));
            }
            let text = String::from_utf8_lossy(&body);
            let field = |tag| text.split('\0').find_map(|field| field.strip_prefix(tag)).unwrap_or_default();
            // Other codes would say something about this node.
            let state = SqlState::from_code(field('C')).filter(|state| {
                ["42", "22", "55000", "72000"].iter().any(|start| state.0.starts_with(start))
            });
            Err(Error::new(
                state.unwrap_or(SqlState::CONNECTION_FAILURE),
                format!("the publisher says: {}", field('M')),
            ))
        })
    }
}

/// Messages are charged to this budget.
pub fn dial(memory: Arc<Budget>) -> Dial {
    Arc::new(move |text| {
        let memory = memory.clone();
        Box::pin(async move {
            let mut p = parse(&text).ok_or_else(|| invalid("expected a URL or name=value"))?;
            p.retain(|_, value| !value.is_empty());
            if !p.keys().all(|name| KEYWORDS.contains(&name.as_str())) {
                return Err(Error::unsupported(format!(
                    "a connection option other than {}",
                    KEYWORDS.join(", ")
                )));
            }
            let seconds = p
                .get("connect_timeout")
                .and_then(|s| s.parse().ok())
                .filter(|s| *s > 0)
                .unwrap_or(CONNECT_TIMEOUT);
            let mut last = invalid("it names no host");
            for server in servers(&p)? {
                let login = Connection::log_in(&p, server, memory.account());
                match tokio::time::timeout(Duration::from_secs(seconds), login)
                    .await
                    .map_err(failed)
                    .flatten()
                {
                    Err(e) if e.sqlstate == SqlState::CONNECTION_FAILURE => last = e,
                    done => return done,
                }
            }
            Err(last)
        })
    })
}
