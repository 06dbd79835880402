//! Damaged requests get errors, under a cap on memory: no count or size is believed before its bytes.

use std::process::Command;

use bytes::{Bytes, BytesMut};
use isochrone_env::SplitMix64;
use isochrone_kafka::{API_VERSIONS, check_request};
use kafka_protocol::messages::{ApiKey, RequestHeader};
use kafka_protocol::protocol::Encodable;

/// Of address space, in KiB. An allocation beyond it ends the process.
const CAP_KIB: u64 = 1 << 20;
/// What may be resident at any time. The port charges 64 MiB for its largest request of this kind.
const RESIDENT_KIB_MAX: u64 = 96 << 10;
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Lengths and counts, in the fixed and in the variable form.
const NUMBERS: [&[u8]; 12] = [
    &[0],
    &[1],
    &[2],
    &[0, 0],
    &[0, 1, b'a'],
    &[0, 0, 0, 0],
    &[0, 0, 0, 1],
    &[0, 15, 0, 0],
    &[0x7f, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xff],
    &[0x80, 0x80, 0x3c],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
];

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

fn request(random: &SplitMix64, key: ApiKey, version: i16) -> Bytes {
    let header = RequestHeader::default().with_request_api_key(key as i16).with_request_api_version(version);
    let mut frame = BytesMut::new();
    header.encode(&mut frame, key.request_header_version(version)).unwrap();
    for _ in 0..random.below(30) {
        match NUMBERS.get(random.below(NUMBERS.len() as u64 + 1) as usize) {
            Some(bytes) => frame.extend_from_slice(bytes),
            None => frame.extend([random.below(256) as u8]),
        }
    }
    // Behind a large count, these bytes are many empty elements.
    let (length, filler) =
        (if random.below(50) == 0 { REQUEST_BYTES_MAX } else { 200 }, random.below(2) as u8);
    frame.resize(length, filler);
    if random.below(10) == 0 {
        frame.truncate(random.below(40) as usize);
    }
    frame.freeze()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn requests_are_read_or_refused_within_a_cap_on_memory() {
    if std::env::var_os("ISOCHRONE_CAPPED").is_none() {
        let mut capped = Command::new("sh");
        capped.args(["-c", &format!("ulimit -v {CAP_KIB} && exec \"$0\" --nocapture")]);
        let status = capped.arg(std::env::current_exe().unwrap()).env("ISOCHRONE_CAPPED", "1").status();
        return assert!(status.unwrap().success());
    }
    let (seed, rounds) = (number("ISOCHRONE_SEED", 1), 200 + 10_000 * number("ISOCHRONE_SOAK", 0));
    println!("ISOCHRONE_SEED={seed}");
    let random = SplitMix64::split(seed, "requests");
    for &(key, min, max) in API_VERSIONS {
        let mut outcomes = [0; 2];
        for version in (min..=max).flat_map(|version| (0..rounds).map(move |_| version)) {
            outcomes[usize::from(check_request(request(&random, key, version)).is_ok())] += 1;
        }
        assert!(outcomes.iter().all(|count| *count > 0), "{key:?}: refused and read are {outcomes:?}");
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let peak =
        status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
    assert!(peak.is_some_and(|kib: u64| kib < RESIDENT_KIB_MAX), "{peak:?} KiB were resident");
}
