//! What commands print: control characters are escaped, and a closed pipe is no error.
//!
//! The macros here replace `print!`, `println!` and `eprintln!` in this whole crate, so that no command can
//! forget either rule. A command whose reader has left finishes its work and keeps its exit code; one that
//! only shows things stops ([`stdout_failed`]).

use std::io::{self, Write};

use tokio::sync::SetOnce;

/// As `std::print!`, with the rules of [`terminal`](crate::terminal).
#[macro_export]
macro_rules! print {
    ($($text:tt)+) => { $crate::terminal::write_stdout(&$crate::terminal::escape(&format!($($text)+))) };
}

/// As `std::println!`, with the rules of [`terminal`](crate::terminal).
#[macro_export]
macro_rules! println {
    ($($text:tt)+) => { $crate::print!("{}\n", format_args!($($text)+)) };
}

/// As `std::eprintln!`, with the rules of [`terminal`](crate::terminal).
#[macro_export]
macro_rules! eprintln {
    ($($text:tt)+) => {
        $crate::terminal::write_stderr(&($crate::terminal::escape(&format!($($text)+)) + "\n"))
    };
}

static STDOUT_ERROR: SetOnce<io::Error> = SetOnce::const_new();

/// Writes control characters as psql does in a table: `\r`, `\x1B`, `\u009B`. Line feeds and tabs stay.
pub fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' | '\t' => out.push(c),
            '\r' => out += "\\r",
            c if c.is_ascii_control() => out += &format!("\\x{:02X}", u32::from(c)),
            c if c.is_control() => out += &format!("\\u{:04X}", u32::from(c)),
            c => out.push(c),
        }
    }
    out
}

/// As [`escape`], for text that must not begin a line of its own.
pub fn escape_line(text: &str) -> String {
    escape(text).replace('\n', "\\n")
}

/// The same JSON value on one line, without control characters.
pub(crate) fn escape_json(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            // Valid JSON has these only between tokens, and the others only in strings.
            '\n' | '\r' | '\t' => out.push(' '),
            c if c.is_control() => out += &format!("\\u{:04x}", u32::from(c)),
            c => out.push(c),
        }
    }
    out
}

/// Writes text without escaping it. After the first error nothing more is written.
pub fn write_stdout(text: &str) {
    let mut out = io::stdout().lock();
    if !STDOUT_ERROR.initialized()
        && let Err(error) = out.write_all(text.as_bytes()).and_then(|()| out.flush())
    {
        let _first = STDOUT_ERROR.set(error);
    }
}

/// Writes text without escaping it.
pub fn write_stderr(text: &str) {
    let _nobody_to_tell = io::stderr().write_all(text.as_bytes());
}

/// Resolves when standard output has refused a write.
pub async fn stdout_failed() {
    STDOUT_ERROR.wait().await;
}

/// Fails if output was lost that somebody wanted, as on a full disk.
pub fn check_stdout() -> anyhow::Result<()> {
    match STDOUT_ERROR.get().filter(|error| error.kind() != io::ErrorKind::BrokenPipe) {
        Some(error) => anyhow::bail!("cannot write to standard output: {error}"),
        None => Ok(()),
    }
}

/// Standard error for a logger. Each write is one event, and becomes one line. It never fails.
pub struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        write_stderr(&(escape_line(String::from_utf8_lossy(event).trim_end_matches('\n')) + "\n"));
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
