//! Directories that the kernel encrypts: Linux's fscrypt with a version 2 policy, AES-256-XTS for contents and AES-256-CTS for names.
//!
//! A key belongs to a mounted file system, not to a process. It stays until it is removed or the file system is unmounted.
//! No call needs privileges. The layouts are those of `linux/fscrypt.h`.
//!
//! Failure: `Unsupported` where the kernel or the file system cannot do it.

use std::fs::File;
use std::io;

use crate::kernel::{Fscrypt, fscrypt};

/// Of a key.
pub const KEY_BYTES: usize = 64;
/// What the kernel calls a key. It is no secret.
pub type KeyId = [u8; 16];

const BY_IDENTIFIER: u32 = 2;
/// Version, the two modes, names padded to 32 bytes.
const POLICY: [u8; 8] = [2, 1, 4, 3, 0, 0, 0, 0];

/// A zeroed argument that begins with a `fscrypt_key_specifier`.
fn specifying<const N: usize>(id: &KeyId) -> [u8; N] {
    let mut argument = [0; N];
    argument[..4].copy_from_slice(&BY_IDENTIFIER.to_ne_bytes());
    argument[8..24].copy_from_slice(id);
    argument
}

/// Gives a key to the file system of this file. The same key again is fine.
pub fn add_key(on: &File, key: &[u8; KEY_BYTES]) -> io::Result<KeyId> {
    let mut argument: [u8; _] = specifying(&KeyId::default());
    argument[80..].copy_from_slice(key);
    fscrypt(on, Fscrypt::AddKey(&mut argument))?;
    Ok(std::array::from_fn(|n| argument[8 + n]))
}

/// Takes it away. False: some files stay readable, because they are open or another user has added the key too.
pub fn remove_key(on: &File, id: &KeyId) -> io::Result<bool> {
    let mut argument = specifying(id);
    fscrypt(on, Fscrypt::RemoveKey(&mut argument))?;
    Ok(argument[40..44] == [0; 4])
}

/// Encrypts all that will be in an empty directory, or checks that a directory is encrypted with this key.
///
/// # Errors
/// `DirectoryNotEmpty`: it holds plain files. `AlreadyExists`: it has another key.
pub fn encrypt(dir: &File, id: &KeyId) -> io::Result<()> {
    let mut policy = specifying(id);
    policy[..8].copy_from_slice(&POLICY);
    fscrypt(dir, Fscrypt::SetPolicy(&mut policy))
}
