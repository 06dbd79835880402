//! The shell's TLS: libpq's `sslmode`, `sslrootcert`, `sslcert` and `sslkey`, from the URL or the environment.
//!
//! Missing: channel binding, quoted or escaped file names, and libpq's files in the home directory.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use isochrone_net::tls::{self, Connector, Socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(super) struct Tls {
    connector: Option<Connector>,
    required: bool,
}

/// Takes a parameter out of a URL or a list of `name=value`.
fn take(url: &mut String, name: &str) -> Option<String> {
    let (separator, key) = (if url.contains("://") { '&' } else { ' ' }, format!("{name}="));
    let (start, _) =
        url.match_indices(&key).find(|(at, _)| *at == 0 || url[..*at].ends_with(['?', separator]))?;
    let end = url[start..].find(separator).map_or(url.len(), |n| start + n + 1);
    Some(url.drain(start..end).as_str()[key.len()..].trim_end_matches(separator).to_owned())
}

/// For messages.
pub(super) fn without_password(url: &str) -> &str {
    let in_front = url.split_once('@').is_some_and(|(user, _)| user.matches(':').count() > 1);
    if in_front || url.contains("password") { "the server" } else { url }
}

impl Tls {
    /// Takes its parameters out of the URL.
    pub fn of(url: &mut String) -> Result<Tls> {
        let [mode, ca, certificate, key] = ["sslmode", "sslrootcert", "sslcert", "sslkey"]
            .map(|name| take(url, name).or_else(|| std::env::var(format!("PG{}", name.to_uppercase())).ok()));
        ensure!(!url.contains("sslmode"), "write sslmode=VALUE once, without blanks");
        let mode = mode.as_deref().unwrap_or("prefer");
        match mode {
            "disable" => return Ok(Tls { connector: None, required: false }),
            "prefer" | "require" => {}
            "verify-ca" | "verify-full" => ensure!(ca.is_some(), "sslmode={mode} needs sslrootcert"),
            _ => bail!("sslmode={mode}: expected disable, prefer, require, verify-ca or verify-full"),
        }
        ensure!(certificate.is_some() == key.is_some(), "sslcert and sslkey go together");
        let own = certificate.zip(key).map(|(certificate, key)| [certificate, key].map(PathBuf::from));
        let connector = Connector::new(ca.as_deref().map(Path::new), mode == "verify-full", own)?;
        Ok(Tls { connector: Some(connector), required: mode != "prefer" })
    }

    pub async fn connect(&self, host: &str, port: u16) -> io::Result<Socket> {
        let dial =
            async || TcpStream::connect((host, port)).await.and_then(|s| s.set_nodelay(true).map(|()| s));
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
