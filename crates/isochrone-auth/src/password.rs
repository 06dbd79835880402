//! What is stored of a password: a SCRAM-SHA-256 verifier (RFC 5802), in PostgreSQL's text form.

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use hmac::{Hmac, KeyInit, Mac};
use isochrone_types::{Error, SqlState};
use sha2::{Digest, Sha256};
use stringprep::tables;
use unicode_normalization::UnicodeNormalization;

const ITERATIONS: u32 = 4_096;
/// Rounds that the server itself computes for a login.
const ITERATIONS_MAX: u32 = 100_000;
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

/// A stored verifier, taken apart.
pub struct Verifier {
    /// Rounds of the key derivation.
    pub iterations: u32,
    /// Its salt.
    pub salt: Vec<u8>,
    stored_key: [u8; 32],
    server_key: [u8; 32],
}

impl Verifier {
    /// Reads the stored form.
    pub fn parse(text: &str) -> Option<Verifier> {
        let ["SCRAM-SHA-256", rounds, salt, stored, server] = text.split(['$', ':']).collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let key = |key| BASE64.decode(key).ok()?.try_into().ok();
        Some(Verifier {
            iterations: rounds.parse().ok()?,
            salt: BASE64.decode(salt).ok()?,
            stored_key: key(stored)?,
            server_key: key(server)?,
        })
    }

    /// One that no password fits, and that a client cannot tell from a real one without `secret`.
    pub fn mock(secret: &str, user: &str) -> Verifier {
        let salt = hmac(secret.as_bytes(), user.as_bytes())[..16].to_vec();
        Verifier { iterations: ITERATIONS, salt, stored_key: [0; 32], server_key: [0; 32] }
    }

    /// Compares in constant time.
    fn is_client_key(&self, key: [u8; 32]) -> bool {
        hmac::digest::CtOutput::<Sha256>::new(Sha256::digest(key))
            == hmac::digest::CtOutput::new(self.stored_key.into())
    }

    /// The server's signature of an exchange, if the client's proof of it is right.
    pub fn check_proof(&self, exchange: &[u8], proof: [u8; 32]) -> Option<[u8; 32]> {
        let signature = hmac(&self.stored_key, exchange);
        self.is_client_key(std::array::from_fn(|n| proof[n] ^ signature[n]))
            .then(|| hmac(&self.server_key, exchange))
    }

    /// Is this the password? Takes milliseconds. False for a verifier of more than 100,000 rounds.
    pub fn check_password(&self, password: &str) -> bool {
        if password.len() > BYTES_MAX || self.iterations > ITERATIONS_MAX {
            return false;
        }
        // Some drivers, and earlier releases, make verifiers with the RFC's order of the steps.
        let forms = [saslprep(password), stringprep::saslprep(password).ok().map(String::from)];
        let mut forms = Vec::from_iter(forms.iter().map(|form| form.as_deref().unwrap_or(password)));
        forms.dedup();
        forms
            .iter()
            .any(|form| self.is_client_key(hmac(&salted(form, &self.salt, self.iterations), b"Client Key")))
    }
}

/// Has the client hashed it already, as psql and pg_dumpall do?
fn is_hashed(text: &str) -> bool {
    Verifier::parse(text).is_some()
        || text
            .strip_prefix("md5")
            .is_some_and(|hex| hex.len() == 32 && hex.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// SASLprep (RFC 4013) as libpq applies it: the checks come before normalization, not after it.
/// `None`: the password is hashed as it is.
fn saslprep(password: &str) -> Option<String> {
    const PROHIBITED: [fn(char) -> bool; 9] = [
        tables::ascii_control_character,
        tables::non_ascii_control_character,
        tables::private_use,
        tables::non_character_code_point,
        tables::inappropriate_for_plain_text,
        tables::inappropriate_for_canonical_representation,
        tables::change_display_properties_or_deprecated,
        tables::tagging_character,
        tables::unassigned_code_point,
    ];
    let mut mapped = password.replace(tables::non_ascii_space_character, " ");
    mapped.retain(|c| !tables::commonly_mapped_to_nothing(c));
    let right_to_left = tables::bidi_r_or_al;
    let has_one_direction = !mapped.contains(right_to_left)
        || mapped.starts_with(right_to_left)
            && mapped.ends_with(right_to_left)
            && !mapped.contains(tables::bidi_l);
    let is_allowed =
        !mapped.is_empty() && has_one_direction && !PROHIBITED.iter().any(|class| mapped.contains(class));
    is_allowed.then(|| mapped.nfkc().collect())
}

fn salted(password: &str, salt: &[u8], iterations: u32) -> [u8; 32] {
    pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password.as_bytes(), salt, iterations)
}

/// What to store for a password. One that the client has hashed is kept as it is.
pub fn verifier(password: &str, salt: &[u8]) -> Result<String, Error> {
    if password.len() <= BYTES_MAX && is_hashed(password) {
        Ok(password.to_owned())
    } else {
        hashed(password, salt)
    }
}

/// The verifier of a password, whatever it looks like.
pub fn hashed(password: &str, salt: &[u8]) -> Result<String, Error> {
    if password.len() > BYTES_MAX {
        return Err(Error::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("a password can have at most {BYTES_MAX} bytes"),
        ));
    }
    let salted = salted(saslprep(password).as_deref().unwrap_or(password), salt, ITERATIONS);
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
    fn saslprep_checks_a_password_before_it_normalizes() {
        for raw in ["x\u{1f21a}", "x\u{32ff}", "\u{ad}", "a\u{340}", "\u{5d0}\u{a0}a"] {
            assert_eq!(saslprep(raw), None, "{raw:?}");
        }
        for (given, hashed) in [("a\u{308}", "ä"), ("a\u{ad}\u{a0}b", "a b"), ("\u{fb1d}", "\u{5d9}\u{5b4}")]
        {
            assert_eq!(saslprep(given).as_deref(), Some(hashed));
        }
    }

    #[test]
    fn a_verifier_is_the_one_that_postgresql_stores() {
        let stored = "SCRAM-SHA-256$4096:gDYO/8EI1l7KcxeREeiX/A==$YJl7ww75juzcOXSsk1pgeQSoP31ddR0MlmKxrai/1ZY=:bke+4Jkfz0kj2SUx1R94PN0fhoL09kEEHs09wAgxCkM=";
        let salt = BASE64.decode(stored.split(['$', ':']).nth(2).unwrap()).unwrap();
        assert_eq!(verifier("pencil", &salt).unwrap(), stored);
        assert_eq!(verifier(stored, b"other").unwrap(), stored);
        assert!(!verifier("SCRAM-SHA-256$secret", &salt).unwrap().contains("secret"));
    }
}
