//! Files of other programs, damaged files, and the bounds on memory. The tests of `sql` go over all types.

use std::sync::Arc;

use isochrone_base::memory::Budget;
use isochrone_env::SplitMix64;
use isochrone_env::fake::MemDisk;
use isochrone_kv::TempSpace;
use isochrone_types::text::to_text;
use isochrone_types::{Datum, Error, Settings, Type};

use crate::{Profile, Reader, Spool, Writer};

/// See `testdata/generate.py`.
const FILES: [(&str, &[u8]); 5] = [
    ("snappy", include_bytes!("../testdata/snappy.parquet")),
    ("gzip-int96", include_bytes!("../testdata/gzip-int96.parquet")),
    ("dictionary", include_bytes!("../testdata/dictionary.parquet")),
    ("delta-v2", include_bytes!("../testdata/delta-v2.parquet")),
    ("duckdb-zstd", include_bytes!("../testdata/duckdb-zstd.parquet")),
];
const TYPES: [Type; 11] = [
    Type::Int4,
    Type::Int8,
    Type::Bool,
    Type::Float8,
    Type::Text,
    Type::Numeric(None),
    Type::Numeric(None),
    Type::Numeric(None),
    Type::Date,
    Type::Timestamptz(None),
    Type::Array(&Type::Int4),
];
const SHARE_BYTES: usize = 8 << 20;

fn settings() -> Settings {
    Settings { memory: Budget::new(8 * SHARE_BYTES, SHARE_BYTES), ..Settings::default() }
}

/// Reads the first columns as these types.
fn read(file: &[u8], types: &[Type], each: &mut dyn FnMut(Vec<Datum>)) -> Result<(), Error> {
    let (settings, space) = (settings(), TempSpace::new(Arc::new(MemDisk::new()), "/temp".into(), 1 << 30));
    let mut spool = Spool::new(Some(space), settings.memory.account());
    file.chunks(50_000).try_for_each(|piece| spool.append(piece))?;
    let mut reader = Reader::open(spool, settings.memory.account())?;
    (0..reader.names().count()).zip(types).try_for_each(|(at, ty)| reader.select(at, *ty))?;
    while let Some(row) = reader.next_row(&settings, &|error, _| error)? {
        each(row);
    }
    Ok(())
}

fn write(types: &[Type], rows: impl IntoIterator<Item = Vec<Datum>>) -> Result<Vec<u8>, Error> {
    let (settings, mut file) = (settings(), Vec::new());
    let columns = Vec::from_iter(types.iter().enumerate().map(|(n, ty)| (format!("c{n}"), *ty)));
    let mut writer = Writer::new(&columns, Profile::Full, &settings, settings.memory.account())?;
    for row in rows {
        file.extend(writer.push(&row)?);
    }
    Ok([file, writer.finish()?].concat())
}

fn lines(file: &[u8]) -> Result<Vec<String>, Error> {
    let (settings, mut lines) = (settings(), Vec::new());
    let cell = |(value, ty): (&Datum, &Type)| to_text(value, ty, &settings);
    read(file, &TYPES, &mut |row| lines.push(Vec::from_iter(row.iter().zip(&TYPES).map(cell)).join("|")))?;
    Ok(lines)
}

#[test]
fn the_files_of_other_programs_are_read() {
    let expected = lines(FILES[0].1).unwrap();
    assert_eq!(expected.len(), 40);
    assert_eq!(
        [&expected[0], &expected[1], &expected[38], &expected[24]],
        [
            "0|0|t|0|wörd 0|-10.00|-10.00|-1000000000000000000000.00|1969-12-31|1969-12-31 23:59:50.25+00|",
            "1|-1000000000000000|f|0.25|wörd 1|-8.75|-8.75|-875000000000000000000.00|1970-01-01|\
             1969-12-31 23:59:51.25+00|{}",
            "38||f|9.5|wörd 2|37.50|37.50|3750000000000000000000.00|1970-02-07|1970-01-01 00:00:28.25+00|\
             {38,NULL,7}",
            "24||t|6||20.00|20.00|2000000000000000000000.00|1970-01-24|1970-01-01 00:00:14.25+00|",
        ]
    );
    for (name, file) in FILES {
        assert_eq!(lines(file).as_ref(), Ok(&expected), "{name}");
        let error = read(file, &[&TYPES[..], &[Type::Text]].concat(), &mut drop).unwrap_err();
        assert!(error.sqlstate.code() == "0A000" && error.message.contains("\"point\""), "{name}: {error}");
    }
}

#[test]
fn a_damaged_file_gives_an_error_or_rows() {
    let mut rows = Vec::new();
    read(FILES[0].1, &TYPES, &mut |row| rows.push(row)).unwrap();
    let own = write(&TYPES, rows).unwrap();
    assert_eq!(lines(&own), lines(FILES[0].1));
    let (random, mut refused) = (SplitMix64::new(127), 0);
    let below = |bound: usize| random.below(bound as u64) as usize;
    for (name, sound) in FILES.into_iter().chain([("own", &own[..])]) {
        for round in 0..600 {
            let mut file = sound.to_vec();
            for _ in 0..=below(2) {
                let at = below(file.len() - 8);
                match below(8) {
                    0 => file[at..at + 5].copy_from_slice(&[0xfe, 0xff, 0xff, 0xff, 0x07]),
                    1 => _ = file.remove(at),
                    2 => file[at] = [0, 0xff][below(2)],
                    3 | 4 => file[at] = below(256) as u8,
                    _ => file[at] ^= 1 << below(8),
                }
            }
            if let Err(error) = read(&file, &TYPES, &mut drop) {
                // A panic of the decoder would be XX000.
                assert_ne!(error.sqlstate.code(), "XX000", "{name}, round {round}: {error}");
                refused += 1;
            }
        }
        for length in (0..sound.len()).step_by(97) {
            assert_eq!(read(&sound[..length], &TYPES, &mut drop).unwrap_err().sqlstate.code(), "22P04");
        }
    }
    assert!(refused > 1_200, "only {refused} mutations were noticed");
}

#[test]
fn a_changed_page_fails_its_checksum() {
    let mut file = FILES[0].1.to_vec();
    file[60] ^= 1;
    assert_eq!(lines(&file).unwrap_err().message, "invalid Parquet file: a page has a wrong checksum");
}

#[test]
fn a_deep_schema_takes_no_stack() {
    // A root, 100,000 groups with one child each and a leaf; no rows and no row groups.
    let (group, leaf) = ([0x35, 2, 0x18, 1, b'g', 0x15, 2, 0], [0x15, 2, 0x25, 2, 0x18, 1, b'v', 0]);
    let footer =
        [&[0x29, 0xfc, 0xa2, 0x8d, 0x06], &group.repeat(100_001)[..], &leaf, &[0x16, 0, 0x19, 0, 0]].concat();
    let file = [b"PAR1", &footer[..], &(footer.len() as u32).to_le_bytes(), b"PAR1"].concat();
    assert_eq!(read(&file, &[Type::Int4], &mut drop).unwrap_err().sqlstate.code(), "0A000");
}

#[test]
fn a_file_may_be_larger_than_memory_but_a_value_may_not() {
    let random = SplitMix64::new(1);
    let noise = Vec::from_iter((0..100_000).map(|_| random.below(256) as u8));
    let row = |n: usize| vec![Datum::Bytes(noise[n..].into())];
    let file = write(&[Type::Bytea], (0..400).map(row)).unwrap();
    assert!(file.len() > 2 * SHARE_BYTES);
    let mut count = 0;
    let mut check = |got: Vec<Datum>| {
        assert!(matches!(&got[..], [Datum::Bytes(bytes)] if bytes[..] == noise[count..]));
        count += 1;
    };
    read(&file, &[Type::Bytea], &mut check).unwrap();
    assert_eq!(count, 400);
    let huge = vec![Datum::Bytes(vec![0; SHARE_BYTES].into())];
    assert_eq!(write(&[Type::Bytea], [huge]).unwrap_err().sqlstate.code(), "53200");
}

#[test]
fn a_page_is_charged_before_it_is_decompressed() {
    let roomy = Settings { memory: Budget::unlimited(), ..Settings::default() };
    let columns = [("c".to_owned(), Type::Bytea)];
    let mut writer = Writer::new(&columns, Profile::Full, &roomy, roomy.memory.account()).unwrap();
    let start = writer.push(&[Datum::Bytes(vec![0; SHARE_BYTES].into())]).unwrap();
    let file = [start, writer.finish().unwrap()].concat();
    assert!(file.len() < SHARE_BYTES / 10);
    assert_eq!(read(&file, &[Type::Bytea], &mut drop).unwrap_err().sqlstate.code(), "53200");
}
