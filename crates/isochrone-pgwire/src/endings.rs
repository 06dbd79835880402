//! Every way for a statement to end, against readers that are fast, slow, or stop: what the client gets is whole messages
//! in a legal order, each row once. A seed decides everything; a failure names it.

use std::collections::BTreeMap;
use std::time::Duration;

use isochrone_env::SplitMix64;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use crate::fake::*;
use crate::writes::connection;

/// How a client reads.
struct Reader {
    stream: DuplexStream,
    random: SplitMix64,
    /// At most so many bytes at once.
    piece: u64,
    /// Then it pauses, for up to so long.
    pause_ms: u64,
    buf: Vec<u8>,
    /// It leaves after so many bytes.
    left: Option<usize>,
}

impl Reader {
    /// The next message; `None`: the client has had enough.
    async fn message(&mut self) -> Option<(u8, Vec<u8>)> {
        loop {
            if let [_, a, b, c, d, ..] = self.buf[..] {
                let n = u32::from_be_bytes([a, b, c, d]) as usize;
                assert!((4..1 << 20).contains(&n), "a header is {:?}", &self.buf[..5]);
                if self.buf.len() > n {
                    let rest = self.buf.split_off(n + 1);
                    let message = std::mem::replace(&mut self.buf, rest);
                    return Some((message[0], message[5..].to_vec()));
                }
            }
            if self.pause_ms > 0 {
                tokio::time::sleep(Duration::from_millis(self.random.below(self.pause_ms))).await;
            }
            let mut piece = vec![0; 1 + self.random.below(self.piece) as usize];
            let n = self.stream.read(&mut piece).await.expect("an open pipe");
            assert!(n > 0, "the server closed after {:?}", self.buf.escape_ascii().to_string());
            self.buf.extend_from_slice(&piece[..n]);
            if let Some(left) = &mut self.left {
                *left = left.saturating_sub(n);
                if *left == 0 {
                    return None;
                }
            }
        }
    }
}

/// The messages that may stand before one of this type; `^` is the request.
fn before(tag: u8) -> &'static [u8] {
    match tag {
        b'1' => b"^",
        b'2' => b"1",
        b'T' | b'H' => b"^C",
        b'D' => b"TD2s",
        b'd' | b'c' => b"Hd",
        b's' => b"D",
        b'C' => b"TDcs2C",
        b'E' => b"^12TDHdcCs",
        b'Z' => b"CEs",
        _ => b"",
    }
}

/// Reads the answer to one request and checks it; says how it ended, or `None` when the client leaves.
async fn answer(reader: &mut Reader) -> Option<String> {
    let (mut last, mut rows, mut end) = (b'^', 0, String::new());
    loop {
        let (tag, body) = reader.message().await?;
        let line = show(tag, &body);
        assert!(before(tag).contains(&last), "{line} behind {}", last as char);
        match tag {
            b'T' | b'H' => rows = 0,
            b'D' | b'd' => {
                let want =
                    if tag == b'D' { format!("D {rows} row {rows}") } else { format!("d line {rows}\\n") };
                assert!(line == want || line == format!("D {rows} NULL"), "{line} instead of row {rows}");
                rows += 1;
            }
            b'C' if b"TDc".contains(&last) && !end.starts_with('s') => {
                assert_eq!(line.rsplit(' ').next(), Some(rows.to_string().as_str()), "{line}");
            }
            b'Z' => return Some(end),
            _ => {}
        }
        if b"CEs".contains(&tag) {
            end = line;
        }
        last = tag;
    }
}

/// Some request, with the time after which it is cancelled.
fn request(r: &SplitMix64) -> (Vec<u8>, Option<u64>) {
    let rows = [0, 3, 100, 2_000, 10_000][r.below(5) as usize];
    let ms = 1 + r.below(40);
    let text = match r.below(9) {
        0 => format!("rows {rows}"),
        1 | 2 => format!("long {rows} {ms}"),
        3 => format!("breaks {rows}"),
        4 => format!("retried {rows} 50"),
        5 => format!("copyout {rows}"),
        6 => format!("rows 2; long {rows} {ms}; rows 3"),
        7 => "wait".to_owned(),
        _ => {
            let most = 1 + r.below(3_000) as i32;
            let begin = [parse("", &format!("rows {rows}"), &[]), bind("", "", &[], &[], &[])].concat();
            return ([begin, execute("", most), execute("", most), sync()].concat(), None);
        }
    };
    let cancel = (text == "wait" || r.below(3) == 0).then(|| r.below(60));
    (query(&text), cancel)
}

async fn trial(seed: u64, endings: &mut BTreeMap<String, usize>) {
    let r = SplitMix64::new(seed);
    let (client, server) = tokio::io::duplex([16, 500, 9_000, 1 << 20][r.below(4) as usize]);
    let (reader, writer) = tokio::io::split(server);
    let (task, keys, _phase) = connection(reader, writer);
    let task = tokio::spawn(task);
    let (piece, pause_ms) = [(1 << 16, 0), (5_000, 3), (70_000, 2_000)][r.below(3) as usize];
    let left = (r.below(4) == 0).then(|| 1_000 + r.below(100_000) as usize);
    let random = SplitMix64::split(seed, "reader");
    let mut reader = Reader { stream: client, random, piece, pause_ms: 0, buf: Vec::new(), left: None };
    let login = startup(3 << 16, &[("user", "root"), ("database", "isochrone")]);
    reader.stream.write_all(&login).await.expect("the server reads");
    while reader.message().await.expect("a login").0 != b'Z' {}
    (reader.pause_ms, reader.left) = (pause_ms, left);
    for _ in 0..5 {
        let (bytes, cancel) = request(&r);
        reader.stream.write_all(&bytes).await.expect("the server reads");
        let keys = keys.clone();
        let cancel = async move {
            // Again and again: the first may come before the statement begins.
            while let Some(ms) = cancel {
                tokio::time::sleep(Duration::from_millis(1 + ms)).await;
                assert!(keys.cancel(1, &[0, 0, 0, 7]));
            }
            std::future::pending::<()>().await;
        };
        let end = tokio::select! {
            biased;
            end = answer(&mut reader) => end,
            () = cancel => None,
        };
        let kind = match &end {
            None => "left".to_owned(),
            Some(end) => end.split(' ').take(if end.starts_with('E') { 3 } else { 2 }).collect(),
        };
        *endings.entry(kind).or_default() += 1;
        if end.is_none() {
            break;
        }
    }
    // Whatever runs, even what would wait for ever, ends with its client.
    drop(reader);
    tokio::time::timeout(Duration::from_secs(5), task).await.expect("the connection ends").expect("no panic");
}

#[tokio::test(start_paused = true)]
async fn every_ending_against_every_reader() {
    let mut endings = BTreeMap::new();
    for seed in 0..300 {
        println!("seed {seed}");
        trial(seed, &mut endings).await;
    }
    println!("{endings:?}");
    for kind in ["left", "CSELECT", "CCOPY", "EERROR57014", "EERROR22012", "EERROR40001", "s"] {
        assert!(endings.get(kind).is_some_and(|n| *n > 5), "{kind} is rare: {endings:?}");
    }
}
