//! Join tokens: how a node without a certificate gets the cluster's authority. The bytes: `docs/formats/net.md`.
//!
//! Invariants
//!   NET8  A joiner sends its secret only to a node of the authority that its token pins.
//!   NET9  A token is good once, for [`TOKEN_LIFE`], at the process that made it.
//!
//! Failure: a token whose answer was lost is used up.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::Security;
use crate::admission::{lock, now};
use crate::certs::{self, AUTHORITY_KEY, CA, NODE_NAME};
use crate::tls::{Connector, Socket};

/// How long a token can be used.
pub const TOKEN_LIFE: Duration = Duration::from_secs(30 * 60);
/// Tokens that are out; more are an error.
const TOKENS_MAX: usize = 1_000;
/// Of the answer to a joiner; more is an error.
const ANSWER_BYTES_MAX: u64 = 1 << 20;
const BAD_TOKEN: &str = "the token is used, expired, or was made by another node or before a restart";

/// A join token: `iso1.PIN.SECRET`.
#[derive(Clone)]
pub struct Token {
    pin: String,
    secret: String,
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token")
    }
}

impl std::str::FromStr for Token {
    type Err = io::Error;

    fn from_str(text: &str) -> io::Result<Token> {
        match text.trim().split('.').collect::<Vec<_>>()[..] {
            ["iso1", pin, secret] if pin.len() == 64 && secret.len() == 64 => {
                Ok(Token { pin: pin.into(), secret: secret.into() })
            }
            _ => Err(io::Error::other("not a token, or a part of one: \"isochrone node token\" prints one")),
        }
    }
}

impl Security {
    /// The text of a new token; an error without the authority's key.
    pub fn token(&self) -> io::Result<String> {
        if !self.dir().join(AUTHORITY_KEY).exists() {
            return Err(io::Error::other(
                "this node's certificate is of an outside authority: give new nodes theirs with --certs",
            ));
        }
        let (pin, secret) = (certs::sha256(&certs::read_chain(&self.dir().join(CA))?[0]), certs::secret()?);
        let mut tokens = lock(&self.tokens);
        tokens.retain(|_, expires| *expires > now());
        if tokens.len() >= TOKENS_MAX {
            return Err(io::Error::other(format!("{TOKENS_MAX} tokens are unused")));
        }
        tokens.insert(certs::sha256(secret.as_bytes()), now() + TOKEN_LIFE);
        self.audit("token", &[]);
        Ok(format!("iso1.{pin}.{secret}"))
    }

    fn redeem(&self, secret: &[u8]) -> bool {
        lock(&self.tokens).remove(&certs::sha256(secret)).is_some_and(|expires| expires > now())
    }

    /// The member's side.
    pub(crate) async fn answer_joiner(&self, socket: &mut Socket) -> io::Result<()> {
        let mut secret = [0; 64];
        socket.read_exact(&mut secret).await?;
        if !self.redeem(&secret) {
            socket.shutdown().await?;
            return Err(io::Error::other(BAD_TOKEN));
        }
        let read = |file| std::fs::read_to_string(self.dir().join(file));
        socket
            .write_all(format!("{}\0{}\0{}\0", read(AUTHORITY_KEY)?, read(CA)?, self.revoked()).as_bytes())
            .await?;
        socket.shutdown().await
    }

    /// The joiner's side; afterwards it has a certificate. The caller bounds the time. Blocks to write four small files.
    pub async fn enrol(&self, address: &str, token: &Token) -> io::Result<()> {
        let stream = crate::security::connect(address).await?;
        let (mut socket, _) = Connector::pinned(&token.pin)?.connect(NODE_NAME, stream).await?;
        crate::handshake::send(&mut socket, token.secret.as_bytes()).await?;
        let mut answer = String::new();
        socket.take(ANSWER_BYTES_MAX).read_to_string(&mut answer).await?;
        let [key, ca, revoked, ""] = answer.split('\0').collect::<Vec<_>>()[..] else {
            return Err(io::Error::other(BAD_TOKEN));
        };
        self.revoke(revoked)?;
        let writing = lock(&self.writing);
        certs::write(&self.dir().join(AUTHORITY_KEY), key)?;
        certs::write(&self.dir().join(CA), ca)?;
        drop(writing);
        self.refresh()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn n9_a_token_is_good_once_and_not_for_long() {
        let dir = tempfile::tempdir().unwrap();
        let security = Security::new(crate::Trust::Nobody, dir.path().into(), Vec::new(), None);
        security.create_authority().unwrap();
        let [first, second] = [(); 2].map(|()| security.token().unwrap().parse::<Token>().unwrap().secret);
        assert!(security.redeem(first.as_bytes()) && !security.redeem(first.as_bytes()));
        tokio::time::advance(TOKEN_LIFE).await;
        assert!(!security.redeem(second.as_bytes()));
    }
}
