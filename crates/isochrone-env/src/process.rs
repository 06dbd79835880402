//! This process: its limit of open files, the files behind its standard streams, and its restart.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::kernel;

/// macOS reports no hard limit, but a process can count only on its `OPEN_MAX`.
const OPEN_FILES_MAX: libc::rlim_t = if cfg!(target_os = "macos") { 10_240 } else { 1 << 16 };

/// The soft limit of open files.
pub fn open_files_max() -> io::Result<usize> {
    Ok(usize::try_from(kernel::open_files_limit()?.rlim_cur).unwrap_or(usize::MAX))
}

/// Raises the soft limit of open files to the hard limit, or to `OPEN_FILES_MAX` if that is less. Never
/// lowers it.
pub fn raise_open_files_max() -> io::Result<()> {
    let limit = kernel::open_files_limit()?;
    let rlim_cur = limit.rlim_max.min(OPEN_FILES_MAX).max(limit.rlim_cur);
    kernel::set_open_files_limit(libc::rlimit { rlim_cur, ..limit })
}

/// The regular files that standard output and standard error were redirected to.
pub struct LogFiles(Vec<(i32, PathBuf)>);

fn link_of(stream: i32) -> PathBuf {
    format!("/proc/self/fd/{stream}").into()
}

impl LogFiles {
    /// Notes their present names. Finds none without /proc.
    pub fn find() -> LogFiles {
        let named = |stream| Some((stream, fs::read_link(link_of(stream)).ok().filter(|p| p.is_file())?));
        LogFiles([libc::STDOUT_FILENO, libc::STDERR_FILENO].into_iter().filter_map(named).collect())
    }

    /// Opens those names again where the file was moved or removed. After an error the old file stays in use.
    pub fn reopen(&self) -> io::Result<()> {
        let reopen = |(stream, path): &(i32, PathBuf)| {
            let old = fs::metadata(link_of(*stream))?;
            if fs::metadata(path).is_ok_and(|new| (new.dev(), new.ino()) == (old.dev(), old.ino())) {
                return Ok(());
            }
            let mut options = OpenOptions::new();
            options.append(true).create(true).mode(old.mode() & 0o666);
            kernel::redirect(*stream, &options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?)
        };
        let mut result = Ok(());
        for file in &self.0 {
            result = result.and(reopen(file));
        }
        result
    }
}

/// Replaces the process by the same program with the same arguments. Returns only if that fails.
///
/// It runs the image that is running now, even if a package upgrade has replaced or removed its file.
pub fn restart() -> io::Error {
    let exec = |program: PathBuf| {
        let mut args = std::env::args_os();
        Command::new(program).arg0(args.next().unwrap_or_default()).args(args).exec()
    };
    let _without_proc = exec("/proc/self/exe".into());
    std::env::current_exe().map_or_else(|error| error, exec)
}

/// After [`restart`] the kernel calls the process `exe`. This gives it back the name that `ps` showed.
pub fn restore_name() {
    if fs::read("/proc/self/comm").is_ok_and(|name| name == b"exe\n")
        && let Some(program) = std::env::args_os().next()
        && let Some(name) = Path::new(&program).file_name()
    {
        let _cosmetic = fs::write("/proc/self/comm", name.as_encoded_bytes());
    }
}
