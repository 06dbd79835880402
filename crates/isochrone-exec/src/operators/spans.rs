//! Turns the spans of a scan into keys and ranges, with the values that they have at one opening.

use isochrone_base::range::prefix_end;
use isochrone_base::{Key, KeyRange};
use isochrone_catalog::rows::narrow;
use isochrone_plan::expr::Comparison;
use isochrone_plan::node::{Bound, COMBINATIONS_MAX, KeyPart, Scan, Span};
use isochrone_plan::regions::RegionPart;
use isochrone_plan::scalar::eval::{EvalCx, RowRef, eval};
use isochrone_types::function::like_range;
use isochrone_types::key::encode_key;
use isochrone_types::{CastContext, Datum, Error, Settings, SqlState, Type, cast};

/// Keys that one scan may look up; more are 54000.
const KEYS_MAX: usize = 1 << 20;
/// No time zone changes its offset by more than this, in microseconds.
const ZONE_CHANGE_MAX_US: i64 = 26 * 3_600_000_000;

/// The type of a key column, and whether it is descending.
type Column = (Type, bool);

/// What the spans of a scan are computed with.
pub(crate) struct Spans<'s> {
    pub scan: &'s Scan,
    /// What all keys begin with: that of the index, and in a skip scan the value of its first column.
    pub prefix: &'s [u8],
    pub row: RowRef<'s>,
    pub cx: &'s EvalCx<'s>,
}

fn check_count(keys: usize) -> Result<(), Error> {
    if keys > KEYS_MAX {
        let message = format!("a scan would look up more than {KEYS_MAX} keys");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(())
}

fn extended(prefix: &[u8], value: &Datum, (ty, desc): Column) -> Result<Key, Error> {
    let mut key = with_room(prefix);
    encode_key(value, &ty, desc, &mut key).map(|()| key)
}

/// `None` if the value cannot be encoded, such as one that is too long. No stored key equals it.
fn storable<T>(encoded: Result<T, Error>) -> Result<Option<T>, Error> {
    match encoded {
        Err(e)
            if [SqlState::PROGRAM_LIMIT_EXCEEDED, SqlState::FEATURE_NOT_SUPPORTED].contains(&e.sqlstate) =>
        {
            Ok(None)
        }
        other => other.map(Some),
    }
}

fn with_room(prefix: &[u8]) -> Key {
    let mut key = Vec::with_capacity(prefix.len() + 24);
    key.extend_from_slice(prefix);
    key
}

impl Spans<'_> {
    fn columns(&self) -> &[Column] {
        &self.scan.reader.key_types[usize::from(self.scan.skips)..]
    }

    /// The keys of a scan of points, each once and in its order.
    pub fn points(&self) -> Result<Vec<Key>, Error> {
        let mut keys = self.prefixes(&self.scan.spans[0])?;
        for span in &self.scan.spans[1..] {
            keys.append(&mut self.prefixes(span)?);
            check_count(keys.len())?;
        }
        keys.sort_unstable();
        keys.dedup();
        Ok(self.directed(keys))
    }

    /// The ranges of another scan, in its order. They share no key.
    pub fn ranges(&self) -> Result<Vec<KeyRange>, Error> {
        let (whole, mut ranges) = ([Span::default()], Vec::new());
        for span in if self.scan.spans.is_empty() { &whole } else { &self.scan.spans[..] } {
            let (prefixes, column) = (self.prefixes(span)?, self.columns().get(span.parts.len()));
            let Some(&column) = column.filter(|_| !span.bounds.is_empty() || self.scan.swaps_nulls) else {
                ranges.extend(prefixes.iter().map(|prefix| KeyRange::prefix(prefix)));
                check_count(ranges.len())?;
                continue;
            };
            if let (true, [prefix]) = (self.scan.swaps_nulls, &prefixes[..]) {
                let nulls = KeyRange::prefix(&extended(prefix, &Datum::Null, column)?);
                let values = values(prefix, column)?;
                return Ok(self.directed(if column.1 { vec![values, nulls] } else { vec![nulls, values] }));
            }
            let limits = self.limits(span, column.0)?;
            for prefix in prefixes {
                let all = if span.is_nullable { values(&prefix, column)? } else { KeyRange::prefix(&prefix) };
                ranges.extend(limited(all, &prefix, column, &limits)?);
            }
            check_count(ranges.len())?;
        }
        Ok(self.directed(disjoint(ranges)))
    }

    fn directed<T>(&self, mut items: Vec<T>) -> Vec<T> {
        if self.scan.reverse {
            items.reverse();
        }
        items
    }

    /// One for each combination of the values of its parts.
    fn prefixes(&self, span: &Span) -> Result<Vec<Key>, Error> {
        let Some(KeyPart::Region(region)) = span.parts.first() else {
            return self.combinations(with_room(self.prefix), &span.parts, self.columns());
        };
        let mut all = Vec::new();
        for prefix in self.regions(region)? {
            all.append(&mut self.combinations(prefix, &span.parts[1..], &self.columns()[1..])?);
            check_count(all.len())?;
        }
        Ok(all)
    }

    /// What the keys begin with in each region that may have some.
    fn regions(&self, part: &RegionPart) -> Result<Vec<Key>, Error> {
        let table = &self.scan.table;
        if let RegionPart::Computed(formula, inputs) = part {
            let mut row = vec![Datum::Null; table.columns.len()];
            for (at, e) in inputs {
                match narrow(eval(e, self.row, self.cx)?, table.columns[*at].ty) {
                    Some(value) if !value.is_null() => row[*at] = value,
                    _ => return Ok(Vec::new()),
                }
            }
            // It may fail for values that no row has, and that is no error of the query.
            let region = formula.compute(&row, self.cx.eval.settings);
            if let Ok(prefix) = region.and_then(|region| extended(self.prefix, &region, self.columns()[0])) {
                return Ok(vec![prefix]);
            }
        }
        Ok(table.in_all_regions(self.prefix.to_vec()))
    }

    fn combinations(&self, prefix: Key, parts: &[KeyPart], columns: &[Column]) -> Result<Vec<Key>, Error> {
        let value = |e| eval(e, self.row, self.cx);
        let mut prefixes = vec![prefix];
        for (part, (ty, desc)) in parts.iter().zip(columns) {
            let stored = |d| narrow(d, *ty).filter(|d| !d.is_null() || matches!(part, KeyPart::Same(_)));
            let values: Vec<Datum> = match part {
                KeyPart::One(e) | KeyPart::Same(e) => {
                    let Some(d) = stored(value(e)?) else { return Ok(Vec::new()) };
                    let encoded =
                        prefixes.iter_mut().try_for_each(|prefix| encode_key(&d, ty, *desc, prefix));
                    if storable(encoded)?.is_none() {
                        return Ok(Vec::new());
                    }
                    continue;
                }
                KeyPart::Many(list) => list.iter().map(value).collect::<Result<_, _>>()?,
                KeyPart::Array(e) => match value(e)? {
                    Datum::Array(array) => array.items.clone(),
                    _ => Vec::new(),
                },
                KeyPart::Region(_) => {
                    return Err(Error::internal("a region is not the first key of its span"));
                }
            };
            let values = Vec::from_iter(values.into_iter().filter_map(stored));
            if prefixes.len() > 1 && prefixes.len().saturating_mul(values.len()) > COMBINATIONS_MAX {
                break;
            }
            check_count(values.len())?;
            let pairs = prefixes.iter().flat_map(|prefix| values.iter().map(move |d| (prefix, d)));
            let key = |(prefix, d): (&Key, _)| {
                self.cx.eval.settings.interrupt.check().and_then(|()| extended(prefix, d, (*ty, *desc)))
            };
            prefixes = pairs.filter_map(|pair| storable(key(pair)).transpose()).collect::<Result<_, _>>()?;
        }
        Ok(prefixes)
    }

    /// Its bounds as comparisons with values, none of them an equality.
    fn limits(&self, span: &Span, ty: Type) -> Result<Vec<(Comparison, Datum)>, Error> {
        use Comparison::{Ge, Gt, Le, Lt};
        let mut limits = Vec::new();
        for bound in &span.bounds {
            let (Bound::Compare(_, e) | Bound::Converted(_, e) | Bound::Pattern(e)) = bound else { continue };
            match (bound, eval(e, self.row, self.cx)?) {
                (_, Datum::Null) => limits.push((Ge, Datum::Null)),
                (Bound::Compare(op, _), value) => limits.push((*op, value)),
                (Bound::Converted(op, _), value) => {
                    let Some([low, high]) = local_range(&value, ty, self.cx.eval.settings) else { continue };
                    limits.extend((!matches!(op, Lt | Le)).then_some((Ge, low)));
                    limits.extend((!matches!(op, Gt | Ge)).then_some((Le, high)));
                }
                (_, pattern) => {
                    let (low, high) = like_range(pattern.as_str().unwrap_or_default());
                    limits.push((Ge, low.into()));
                    limits.extend(high.map(|high| (Lt, high.into())));
                }
            }
        }
        Ok(limits)
    }
}

/// The first and last date or local time that can stand for a moment. They differ near a change of the zone's
/// offset. `None`: it cannot be told.
pub(crate) fn local_range(moment: &Datum, ty: Type, settings: &Settings) -> Option<[Datum; 2]> {
    let (local, zoned) = (Type::Timestamp(None), Type::Timestamptz(None));
    let convert = |value, from, to| cast(value, &from, &to, CastContext::Explicit, settings).ok();
    let with_offset_at = |shift: i64| match *moment {
        Datum::Timestamp(us) => Some(us),
        Datum::Timestamptz(us) => match convert(Datum::Timestamptz(us.checked_add(shift)?), zoned, local)? {
            Datum::Timestamp(us) => us.checked_sub(shift),
            _ => None,
        },
        _ => None,
    };
    let (before, at, after) =
        (with_offset_at(-ZONE_CHANGE_MAX_US)?, with_offset_at(0)?, with_offset_at(ZONE_CHANGE_MAX_US)?);
    let [low, high] = [at.min(before).min(after), at.max(before).max(after)].map(Datum::Timestamp);
    Some(if ty == Type::Date { [convert(low, local, ty)?, convert(high, local, ty)?] } else { [low, high] })
}

/// The keys under a prefix whose next column is not NULL. NULLs are stored as the largest values.
fn values(prefix: &[u8], column: Column) -> Result<KeyRange, Error> {
    let nulls = extended(prefix, &Datum::Null, column)?;
    Ok(match column.1 {
        true => KeyRange { start: prefix_end(&nulls), end: prefix_end(prefix) },
        false => KeyRange { start: prefix.to_vec(), end: nulls },
    })
}

/// The part of a range under a prefix whose next column meets the limits; `None` if it is empty.
fn limited(
    mut range: KeyRange,
    prefix: &[u8],
    column: Column,
    limits: &[(Comparison, Datum)],
) -> Result<Option<KeyRange>, Error> {
    for (op, value) in limits {
        let is_low = matches!(op, Comparison::Gt | Comparison::Ge);
        let key = match narrow(value.clone(), column.0) {
            Some(Datum::Null) => return Ok(None),
            Some(value) => extended(prefix, &value, column)?,
            // It lies beyond all values of the type, so none meets it or all do.
            None if (value.as_i64() > Some(0)) == is_low => return Ok(None),
            None => continue,
        };
        match (is_low != column.1, matches!(op, Comparison::Ge | Comparison::Le)) {
            (true, true) => range.start = range.start.max(key),
            (true, false) => range.start = range.start.max(prefix_end(&key)),
            (false, true) => range.end = range.end.min(prefix_end(&key)),
            (false, false) => range.end = range.end.min(key),
        }
    }
    Ok((range.start < range.end).then_some(range))
}

/// The union of ranges as ranges in order that share no key: no row comes twice.
fn disjoint(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.sort_unstable_by(|a, b| a.start.cmp(&b.start));
    ranges.dedup_by(|next, last| {
        let touches = next.start <= last.end;
        if touches && next.end > last.end {
            last.end = std::mem::take(&mut next.end);
        }
        touches
    });
    ranges
}
