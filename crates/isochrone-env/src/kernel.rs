//! The system calls for clocks, memory, files and sockets that `std` lacks.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

fn read(clock: libc::clockid_t) -> io::Result<i128> {
    // SAFETY: `timespec` is a C struct of integers only, for which all zeros is a value.
    let mut now: libc::timespec = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is to a whole `timespec` of ours, which outlives the call.
    if unsafe { libc::clock_gettime(clock, &raw mut now) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(i128::from(now.tv_sec) * 1_000_000_000 + i128::from(now.tv_nsec))
}

/// `CLOCK_MONOTONIC` itself, which other processes on this machine read too. (`Instant` hides its origin.)
pub(crate) fn monotonic_ns() -> io::Result<i128> {
    read(libc::CLOCK_MONOTONIC)
}

/// The clock that goes on while the machine sleeps. `CLOCK_MONOTONIC` of Linux stands still then; elsewhere it does not.
#[cfg(target_os = "linux")]
const SINCE_BOOT: libc::clockid_t = libc::CLOCK_BOOTTIME;
#[cfg(not(target_os = "linux"))]
const SINCE_BOOT: libc::clockid_t = libc::CLOCK_MONOTONIC;

/// Nanoseconds since the machine was started, with those that it slept.
pub(crate) fn since_boot_ns() -> u64 {
    let now = read(SINCE_BOOT).expect("every kernel that we run on has this clock");
    u64::try_from(now).expect("it has not run for 500 years")
}

/// Nanoseconds that the calling thread has been on a processor.
pub fn thread_cpu_ns() -> u64 {
    read(libc::CLOCK_THREAD_CPUTIME_ID).expect("every kernel that we run on has this clock") as u64
}

/// The processor time of one thread, which any thread of the process can read.
#[derive(Clone, Copy, Debug)]
pub struct ThreadClock(libc::clockid_t);

impl ThreadClock {
    /// The calling thread's, without a system call; `None` where the system has no such clock.
    pub fn current() -> Option<ThreadClock> {
        #[cfg(target_os = "linux")]
        {
            let mut id = 0;
            // SAFETY: the thread is this one, so it lives; the pointer is to an id of ours, which outlives the call.
            if unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &raw mut id) } == 0 {
                return Some(ThreadClock(id));
            }
        }
        None
    }

    /// Nanoseconds that the thread has been on a processor; `None` once it has ended.
    pub fn used_ns(self) -> Option<u64> {
        read(self.0).ok()?.try_into().ok()
    }
}

/// Free and total bytes of a file system.
#[allow(clippy::useless_conversion, reason = "the fields are narrower on some systems")]
pub(crate) fn space(dir: &std::path::Path) -> Option<(u64, u64)> {
    let path = std::ffi::CString::new(dir.as_os_str().as_encoded_bytes()).ok()?;
    // SAFETY: `statvfs` is a C struct of integers only, for which all zeros is a value.
    let mut found: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are to whole values of ours, which outlive the call; the path ends with a zero.
    let is_known = unsafe { libc::statvfs(path.as_ptr(), &raw mut found) } == 0;
    let bytes = |blocks| u64::from(found.f_frsize).saturating_mul(u64::from(blocks));
    is_known.then(|| (bytes(found.f_bavail), bytes(found.f_blocks)))
}

/// The ioctls of [`crate::fscrypt`], each with its argument.
#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux has them"))]
pub(crate) enum Fscrypt<'a> {
    /// `fscrypt_add_key_arg`, and the key.
    AddKey(&'a mut [u8; 80 + crate::fscrypt::KEY_BYTES]),
    /// `fscrypt_remove_key_arg`.
    RemoveKey(&'a mut [u8; 64]),
    /// `fscrypt_policy_v2`.
    SetPolicy(&'a mut [u8; 24]),
}

#[cfg(target_os = "linux")]
pub(crate) fn fscrypt(file: &std::fs::File, call: Fscrypt) -> io::Result<()> {
    const GROUP: u32 = b'f' as u32;
    let (request, argument) = match call {
        Fscrypt::AddKey(argument) => {
            argument[40..44].copy_from_slice(&(crate::fscrypt::KEY_BYTES as u32).to_ne_bytes());
            (libc::_IOWR::<[u8; 80]>(GROUP, 23), argument.as_mut_ptr())
        }
        Fscrypt::RemoveKey(argument) => (libc::_IOWR::<[u8; 64]>(GROUP, 24), argument.as_mut_ptr()),
        // The number has the size of a version 1 policy.
        Fscrypt::SetPolicy(argument) => (libc::_IOR::<[u8; 12]>(GROUP, 19), argument.as_mut_ptr()),
    };
    // SAFETY: each array is as large as what the kernel copies for its request; the one length among them is set above. They hold
    // no pointers, and outlive the call.
    if unsafe { libc::ioctl(file.as_raw_fd(), request, argument) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    Err(if matches!(error.raw_os_error(), Some(libc::ENOTTY | libc::EOPNOTSUPP)) {
        io::ErrorKind::Unsupported.into()
    } else {
        error
    })
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn fscrypt(_: &std::fs::File, _: Fscrypt) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

fn system_constant(name: libc::c_int) -> Option<usize> {
    // SAFETY: it takes no pointer, and refuses a name that it does not know.
    unsafe { libc::sysconf(name) }.try_into().ok()
}

/// Bytes of a page, in which the kernel counts memory.
pub(crate) fn page_bytes() -> usize {
    system_constant(libc::_SC_PAGESIZE).unwrap_or(4_096)
}

/// Bytes of the machine's memory.
pub(crate) fn physical_bytes() -> Option<u64> {
    (system_constant(libc::_SC_PHYS_PAGES)? as u64).checked_mul(page_bytes() as u64)
}

fn checked(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

pub(crate) fn open_files_limit() -> io::Result<libc::rlimit> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is to a whole `rlimit` of ours, which outlives the call.
    checked(unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) }).map(|()| limit)
}

pub(crate) fn set_open_files_limit(limit: libc::rlimit) -> io::Result<()> {
    // SAFETY: the pointer is to a whole `rlimit` of ours, which outlives the call.
    checked(unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) })
}

/// Makes standard output or standard error write to this file.
pub(crate) fn redirect(stream: libc::c_int, file: &std::fs::File) -> io::Result<()> {
    assert!(matches!(stream, libc::STDOUT_FILENO | libc::STDERR_FILENO));
    // SAFETY: no value owns a standard stream's descriptor, and `dup2` keeps it open throughout.
    checked(unsafe { libc::dup2(file.as_raw_fd(), stream) })
}

#[cfg(target_os = "linux")]
pub(crate) fn tcp_info(socket: BorrowedFd<'_>) -> io::Result<libc::tcp_info> {
    // SAFETY: `tcp_info` is a C struct of integers only, for which all zeros is a value.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let (fd, mut bytes) = (socket.as_raw_fd(), size_of_val(&info) as libc::socklen_t);
    // SAFETY: the kernel writes at most `bytes`, the size of `info`; both outlive the call.
    checked(unsafe {
        libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &raw mut bytes)
    })?;
    Ok(info)
}

pub(crate) fn set_tcp_rto_max(socket: BorrowedFd<'_>, ms: libc::c_int) -> io::Result<()> {
    const TCP_RTO_MAX_MS: libc::c_int = 44;
    if !cfg!(target_os = "linux") {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let (fd, bytes) = (socket.as_raw_fd(), size_of_val(&ms) as libc::socklen_t);
    // SAFETY: the kernel reads `bytes`, the size of `ms`, which outlives the call.
    checked(unsafe { libc::setsockopt(fd, libc::IPPROTO_TCP, TCP_RTO_MAX_MS, (&raw const ms).cast(), bytes) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_has_at_least_the_memory_that_is_available() {
        assert!(physical_bytes().unwrap() >= crate::memory::available().unwrap());
    }

    #[test]
    fn the_monotonic_clock_goes_on() {
        let first = monotonic_ns().unwrap();
        assert!(first > 0 && monotonic_ns().unwrap() >= first);
        let boot = since_boot_ns();
        assert!(i128::from(boot) >= first && since_boot_ns() >= boot);
    }
}
