//! Texts that must be stored and used again, such as the connection string of a subscription.
//!
//! They are sealed with AES-256-GCM. The key is made of a random record of the cluster and, if the nodes have
//! one, the content of `--secret-file`. Only the latter protects a text from somebody who has a node's files.

use std::sync::{Arc, OnceLock};

use isochrone_base::{Bytes, version};
use isochrone_env::Env;
use isochrone_jobs::state::{self, Space};
use isochrone_kv::KvStore;
use isochrone_types::{Error, SqlState, upgrade};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use sha2::{Digest, Sha256};

/// Begins a sealed text. No UTF-8 text has this byte.
const SEALED: u8 = 0xff;

/// A text in its stored form. Before cluster version 3 that is the text itself.
#[derive(Clone, Default, PartialEq)]
pub struct Secret(pub Vec<u8>);

/// What a gateway makes its keys of.
pub struct Secrets {
    store: Arc<dyn KvStore>,
    env: Env,
    /// The content of `--secret-file`, if there is one.
    pub file: OnceLock<Vec<u8>>,
    hash_secret: OnceLock<u128>,
}

impl Secrets {
    pub(crate) fn new(store: Arc<dyn KvStore>, env: Env) -> Secrets {
        Secrets { store, env, file: OnceLock::new(), hash_secret: OnceLock::new() }
    }

    /// A hash that says nothing about the bytes to those who may not read them. It differs between gateways.
    pub fn hash(&self, bytes: &[u8]) -> u64 {
        let secret = self.hash_secret.get_or_init(|| self.env.random.next_u128());
        let digest = Sha256::new().chain_update(secret.to_be_bytes()).chain_update(bytes).finalize();
        digest.iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
    }
}

async fn create_record(secrets: &Secrets) -> Result<(), Error> {
    let drawn = Bytes::from([(); 2].map(|()| secrets.env.random.next_u128().to_be_bytes()).concat());
    state::update(&*secrets.store, &Space::SecretKey.key([]), |row| Ok(row.or(Some(drawn.clone()))))
        .await
        .map(drop)
}

async fn record(secrets: &Secrets) -> Result<Bytes, Error> {
    let record = state::get(&*secrets.store, &Space::SecretKey.key([])).await?;
    record.ok_or_else(|| Error::corrupted("the key of stored secrets is missing"))
}

/// A secret for one purpose that all nodes have, with or without the file. It needs cluster version 3.
pub(crate) async fn derived(secrets: &Secrets, purpose: &str) -> Result<[u8; 32], Error> {
    upgrade::require(&*secrets.store, version::JOURNALS, "a secret of the cluster")?;
    create_record(secrets).await?;
    Ok(Sha256::new().chain_update(purpose).chain_update(record(secrets).await?).finalize().into())
}

async fn key(secrets: &Secrets, file: &[u8]) -> Result<LessSafeKey, Error> {
    let key = Sha256::new().chain_update(record(secrets).await?).chain_update(file).finalize();
    Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).expect("a digest has the length of a key")))
}

impl Secret {
    /// Encrypts a text, if the cluster's version allows that.
    pub async fn seal(secrets: &Secrets, text: &str) -> Result<Secret, Error> {
        Secret::seal_with(secrets, text, secrets.file.get()).await
    }

    async fn seal_with(secrets: &Secrets, text: &str, file: Option<&Vec<u8>>) -> Result<Secret, Error> {
        let (mut content, draw) = (Vec::from(text), || secrets.env.random.next_u128().to_be_bytes());
        if !secrets.store.has_version(version::JOURNALS) {
            return Ok(Secret(content));
        }
        create_record(secrets).await?;
        let nonce = *draw().first_chunk().expect("a nonce is shorter");
        key(secrets, file.map_or(&[], Vec::as_slice))
            .await?
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut content)
            .map_err(|_| Error::internal("a secret is too long"))?;
        Ok(Secret([&[SEALED, file.is_some().into()][..], &nonce, &content].concat()))
    }

    /// Encrypts a text of an earlier cluster version. It does not use the file, which other nodes may still lack.
    pub async fn upgraded(&self, secrets: &Secrets) -> Result<Secret, Error> {
        match str::from_utf8(&self.0) {
            Ok(text) => Secret::seal_with(secrets, text, None).await,
            Err(_) => Ok(self.clone()),
        }
    }

    /// The text.
    pub async fn open(&self, secrets: &Secrets) -> Result<String, Error> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let [SEALED, has_file, rest @ ..] = &self.0[..] else { return Ok(text(&self.0)) };
        let locked = || {
            let message = "a stored secret cannot be decrypted: all nodes need the --secret-file that it was stored with";
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        };
        let (nonce, content) = rest.split_first_chunk::<NONCE_LEN>().ok_or_else(locked)?;
        let key =
            key(secrets, secrets.file.get().filter(|_| *has_file == 1).map_or(&[], Vec::as_slice)).await?;
        key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut content.to_vec())
            .map(|plain| text(plain))
            .map_err(|_| locked())
    }
}
