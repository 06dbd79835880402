//! The binary's options and commands for encryption at rest.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use isochrone_cli::{eprintln, println};
use isochrone_node::encryption::{self, KeySource, Unlocked};

#[derive(clap::Args)]
#[group(multiple = false)]
pub struct KeyArgs {
    /// The data directory is encrypted with the key in this file: at least 32 random bytes. Needs a file system with fscrypt.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// The same, with the key that this shell command prints.
    #[arg(long, value_name = "COMMAND")]
    key_command: Option<String>,
}

impl KeyArgs {
    pub fn source(self) -> Option<KeySource> {
        self.key_file.map(KeySource::File).or(self.key_command.map(KeySource::Command))
    }
}

#[derive(clap::Args)]
pub struct Directory {
    /// The node's data directory.
    #[arg(long, value_name = "DIR", default_value = "isochrone-data")]
    data: PathBuf,
    #[command(flatten)]
    key: KeyArgs,
}

/// Looks after an encrypted data directory.
#[derive(clap::Subcommand)]
pub enum KeyCommand {
    /// Replaces the key. The node may be running; its next start needs the new key.
    Rotate {
        #[command(flatten)]
        dir: Directory,
        /// The file with the new key.
        #[arg(long, value_name = "FILE", conflicts_with = "new_key_command")]
        new_key_file: Option<PathBuf>,
        /// A shell command that prints the new key.
        #[arg(long, value_name = "COMMAND")]
        new_key_command: Option<String>,
    },
    /// Makes the files of a stopped or new node readable, and prints where they are.
    Unlock(Directory),
    /// Makes them unreadable again. A node that stops in order does so itself.
    Lock(Directory),
    /// The last step of a node: locks its directory and ends with its exit code.
    #[command(hide = true)]
    Leave { data: PathBuf, id: u128, code: i32 },
}

/// Ends a node's process and locks its directory. The kernel keeps open files readable; a new program image has none, and no
/// thread that could take the missing key for damage. Returns only if that cannot be started.
pub fn leave(data: &Path, unlocked: Unlocked, result: anyhow::Result<i32>) -> anyhow::Error {
    let code = result.inspect_err(|error| eprintln!("isochrone: {error:#}")).unwrap_or(1);
    let mut command = std::process::Command::new("/proc/self/exe");
    command.args(["key", "leave", "--"]).arg(data).args([unlocked.id().to_string(), code.to_string()]);
    anyhow::Error::new(command.exec()).context("the data stays readable: run \"isochrone key lock\"")
}

pub fn run(command: KeyCommand) -> anyhow::Result<i32> {
    let needed = |key: KeyArgs| key.source().context("give the key with --key-file or --key-command");
    match command {
        KeyCommand::Rotate { dir, new_key_file: key_file, new_key_command: key_command } => {
            let new = KeyArgs { key_file, key_command }
                .source()
                .context("give --new-key-file or --new-key-command")?;
            encryption::rotate(&dir.data, &needed(dir.key)?, &new)?;
            println!("the next start needs the new key");
        }
        KeyCommand::Unlock(dir) => {
            println!("{}", encryption::unlock(&dir.data, &needed(dir.key)?, true)?.path().display())
        }
        KeyCommand::Leave { data, id, code } => {
            if let Err(error) = Unlocked::resume(&data, id).and_then(Unlocked::lock) {
                eprintln!("isochrone: {error:#}");
            }
            return Ok(code);
        }
        KeyCommand::Lock(dir) => encryption::unlock(&dir.data, &needed(dir.key)?, false)?.lock()?,
    }
    Ok(0)
}
