//! Encryption of backups: AES-256-GCM with a random nonce for each file, under a key that PBKDF2-HMAC-SHA256 derives from the
//! passphrase and the directory's salt.

use std::num::NonZeroU32;

use isochrone_env::Random;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::pbkdf2;

/// Part of the format.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(600_000).expect("it is not zero");

pub(crate) type Salt = [u8; 16];

/// The key of a directory.
#[derive(Clone, Copy)]
pub(crate) struct Cipher {
    pub salt: Salt,
    key: [u8; 32],
}

impl Cipher {
    /// Slow on purpose: not for a thread that serves others.
    pub fn derive(passphrase: &str, salt: Salt) -> Cipher {
        let mut key = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, &salt, passphrase.as_bytes(), &mut key);
        Cipher { salt, key }
    }

    pub fn encode(self) -> Vec<u8> {
        [&self.salt[..], &self.key].concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Cipher> {
        let (salt, key) = bytes.split_first_chunk()?;
        Some(Cipher { salt: *salt, key: key.try_into().ok()? })
    }

    fn aead(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &self.key).expect("the key has 256 bits"))
    }

    /// Makes `content` the ciphertext, its tag and its nonce. `kind` keeps one kind of file from passing for another.
    pub fn seal(&self, kind: &str, content: &mut Vec<u8>, random: &dyn Random) {
        let [nonce @ .., _, _, _, _] = random.next_u128().to_le_bytes();
        self.aead()
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(kind), content)
            .expect("a file is far below 64 GiB");
        content.extend(nonce);
    }

    /// `None`: it was sealed with another key, or changed since.
    pub fn open(&self, kind: &str, mut content: Vec<u8>) -> Option<Vec<u8>> {
        let (sealed, nonce) = content.split_last_chunk_mut::<NONCE_LEN>()?;
        let length = self
            .aead()
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(kind), sealed)
            .ok()?
            .len();
        content.truncate(length);
        Some(content)
    }
}
