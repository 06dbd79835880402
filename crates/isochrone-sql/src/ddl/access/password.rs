//! What is stored of a password: a SCRAM-SHA-256 verifier (RFC 5802), in PostgreSQL's text form.

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use hmac::{Hmac, KeyInit, Mac};
use isochrone_types::{Error, SqlState};
use sha2::{Digest, Sha256};

const ITERATIONS: u32 = 4_096;
/// Of a password or a verifier; a longer one is 54000.
const BYTES_MAX: usize = 1_024;

fn hmac(key: &[u8], message: &[u8]) -> [u8; 32] {
    Hmac::<Sha256>::new_from_slice(key)
        .expect("a key may have any length")
        .chain_update(message)
        .finalize()
        .into_bytes()
        .into()
}

/// Has the client hashed it already, as psql and pg_dumpall do?
fn is_hashed(text: &str) -> bool {
    let is_key = |key| BASE64.decode(key).is_ok_and(|key| key.len() == 32);
    match text.split(['$', ':']).collect::<Vec<_>>()[..] {
        ["SCRAM-SHA-256", rounds, salt, stored, server] => {
            rounds.parse::<u32>().is_ok() && BASE64.decode(salt).is_ok() && is_key(stored) && is_key(server)
        }
        _ => text
            .strip_prefix("md5")
            .is_some_and(|hex| hex.len() == 32 && hex.bytes().all(|b| b.is_ascii_hexdigit())),
    }
}

pub(super) fn verifier(password: &str, salt: &[u8]) -> Result<String, Error> {
    if password.len() > BYTES_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("a password can have at most {BYTES_MAX} bytes"),
        ));
    }
    if is_hashed(password) {
        return Ok(password.to_owned());
    }
    let password = stringprep::saslprep(password).unwrap_or(password.into());
    let mut block = hmac(password.as_bytes(), &[salt, &1u32.to_be_bytes()].concat());
    let mut salted = block;
    for _ in 1..ITERATIONS {
        block = hmac(password.as_bytes(), &block);
        salted.iter_mut().zip(block).for_each(|(sum, byte)| *sum ^= byte);
    }
    let (stored, server) = (Sha256::digest(hmac(&salted, b"Client Key")), hmac(&salted, b"Server Key"));
    Ok(format!(
        "SCRAM-SHA-256${ITERATIONS}:{}${}:{}",
        BASE64.encode(salt),
        BASE64.encode(stored),
        BASE64.encode(server)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verifier_is_the_one_that_postgresql_stores() {
        let stored = "SCRAM-SHA-256$4096:gDYO/8EI1l7KcxeREeiX/A==$YJl7ww75juzcOXSsk1pgeQSoP31ddR0MlmKxrai/1ZY=:bke+4Jkfz0kj2SUx1R94PN0fhoL09kEEHs09wAgxCkM=";
        let salt = BASE64.decode(stored.split(['$', ':']).nth(2).unwrap()).unwrap();
        assert_eq!(verifier("pencil", &salt).unwrap(), stored);
        assert_eq!(verifier(stored, b"other").unwrap(), stored);
        assert!(!verifier("SCRAM-SHA-256$secret", &salt).unwrap().contains("secret"));
    }
}
