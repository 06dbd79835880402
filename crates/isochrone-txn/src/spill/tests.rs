//! Buffer and runs together against a list of all writes.

use futures_util::FutureExt;
use isochrone_env::fake::MemDisk;
use isochrone_kv::buffer::range_of;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// Keys of three indexes.
fn key(n: u8) -> Key {
    [&[n / 8; INDEX_BYTES][..], &[n]].concat()
}

proptest! {
    /// SP1, SP2.
    #[test]
    fn it_answers_as_a_list_of_writes_does(steps in vec((0..12, 0..24u8, 0..60usize), 1..80), reverse: bool, rows_max in 1..6usize) {
        let space = TempSpace::new(Arc::new(MemDisk::new()), "/tmp".into(), u64::MAX);
        let (mut buffer, mut reads, mut spilled): (WriteBuffer, ReadSet, Spilled) = Default::default();
        let (mut list, mut marks, mut read) = (Vec::new(), Vec::new(), Vec::new());
        let committed: BTreeMap<Key, Option<Value>> = (0..8).map(|n| (key(3 * n), Some("old".into()))).collect();
        let rows = |map: &BTreeMap<Key, Option<Value>>, range: &KeyRange| {
            let rows = range_of(map, range).filter_map(|(k, v)| Some((Bytes::from(k.clone()), v.clone()?)));
            if reverse { rows.rev().collect() } else { rows.collect::<Vec<_>>() }
        };
        for (step, k, n) in steps {
            match step {
                0 | 1 => spilled.spill(&space, &mut buffer, &mut reads).unwrap(),
                2 => marks.push((buffer.savepoint(), list.len())),
                3 => if let Some((mark, length)) = marks.pop() {
                    buffer.rollback_to(mark);
                    spilled.rollback_to(mark.writes);
                    list.truncate(length);
                },
                4 => {
                    let mut merge = std::pin::pin!(spilled.merge(&space));
                    std::iter::repeat_with(|| merge.as_mut().now_or_never()).flatten().next().unwrap().unwrap();
                }
                _ => {
                    if step > 8 {
                        reads.point(key(k), Timestamp(7), step > 10);
                        read.push(key(k));
                    }
                    let value = (n % 4 > 0).then(|| Bytes::from(vec![k; n]));
                    buffer.put(key(k), value.clone()).unwrap();
                    list.push((key(k), value));
                }
            }
            let hidden = marks.get(n % 4).inspect(|(mark, _)| buffer.hide(*mark));
            let own: BTreeMap<_, _> = list[..hidden.map_or(list.len(), |h| h.1)].iter().cloned().collect();
            for k in (0..24).map(key) {
                let got = buffer.get(&k).cloned().or_else(|| spilled.get(&k, buffer.visible()).unwrap());
                prop_assert_eq!(got.as_ref(), own.get(&k));
                let since = hidden.map_or(0, |h| h.1);
                let written = buffer.last_write(&k).map_or_else(|| spilled.has_written(&k, since).unwrap(), |n| n > since);
                prop_assert_eq!(written, list[since..].iter().any(|(key, _)| *key == k));
            }
            let range = KeyRange::new(key(k / 2), if n < 30 { key(k / 2 + 1 + n as u8) } else { Key::new() });
            let (mut got, mut rest, options) = (Vec::new(), Some(range.clone()), ScanOptions { reverse, rows_max });
            while let Some(range) = rest {
                let page = Page { rows: rows(&committed, &range), rest: None };
                let page = spilled.overlay(&range, page, options, buffer.visible()).unwrap();
                let page = buffer.overlay(&range, page, options);
                got.extend(page.rows);
                rest = page.rest;
            }
            prop_assert_eq!(got, rows(&committed.clone().into_iter().chain(own).collect(), &range));
            buffer.show();
        }
        spilled.spill(&space, &mut buffer, &mut reads).unwrap();
        let writes: Vec<Write> = spilled.writes(&mut reads).unwrap().filter_map(Result::unwrap).collect();
        for key in read {
            prop_assert!(reads.seen(&key).is_some() || writes.iter().any(|w| w.key == key && w.seen.is_some()));
        }
        prop_assert!(writes.into_iter().map(|w| (w.key, w.value)).eq(BTreeMap::from_iter(list)));
        drop(spilled);
        prop_assert_eq!(space.bytes(), 0);
    }
}
