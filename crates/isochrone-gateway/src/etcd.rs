//! The gateway's side of etcd's API: the tokens of logins, and the way to the keys for views and backups.

use hmac::{Hmac, KeyInit, Mac};
use isochrone_base::Bytes;
use isochrone_catalog::roles::{RoleDescriptor, Roles};
use isochrone_kv::BoxFuture;
use isochrone_types::Error;
use sha2::Sha256;

use crate::secret::{Secrets, derived};

/// How long a token is valid, in microseconds.
const TOKEN_LIFE_US: i64 = 3_600_000_000;

/// Makes and checks the tokens of logins. A token names a role and its own end, and is signed together with the
/// role's verifier. So every node takes it, until it ends or the password changes.
pub struct Tokens(Hmac<Sha256>);

impl Tokens {
    /// With the cluster's key, which is made at its first use.
    pub async fn open(secrets: &Secrets) -> Result<Tokens, Error> {
        let secret = derived(secrets, "tokens of etcd's API").await?;
        Ok(Tokens::with_key(&secret))
    }

    fn with_key(key: &[u8]) -> Tokens {
        Tokens(Hmac::new_from_slice(key).expect("a key may have any length"))
    }

    fn signature(&self, role: &RoleDescriptor, ends: i64) -> Hmac<Sha256> {
        let state = self.0.clone().chain_update(role.oid.to_be_bytes()).chain_update(ends.to_be_bytes());
        state.chain_update(role.verifier.as_deref().unwrap_or(""))
    }

    /// For a login at `now`.
    pub fn issue(&self, role: &RoleDescriptor, now: i64) -> String {
        let ends = now + TOKEN_LIFE_US;
        let tag = self.signature(role, ends).finalize().into_bytes();
        format!("{}.{ends}.{}", role.oid, String::from_iter(tag.iter().map(|byte| format!("{byte:02x}"))))
    }

    /// The role of a token that was valid at `now`.
    pub fn check(&self, token: &str, roles: &Roles, now: i64) -> Option<u32> {
        let mut parts = token.splitn(3, '.');
        let (role, ends) = (roles.0.get(&parts.next()?.parse().ok()?)?, parts.next()?.parse().ok()?);
        let byte = |digits: &[u8]| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
        let tag: Vec<u8> = parts.next()?.as_bytes().chunks(2).map(byte).collect::<Option<_>>()?;
        (self.signature(role, ends).verify_slice(&tag).is_ok() && now < ends).then_some(role.oid)
    }
}

/// A version of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyVersion {
    /// The key.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision that made this version.
    pub mod_revision: i64,
    /// How often the key was put since it was created; 0: this is its deletion.
    pub version: i64,
    /// Its lease; 0: none.
    pub lease: i64,
}

/// A lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyLease {
    /// Its id.
    pub id: i64,
    /// Its time to live, in seconds.
    pub ttl: i64,
    /// What is left of that.
    pub remaining_ms: i64,
}

/// The store as a whole.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyStatus {
    /// The newest revision; 1 if no key was ever put.
    pub revision: i64,
    /// The oldest one that can be read.
    pub oldest_revision: i64,
    /// How many keys there are.
    pub keys: i64,
    /// How many leases there are.
    pub leases: i64,
    /// What keys and their history count against the quota.
    pub bytes: u64,
    /// The quota.
    pub quota: u64,
    /// The node that leads their shard.
    pub leader: Option<u32>,
    /// The job whose restore has ended last; 0: none.
    pub restored: i64,
    /// A restore is under way, or was broken off a short while ago.
    pub is_restoring: bool,
}

/// A step of a restore. Nothing of it is seen before the last.
pub enum RestoreStep {
    /// Fails if there are keys or leases. It shuts out earlier attempts.
    Begin,
    /// More of the backup.
    Add(Vec<KeyVersion>, Vec<KeyLease>),
    /// The job, which is not 0, and the revision of the backup.
    End(i64, i64),
}

/// Some keys, and the key to go on with if there are more.
pub type KeyPage = (Vec<KeyVersion>, Option<Bytes>);

/// The keys of etcd's API. All reads are linearizable, and fail with 57P03 if their revision is compacted.
pub trait KeyStore: Send + Sync {
    /// The store as a whole.
    fn status(&self) -> BoxFuture<'_, Result<KeyStatus, Error>>;
    /// The newest revision, and all leases then.
    fn leases(&self) -> BoxFuture<'_, Result<(i64, Vec<KeyLease>), Error>>;
    /// The next keys at a revision.
    fn keys(&self, from: Bytes, revision: i64) -> BoxFuture<'_, Result<KeyPage, Error>>;
    /// The next changes from a revision on, and the revision to go on with.
    fn changes(&self, from: i64, upto: i64) -> BoxFuture<'_, Result<(Vec<KeyVersion>, i64), Error>>;
    /// `attempt` is not 0, and the same for all steps of one attempt.
    fn restore(&self, attempt: i64, step: RestoreStep) -> BoxFuture<'_, Result<(), Error>>;
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_token_ends_with_its_time_and_with_the_password() {
        let tokens = Tokens::with_key(b"key");
        let role = RoleDescriptor { verifier: Some("one".into()), ..RoleDescriptor::new(20_000, "app") };
        let roles_with = |role: &RoleDescriptor| {
            let mut roles = Roles::default();
            roles.0.insert(role.oid, Arc::new(role.clone()));
            roles
        };
        let (token, roles) = (tokens.issue(&role, 5), roles_with(&role));
        assert_eq!(tokens.check(&token, &roles, TOKEN_LIFE_US), Some(20_000));
        assert_eq!(tokens.check(&token, &roles, TOKEN_LIFE_US + 5), None);
        assert_eq!(
            tokens.check(&token, &roles_with(&RoleDescriptor { verifier: Some("two".into()), ..role }), 5),
            None
        );
        for other in
            [token.replacen("20000", "10", 1), token[..token.len() - 2].into(), "10.9.".into(), "é".into()]
        {
            assert_eq!(tokens.check(&other, &roles, 5), None);
        }
    }
}
