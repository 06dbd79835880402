//! TLS for the tools that are SQL clients: libpq's `sslmode`, `sslrootcert`, `sslcert` and `sslkey`, from the
//! URL or the environment.
//!
//! Missing: channel binding, quoted or escaped file names, and libpq's files in the home directory.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::tls::{self, Connector, Socket};

const PARAMETERS: [&str; 4] = ["sslmode", "sslrootcert", "sslcert", "sslkey"];
/// A silent server is probed this often, so that a client does not wait for ever for one that has vanished.
const PROBE_AFTER: Duration = Duration::from_secs(10);

/// How a client encrypts its connections to one SQL server.
pub struct Tls {
    connector: Option<Connector>,
    required: bool,
    parameters: Vec<(&'static str, String)>,
}

/// Takes a parameter out of a URL or a list of `name=value`.
fn take(url: &mut String, name: &str) -> Option<String> {
    let (separator, key) = (if url.contains("://") { '&' } else { ' ' }, format!("{name}="));
    let (start, _) =
        url.match_indices(&key).find(|(at, _)| *at == 0 || url[..*at].ends_with(['?', separator]))?;
    let end = url[start..].find(separator).map_or(url.len(), |n| start + n + 1);
    Some(url.drain(start..end).as_str()[key.len()..].trim_end_matches(separator).to_owned())
}

fn invalid<T>(message: impl Into<String>) -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::InvalidInput, message.into()))
}

impl Tls {
    /// Takes its parameters out of the URL.
    pub fn of(url: &mut String) -> io::Result<Tls> {
        let values = PARAMETERS
            .map(|name| take(url, name).or_else(|| std::env::var(format!("PG{}", name.to_uppercase())).ok()));
        let given = PARAMETERS.into_iter().zip(values.clone());
        let parameters = given.filter_map(|(name, value)| Some((name, value?))).collect();
        let [mode, ca, certificate, key] = values;
        if url.contains("sslmode") {
            return invalid("write sslmode=VALUE once, without blanks");
        }
        let mode = mode.as_deref().unwrap_or("prefer");
        match mode {
            "disable" => return Ok(Tls { connector: None, required: false, parameters }),
            "prefer" | "require" => {}
            "verify-ca" | "verify-full" if ca.is_some() => {}
            "verify-ca" | "verify-full" => return invalid(format!("sslmode={mode} needs sslrootcert")),
            _ => {
                let expected = "disable, prefer, require, verify-ca or verify-full";
                return invalid(format!("sslmode={mode}: expected {expected}"));
            }
        }
        if certificate.is_some() != key.is_some() {
            return invalid("sslcert and sslkey go together");
        }
        let own = certificate.zip(key).map(|(certificate, key)| [certificate, key].map(PathBuf::from));
        let connector = Connector::new(ca.as_deref().map(Path::new), mode == "verify-full", own)?;
        Ok(Tls { connector: Some(connector), required: mode != "prefer", parameters })
    }

    /// The parameters that were given, for another client of the same server.
    pub fn parameters(&self) -> &[(&'static str, String)] {
        &self.parameters
    }

    /// Connects, and negotiates TLS as the mode says.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<Socket> {
        let dial = async || {
            let stream = TcpStream::connect((host, port)).await?;
            let keepalive = TcpKeepalive::new().with_time(PROBE_AFTER).with_interval(PROBE_AFTER);
            SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
            stream.set_nodelay(true).map(|()| stream)
        };
        let mut stream = dial().await?;
        let Some(connector) = &self.connector else { return Ok(tls::plain(stream)) };
        stream.write_all(&[0, 0, 0, 8, 4, 210, 22, 47]).await?;
        match stream.read_u8().await? {
            b'S' => match connector.connect(host, stream).await {
                Err(_) if !self.required => dial().await.map(tls::plain),
                encrypted => Ok(encrypted?.0),
            },
            b'N' if !self.required => Ok(tls::plain(stream)),
            _ => Err(io::Error::other("the server does not offer TLS")),
        }
    }
}
