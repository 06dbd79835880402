//! The server's side of SCRAM (RFC 5802) for protocols that name the user in it, without channel binding.

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};

use crate::password::Verifier;

/// An exchange between the client's first message and its last.
pub struct Exchange {
    /// Who the client says that it is.
    pub user: String,
    /// The server's first message.
    pub challenge: String,
    /// The header of the client's first message, and the rest of it.
    first: (String, String),
    nonces: (String, String),
    verifier: Verifier,
}

/// The header, the rest, the user and the nonce of a client's first message. It may not act as another user.
fn parts(first: &str) -> Option<(&str, &str, String, &str)> {
    let [flag @ ("n" | "y"), acts_as, bare] = first.splitn(3, ',').collect::<Vec<_>>()[..] else {
        return None;
    };
    let mut fields = bare.split(',');
    let (user, nonce) = (fields.next()?.strip_prefix("n=")?, fields.next()?.strip_prefix("r=")?);
    let is_valid = (acts_as.is_empty() || acts_as.strip_prefix("a=") == Some(user))
        && nonce.bytes().all(|b| b.is_ascii_graphic());
    is_valid.then(|| {
        (&first[..flag.len() + acts_as.len() + 2], bare, user.replace("=2C", ",").replace("=3D", "="), nonce)
    })
}

impl Exchange {
    /// The user that a client's first message names, if it is well formed.
    pub fn user(first: &str) -> Option<String> {
        parts(first).map(|(_, _, user, _)| user)
    }

    /// Answers that message, for the verifier of its user.
    pub fn begin(first: &str, verifier: Verifier, server_nonce: &str) -> Option<Exchange> {
        let (header, bare, user, client_nonce) = parts(first)?;
        let nonce = format!("{client_nonce}{server_nonce}");
        let challenge = format!("r={nonce},s={},i={}", BASE64.encode(&verifier.salt), verifier.iterations);
        Some(Exchange {
            user,
            challenge,
            first: (header.into(), bare.into()),
            nonces: (client_nonce.into(), nonce),
            verifier,
        })
    }

    /// The server's last message, if the client's proves the password.
    pub fn finish(&self, last: &str) -> Option<String> {
        let ((signed, proof), (header, bare), (client_nonce, nonce)) =
            (last.rsplit_once(",p=")?, &self.first, &self.nonces);
        let mut fields = signed.split(',');
        let (binding, echoed) = (fields.next()?.strip_prefix("c=")?, fields.next()?.strip_prefix("r=")?);
        // librdkafka before 2.6.1 sends its own nonce twice.
        let fits = binding == BASE64.encode(header)
            && (echoed == nonce || echoed.strip_prefix(client_nonce) == Some(nonce));
        let (exchange, proof) = (format!("{bare},{},{signed}", self.challenge), BASE64.decode(proof).ok()?);
        let signature = self.verifier.check_proof(exchange.as_bytes(), &proof).filter(|_| fits)?;
        Some(format!("v={}", BASE64.encode(signature)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_rfc_7677_succeeds_and_nothing_near_it_does() {
        let stored =
            crate::password::hashed("pencil", &BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap()).unwrap();
        let (first, nonce) = ("n,,n=user,r=rOprNGfwEbeRWgbNEkqO", "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
        let begin = |first, nonce| Exchange::begin(first, Verifier::parse(&stored).unwrap(), nonce);
        let last =
            format!("c=biws,r=rOprNGfwEbeRWgbNEkqO{nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let exchange = begin(first, nonce).unwrap();
        assert_eq!(exchange.finish(&last).unwrap(), "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert!((0..last.len()).all(|n| exchange.finish(&last[..n]).is_none()));
        assert!(begin(first, "another").unwrap().finish(&last).is_none());
        assert!(
            begin("n,a=root,n=user,r=x", nonce).is_none()
                && begin("p=tls-unique,,n=user,r=x", nonce).is_none()
        );
        assert_eq!(Exchange::user("n,,n=a=2Cb=3D2C,r=x").unwrap(), "a,b=2C");
    }
}
