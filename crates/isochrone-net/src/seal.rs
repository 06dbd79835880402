//! Small values that only the holder of a secret can read or make: a salt of 32 bytes, then AES-256-GCM.
//!
//! The key is HKDF-SHA-256 of salt, secret and purpose. It is used once, so the nonce is zero. Nothing here slows down guessing:
//! the secret must be random.

use std::io;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::hkdf;
use ring::rand::{SecureRandom, SystemRandom};

const SALT_BYTES: usize = 32;

/// Bytes that nobody can guess.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| io::Error::other("the system gives no entropy"))?;
    Ok(bytes)
}

fn derive(secret: &[u8], purpose: &str, salt: &[u8; SALT_BYTES]) -> (LessSafeKey, Nonce) {
    let (extracted, info) = (hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(secret), [purpose.as_bytes()]);
    let key = extracted.expand(&info, &AES_256_GCM).expect("HKDF can give 32 bytes");
    (LessSafeKey::new(key.into()), Nonce::assume_unique_for_key([0; 12]))
}

/// Gives 48 bytes more than `value` has.
pub fn seal(secret: &[u8], purpose: &str, value: &[u8]) -> io::Result<Vec<u8>> {
    let (salt, mut value) = (random()?, value.to_vec());
    let (key, nonce) = derive(secret, purpose, &salt);
    key.seal_in_place_append_tag(nonce, Aad::empty(), &mut value)
        .map_err(|_| io::Error::other("too large to seal"))?;
    Ok([&salt[..], &value].concat())
}

/// `None`: it was changed, or sealed with another secret or purpose.
pub fn open(secret: &[u8], purpose: &str, sealed: &[u8]) -> Option<Vec<u8>> {
    let (salt, value) = sealed.split_first_chunk()?;
    let (key, nonce) = derive(secret, purpose, salt);
    Some(key.open_in_place(nonce, Aad::empty(), &mut value.to_vec()).ok()?.to_vec())
}
