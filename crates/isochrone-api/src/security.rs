//! Calls about certificates, of tools and of nodes: 0x60, a kind, a text. The answer is a text.
//!
//! They are taken only from the node's machine or with a node's certificate, even under `--insecure`; all but
//! [`SecurityRequest::HasCertificate`].

use isochrone_base::Bytes;

const PREFIX: u8 = 0x60;

/// See the module.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SecurityRequest {
    /// Where is your `ca.crt`? Empty: there is none yet.
    Authority,
    /// A join token. `create`: make the cluster's authority first, if no node has one.
    Token {
        /// Said by tools, not by nodes.
        create: bool,
    },
    /// Revoke these keys, one a line, and tell the other nodes. The answer names those that were not reached, one a line.
    Revoke(String),
    /// These keys are revoked. The answer has all that you know.
    Revoked(String),
    /// Can you speak TLS? The answer is `true` or `false`.
    HasCertificate,
}

impl SecurityRequest {
    /// The payload.
    pub fn encode(&self) -> Bytes {
        let (kind, text) = match self {
            SecurityRequest::Authority => (0, ""),
            SecurityRequest::Token { create } => (1 + u8::from(*create), ""),
            SecurityRequest::Revoke(keys) => (3, keys.as_str()),
            SecurityRequest::Revoked(keys) => (4, keys.as_str()),
            SecurityRequest::HasCertificate => (5, ""),
        };
        [&[PREFIX, kind], text.as_bytes()].concat().into()
    }

    /// `None`: the payload is something else.
    pub fn decode(payload: &[u8]) -> Option<SecurityRequest> {
        Some(match payload.strip_prefix(&[PREFIX])? {
            [0] => SecurityRequest::Authority,
            [kind @ (1 | 2)] => SecurityRequest::Token { create: *kind == 2 },
            [3, keys @ ..] => SecurityRequest::Revoke(str::from_utf8(keys).ok()?.to_owned()),
            [4, keys @ ..] => SecurityRequest::Revoked(str::from_utf8(keys).ok()?.to_owned()),
            [5] => SecurityRequest::HasCertificate,
            _ => return None,
        })
    }
}
