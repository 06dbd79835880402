//! The audit log of one node: JSON lines, each with the hash of the line before it and its own.
//!
//!     {"previous":"00..","time_us":1798178400000000,"event":"login","user":"ann","hash":"5c.."}
//!
//! `hash` is the SHA-256 of what stands before `,"hash"`. A line is handed to the kernel before the client has its answer.
//! When the file is moved away, the chain goes on in a new one.
//!
//! Failure: an event that cannot be written is lost and the node serves on; the next line counts it in `lost`. Lines are not
//! synced. A line that a crash has torn stays, and [`verify`] reports it.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, ensure};
use isochrone_env::Clock;
use isochrone_net::Audit;
use isochrone_net::certs::sha256;

/// Of a field; the rest is cut off.
const VALUE_BYTES_MAX: usize = 8 << 10;
/// The end of the file that is searched for the last whole line.
const TAIL_BYTES: u64 = 1 << 20;

struct Log {
    path: PathBuf,
    previous: String,
    lost: u64,
    /// The file does not end with a whole line.
    torn: bool,
}

fn append_to(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(path)
}

/// The hash of the line before and this line's own, if that is right.
fn hashes(line: &[u8]) -> Option<(&str, &str)> {
    let (body, hash) = str::from_utf8(line).ok()?.strip_suffix("\"}")?.rsplit_once(",\"hash\":\"")?;
    (sha256(body.as_bytes()) == hash).then_some((body.strip_prefix("{\"previous\":\"")?.get(..64)?, hash))
}

impl Log {
    fn write(&mut self, time_us: u64, event: &str, fields: &[(&str, &str)]) -> io::Result<()> {
        let mut body =
            format!("{{\"previous\":\"{}\",\"time_us\":{time_us},\"event\":\"{event}\"", self.previous);
        for (name, value) in fields {
            body += &format!(",\"{name}\":\"");
            for c in value[..value.floor_char_boundary(VALUE_BYTES_MAX)].chars() {
                match c {
                    '"' | '\\' => body.extend(['\\', c]),
                    c if c.is_control() => body += &format!("\\u{:04x}", u32::from(c)),
                    c => body.push(c),
                }
            }
            body.push('"');
        }
        if self.lost > 0 {
            body += &format!(",\"lost\":{}", self.lost);
        }
        let hash = sha256(body.as_bytes());
        let start = if std::mem::replace(&mut self.torn, true) { "\n" } else { "" };
        append_to(&self.path)?.write_all(format!("{start}{body},\"hash\":\"{hash}\"}}\n").as_bytes())?;
        (self.previous, self.lost, self.torn) = (hash, 0, false);
        Ok(())
    }
}

/// Opens the log and writes the event `start`.
pub(crate) fn open(path: &Path, clock: Arc<dyn Clock>) -> io::Result<Audit> {
    let file = append_to(path)?;
    let length = file.metadata()?.len();
    let mut tail = vec![0; length.min(TAIL_BYTES) as usize];
    file.read_exact_at(&mut tail, length.saturating_sub(TAIL_BYTES))?;
    let previous =
        tail.rsplit(|b| *b == b'\n').find_map(hashes).map_or("0".repeat(64), |(_, hash)| hash.to_owned());
    let mut log =
        Log { path: path.to_owned(), previous, lost: 0, torn: tail.last().is_some_and(|b| *b != b'\n') };
    log.write(clock.wall().now_us, "start", &[])?;
    let log = Mutex::new(log);
    Ok(Arc::new(move |event, fields| {
        let mut log = log.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = log.write(clock.wall().now_us, event, fields) {
            log.lost += 1;
            metrics::counter!("isochrone_audit_lost_total").increment(1);
            if log.lost == 1 {
                tracing::error!(%error, "the audit log cannot be written; events are lost");
            }
        }
    }))
}

/// Checks the chain through these files, oldest first, and says where it begins and ends. An error names the first bad line.
pub fn verify(paths: &[PathBuf]) -> anyhow::Result<String> {
    let (mut events, mut first, mut last) = (0u64, String::new(), String::new());
    for path in paths {
        let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
        for (n, line) in BufReader::new(file).split(b'\n').enumerate() {
            let (line, place) = (line?, format!("{}, line {}", path.display(), n + 1));
            if line.is_empty() {
                continue;
            }
            let (previous, hash) = hashes(&line).with_context(|| format!("{place}: changed or torn"))?;
            if events == 0 {
                first = previous.to_owned();
            }
            ensure!(events == 0 || previous == last, "{place}: does not follow the line before it");
            (events, last) = (events + 1, hash.to_owned());
        }
    }
    Ok(format!("{events} events, unbroken\nafter {first}\nup to {last}"))
}
