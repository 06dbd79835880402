//! Bearer tokens for monitoring over HTTP: an expiry and a name, sealed with [`Security::stable_secret`].
//!
//! A node checks one by itself, so it works while the cluster has no quorum. It is revoked as a key is, by its SHA-256.

use std::io;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use tokio_rustls::rustls::pki_types::UnixTime;

use crate::certs::{DAY, sha256};
use crate::{Security, seal};

pub(crate) const PREFIX: &str = "isomon1.";

impl Security {
    /// A token that is good for `days`. The audit log shows its `name`. An error without certificates.
    pub fn monitor_token(&self, name: &str, days: u32) -> io::Result<String> {
        let expires_s = UnixTime::now().as_secs() + (DAY * days).as_secs();
        let claims = [&expires_s.to_be_bytes(), name.as_bytes()].concat();
        Ok(PREFIX.to_owned()
            + &BASE64.encode(seal::seal(self.credentials()?.secret.as_bytes(), PREFIX, &claims)?))
    }

    /// The name of a token, or why it is refused.
    pub fn check_monitor_token(&self, token: &str) -> Result<String, &'static str> {
        let open = || {
            // The decoder takes one spelling only, so a token has one hash.
            let sealed = BASE64.decode(token.strip_prefix(PREFIX)?).ok()?;
            let claims = seal::open(self.credentials().ok()?.secret.as_bytes(), PREFIX, &sealed)?;
            let (expires_s, name) = claims.split_first_chunk()?;
            Some((u64::from_be_bytes(*expires_s), str::from_utf8(name).ok()?.to_owned()))
        };
        match open().ok_or("the token is not of this cluster")? {
            (expires_s, _) if expires_s <= UnixTime::now().as_secs() => Err("the token has expired"),
            _ if self.revoked.borrow().contains(&sha256(token.as_bytes())) => Err("the token is revoked"),
            (_, name) => Ok(name),
        }
    }
}
