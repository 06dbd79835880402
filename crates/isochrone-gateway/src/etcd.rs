//! The gateway's side of etcd's API: the tokens of logins, and the way to the keys for views and backups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::RwLock;

use hmac::{Hmac, KeyInit, Mac};
use isochrone_base::Bytes;
use isochrone_base::sync::{read, write};
use isochrone_catalog::roles::{RoleDescriptor, Roles};
use isochrone_kv::BoxFuture;
use isochrone_types::Error;
use sha2::Sha256;

use crate::secret::{Secrets, derived};

/// A token ends when it has not been used for so many microseconds.
const TOKEN_LIFE_US: i64 = 3_600_000_000;
/// A use is noted only if it moves the end by so much. So the token of one short command takes no memory.
const EXTENSION_MIN_US: i64 = 60_000_000;
/// Tokens that a node has extended. Beyond that, the one that ends first loses its extension.
const EXTENDED_MAX: usize = 100_000;

type Tag = [u8; 32];

/// The ends that uses at this node have given to tokens.
#[derive(Default)]
struct Extensions {
    ends: BTreeMap<Tag, i64>,
    by_end: BTreeSet<(i64, Tag)>,
}

impl Extensions {
    fn note_use(&mut self, tag: Tag, now: i64) {
        if let Some(before) = self.ends.insert(tag, now + TOKEN_LIFE_US) {
            self.by_end.remove(&(before, tag));
        }
        self.by_end.insert((now + TOKEN_LIFE_US, tag));
        while let Some(&(ends, first)) = self.by_end.first()
            && (ends <= now || self.by_end.len() > EXTENDED_MAX)
        {
            self.by_end.pop_first();
            self.ends.remove(&first);
        }
    }
}

/// A token that was valid when it was checked. Its role may still be refused.
pub struct ValidToken {
    /// The role that it names.
    pub role: u32,
    /// Its tag, if a use would move its end far enough to be noted.
    to_extend: Option<Tag>,
}

/// Makes and checks the tokens of logins. A token names a role and its first end, and is signed together with
/// the role's verifier. So every node takes it, until it ends or the password changes. As in etcd, a use
/// extends it at the node that sees the use (ADR 124).
pub struct Tokens {
    key: Hmac<Sha256>,
    extensions: RwLock<Extensions>,
}

impl Tokens {
    /// With the cluster's key, which is made at its first use.
    pub async fn open(secrets: &Secrets) -> Result<Tokens, Error> {
        let secret = derived(secrets, "tokens of etcd's API").await?;
        Ok(Tokens::with_key(&secret))
    }

    fn with_key(key: &[u8]) -> Tokens {
        let key = Hmac::new_from_slice(key).expect("a key may have any length");
        Tokens { key, extensions: RwLock::default() }
    }

    fn signature(&self, role: &RoleDescriptor, ends: i64) -> Hmac<Sha256> {
        let state = self.key.clone().chain_update(role.oid.to_be_bytes()).chain_update(ends.to_be_bytes());
        state.chain_update(role.verifier.as_deref().unwrap_or(""))
    }

    /// For a login at `now`.
    pub fn issue(&self, role: &RoleDescriptor, now: i64) -> String {
        let ends = now + TOKEN_LIFE_US;
        let tag = self.signature(role, ends).finalize().into_bytes();
        format!("{}.{ends}.{}", role.oid, String::from_iter(tag.iter().map(|byte| format!("{byte:02x}"))))
    }

    /// Checks a token, and does not extend it. A stream that `was_admitted` with the token goes on whatever
    /// its end is, but not with another password.
    pub fn check(&self, token: &str, roles: &Roles, now: i64, was_admitted: bool) -> Option<ValidToken> {
        let mut parts = token.splitn(3, '.');
        let (role, mut ends) = (roles.0.get(&parts.next()?.parse().ok()?)?, parts.next()?.parse().ok()?);
        let byte = |digits: &[u8]| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
        let tag: Vec<u8> = parts.next()?.as_bytes().chunks(2).map(byte).collect::<Option<_>>()?;
        let tag = Tag::try_from(tag).ok()?;
        self.signature(role, ends).verify_slice(&tag).ok()?;
        let is_due = |ends: i64| ends <= now + TOKEN_LIFE_US - EXTENSION_MIN_US;
        if is_due(ends) {
            ends = read(&self.extensions).ends.get(&tag).copied().unwrap_or(ends);
        }
        (ends > now || was_admitted)
            .then(|| ValidToken { role: role.oid, to_extend: is_due(ends).then_some(tag) })
    }

    /// Notes that a client was let in with this token.
    pub fn extend(&self, token: &ValidToken, now: i64) {
        if let Some(tag) = token.to_extend {
            write(&self.extensions).note_use(tag, now);
        }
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

    const APP: u32 = 20_000;

    impl Tokens {
        fn admit(&self, token: &str, roles: &Roles, now: i64, was_admitted: bool) -> Option<u32> {
            let valid = self.check(token, roles, now, was_admitted)?;
            self.extend(&valid, now);
            Some(valid.role)
        }
    }

    fn roles_with(verifier: &str) -> Roles {
        let role = RoleDescriptor { verifier: Some(verifier.into()), ..RoleDescriptor::new(APP, "app") };
        let mut roles = Roles::default();
        roles.0.insert(APP, Arc::new(role));
        roles
    }

    #[test]
    fn a_token_ends_with_its_time_and_with_the_password() {
        let (tokens, roles) = (Tokens::with_key(b"key"), roles_with("one"));
        let token = tokens.issue(&roles.0[&APP], 5);
        assert_eq!(tokens.admit(&token, &roles, TOKEN_LIFE_US + 5, false), None);
        assert_eq!(tokens.admit(&token, &roles, TOKEN_LIFE_US, false), Some(APP));
        assert_eq!(tokens.admit(&token, &roles_with("two"), 5, true), None);
        for other in
            [token.replacen("20000", "10", 1), token[..token.len() - 2].into(), "10.9.".into(), "é".into()]
        {
            assert_eq!(tokens.admit(&other, &roles, 5, true), None);
        }
    }

    #[test]
    fn a_token_in_use_does_not_end() {
        let (tokens, roles) = (Tokens::with_key(b"key"), roles_with("one"));
        let [busy, idle] = [0, 1].map(|now| tokens.issue(&roles.0[&APP], now));
        assert_eq!(tokens.admit(&idle, &roles, 2, false), Some(APP));
        assert!(read(&tokens.extensions).ends.is_empty());
        let mut now = 0;
        for pause in [1, EXTENSION_MIN_US - 2, TOKEN_LIFE_US - EXTENSION_MIN_US].repeat(24) {
            now += pause;
            assert_eq!(tokens.admit(&busy, &roles, now, false), Some(APP));
        }
        assert_eq!(tokens.admit(&idle, &roles, now, false), None);
        assert_eq!(tokens.admit(&busy, &roles, now + TOKEN_LIFE_US, false), None);
        assert_eq!(tokens.admit(&busy, &roles, now + TOKEN_LIFE_US, true), Some(APP));
    }

    #[test]
    fn a_token_that_is_only_checked_ends() {
        let (tokens, roles) = (Tokens::with_key(b"key"), roles_with("one"));
        let token = tokens.issue(&roles.0[&APP], 0);
        assert!(tokens.check(&token, &roles, TOKEN_LIFE_US - 1, false).is_some());
        assert!(tokens.check(&token, &roles, TOKEN_LIFE_US, false).is_none());
    }

    #[test]
    fn extensions_are_bounded_and_go_with_their_time() {
        let tag = |n: usize| std::array::from_fn(|at| n.to_le_bytes().get(at).copied().unwrap_or(0));
        let mut all = Extensions::default();
        (0..=EXTENDED_MAX).for_each(|n| all.note_use(tag(n), n as i64));
        assert_eq!((all.ends.len(), all.ends.contains_key(&tag(0))), (EXTENDED_MAX, false));
        all.note_use(tag(1), 2 * TOKEN_LIFE_US);
        assert_eq!((all.ends.len(), all.by_end.len()), (1, 1));
    }
}
