//! Batches are built, checked and rewritten, and no bytes make that panic or pass the budget.

use isochrone_base::memory::Budget;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const NOW: i64 = 1_800_000_000_000;

fn check(bytes: Vec<u8>) -> Result<Batch> {
    let mut memory = Budget::new(1 << 30, 1 << 30).account();
    Batch::received(bytes.into())?.checked(&Config::parse(&[]).unwrap(), NOW, &mut memory)
}

fn placed(batch: &Batch) -> Vec<Placed> {
    batch.records(&mut Budget::unlimited().account()).unwrap().map(Result::unwrap).collect()
}

fn with_body(batch: &Batch, compression: i16, body: &[u8]) -> Vec<u8> {
    let mut bytes = [&batch.0[..HEADER_BYTES], body].concat();
    set(&mut bytes, ATTRIBUTES, compression.to_be_bytes());
    sealed(bytes).0.into()
}

/// In each compression, and in both forms of snappy.
fn compressed(plain: &[u8]) -> [(i16, Vec<u8>); 5] {
    let [gzip, snappy, lz4, zstd] = [1, 2, 3, 4].map(|compression| {
        let mut out = Vec::new();
        compression::compress(compression, plain, &mut out);
        out
    });
    let blocks =
        [&b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01"[..], &(snappy.len() as u32).to_be_bytes(), &snappy].concat();
    [(1, gzip), (2, snappy), (2, blocks), (3, lz4), (4, zstd)]
}

fn records() -> impl Strategy<Value = Vec<Record>> {
    let bytes = || prop::option::of(vec(any::<u8>(), 0..20));
    let record = (bytes(), bytes(), vec(("[a-z]{0,3}", bytes()), 0..3)).prop_map(|(key, value, headers)| {
        Record::new(key.map(Bytes::from), value.map(Bytes::from))
            .with_headers(headers.iter().map(|(name, value)| (&**name, value.as_deref())))
    });
    vec(record, 1..6)
}

#[test]
fn a_marker_says_whether_it_commits() {
    for commits in [false, true] {
        let marker = Batch::marker(Producer { id: 7, epoch: 1 }, commits, NOW);
        assert_eq!(marker.marks_commit(), Some(commits));
        assert_eq!(check(marker.0.into()).unwrap_err().code(), Some(Code::INVALID_RECORD));
    }
}

#[test]
fn sequence_numbers_wrap() {
    let batch =
        Batch::from_producer(&vec![Record::default(); 3], NOW, Producer::default(), i32::MAX - 1, false);
    assert_eq!(batch.sequences(), (i32::MAX - 1, 1));
}

/// A frame with a window of 2^n bytes. Each of its blocks repeats a byte 128 Ki times.
fn zstd_of_16_gib(n: u8) -> Vec<u8> {
    [&[0x28, 0xb5, 0x2f, 0xfd, 0, (n - 10) << 3][..], &[2, 0, 0x10, 0].repeat(1 << 17), &[1, 0, 0]].concat()
}

#[test]
fn a_window_of_zstd_that_is_too_large_is_refused() {
    let bytes = with_body(&Batch::of(&[Record::default()], NOW), 4, &zstd_of_16_gib(40));
    assert_eq!(check(bytes).unwrap_err().code(), Some(Code::CORRUPT_MESSAGE));
}

#[test]
fn irregular_lz4_is_refused_from_a_producer_and_read_from_a_log() {
    let batch = Batch::of(&[Record::new(None, Some("tea".into()))], NOW);
    let frame = |plain: &[u8]| {
        let mut out = Vec::new();
        compression::compress(3, plain, &mut out);
        out
    };
    let plain = &batch.0[HEADER_BYTES..];
    let (whole, two_frames) = (frame(plain), [frame(&plain[..2]), frame(&plain[2..])].concat());
    check(with_body(&batch, 3, &whole)).unwrap();
    // The end mark has four bytes.
    for body in [&whole[..whole.len() - 4], &whole[..whole.len() - 2], &two_frames] {
        let bytes = with_body(&batch, 3, body);
        assert_eq!(check(bytes.clone()).unwrap_err().code(), Some(Code::CORRUPT_MESSAGE));
        assert_eq!(placed(&Batch(bytes.into())), placed(&batch));
    }
}

#[test]
fn a_batch_that_inflates_too_far_is_refused() {
    let (batch, mut lz4) = (Batch::of(&[Record::default()], NOW), Vec::new());
    compression::compress(3, &vec![0; 65 << 20], &mut lz4);
    for (compression, body) in [(3, lz4), (4, zstd_of_16_gib(27)), (2, vec![0xff, 0xff, 0xff, 0xff, 0x07])] {
        let bytes = with_body(&batch, compression, &body);
        assert_eq!(check(bytes.clone()).unwrap_err().code(), Some(Code::MESSAGE_TOO_LARGE));
        assert!(Batch(bytes.into()).records(&mut Budget::new(4 << 20, 4 << 20).account()).is_err());
    }
}

proptest! {
    #[test]
    fn records_come_back_from_every_compression_and_from_a_rewrite(records in records(), kept: u8) {
        let plain = Batch::of(&records, NOW);
        for (compression, body) in compressed(&plain.0[HEADER_BYTES..]) {
            let batch = check(with_body(&plain, compression, &body)).unwrap();
            let mut all = placed(&batch);
            prop_assert!(all.iter().map(|placed| &placed.record).eq(&records));
            all.retain(|placed| kept >> placed.offset & 1 == 1);
            let rewritten = batch.keeping(&all);
            prop_assert!(all.is_empty() || rewritten.attributes() == compression);
            prop_assert_eq!((placed(&rewritten), rewritten.end_offset()), (all, batch.end_offset()));
        }
    }

    #[test]
    fn a_damaged_batch_is_refused_or_can_be_read(records in records(), damage in vec((any::<usize>(), any::<u8>()), 1..4)) {
        let plain = Batch::of(&records, NOW);
        let forms = compressed(&plain.0[HEADER_BYTES..]).map(|(compression, body)| with_body(&plain, compression, &body));
        for mut bytes in forms.into_iter().chain([plain.0.to_vec()]) {
            let length = bytes.len();
            damage.iter().for_each(|(at, byte)| bytes[at % length] = *byte);
            if let Ok(batch) = check(sealed(bytes).0.into()) {
                prop_assert_eq!(placed(&batch).len() as i64, batch.offsets());
            }
        }
    }
}
