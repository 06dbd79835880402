//! Values as bytes, for the messages about fragments. Numbers are varints, and lists begin with their length.
//!
//! Writing gives `None` for what would not arrive as it is. Reading gives `None` for bytes that nothing has
//! written; it neither panics nor believes a length.

use std::sync::Arc;

use isochrone_base::codec::{self, put_bytes, put_ts, put_txn, put_u64};
use isochrone_base::{Bytes, KeyRange, Timestamp, TxnId};
use isochrone_plan::batch::Batch;
use isochrone_types::row::{decode_value, encode_value, is_storable};
use isochrone_types::{Datum, Packed, Type};

/// Levels of operators and expressions together.
const DEPTH_MAX: usize = 96;
/// A message ends with the value that passes so many bytes, and is then not sent.
const BYTES_MAX: usize = 16 << 20;
/// Rows without columns take no bytes, so their number has a bound of its own.
const ROWS_MAX: usize = 1 << 24;

#[derive(Default)]
pub(super) struct Writer {
    pub out: Vec<u8>,
    depth: usize,
}

pub(super) struct Reader {
    bytes: codec::Reader,
    depth: usize,
    /// The columns of the row that expressions see.
    pub width: usize,
}

pub(super) trait Wire: Sized {
    fn put(&self, w: &mut Writer) -> Option<()>;
    fn get(r: &mut Reader) -> Option<Self>;
}

impl Writer {
    pub fn put(&mut self, value: &impl Wire) -> Option<&mut Writer> {
        value.put(self)?;
        (self.out.len() <= BYTES_MAX).then_some(self)
    }

    pub fn tag(&mut self, tag: u8) -> &mut Writer {
        self.out.push(tag);
        self
    }

    pub fn list<'a, T: Wire + 'a>(
        &mut self,
        mut items: impl ExactSizeIterator<Item = &'a T>,
    ) -> Option<&mut Writer> {
        self.put(&items.len())?;
        items.try_for_each(|item| self.put(item).map(drop)).map(|()| self)
    }

    pub fn nested(&mut self, put: impl FnOnce(&mut Writer) -> Option<()>) -> Option<()> {
        self.depth += 1;
        (self.depth <= DEPTH_MAX).then(|| put(self))?.map(|()| self.depth -= 1)
    }

    /// Values one after the other, behind the number of their bytes.
    pub fn values<'d>(&mut self, values: impl IntoIterator<Item = &'d Datum>) -> Option<&mut Writer> {
        let mut bytes = Vec::new();
        for value in values {
            let has_room = self.out.len() + bytes.len() + value.extent() <= BYTES_MAX;
            (has_room && is_storable(value) && !matches!(value, Datum::Omitted))
                .then(|| encode_value(value, &mut bytes))?;
        }
        self.put(&Bytes::from(bytes))
    }
}

impl Reader {
    pub fn new(bytes: Bytes) -> Reader {
        Reader { bytes: codec::Reader::new(bytes), depth: 0, width: 0 }
    }

    pub fn get<T: Wire>(&mut self) -> Option<T> {
        T::get(self)
    }

    /// Reads something whose expressions see so many columns.
    pub fn over<T: Wire>(&mut self, width: usize) -> Option<T> {
        self.width = width;
        self.get()
    }

    pub fn tag(&mut self) -> Option<u8> {
        self.bytes.u8().ok()
    }

    pub fn nested<T>(&mut self, get: impl FnOnce(&mut Reader) -> Option<T>) -> Option<T> {
        self.depth += 1;
        (self.depth <= DEPTH_MAX).then(|| get(self))?.inspect(|_| self.depth -= 1)
    }

    pub fn values(&mut self) -> Option<Vec<Datum>> {
        let bytes: Bytes = self.get()?;
        let (mut rest, mut values) = (&bytes[..], Vec::new());
        while !rest.is_empty() {
            values.push(decode_value(&mut rest).ok()?);
        }
        Some(values)
    }

    /// The last thing of a message.
    pub fn last<T: Wire>(mut self) -> Option<T> {
        let value = self.get()?;
        self.bytes.finish().ok().map(|()| value)
    }
}

/// Types that are written and read by one expression each.
macro_rules! forms {
    ($($ty:ty: |$value:ident, $w:ident| $put:expr, |$r:ident| $get:expr;)*) => {$(
        impl $crate::parallel::wire::Wire for $ty {
            fn put(&self, $w: &mut $crate::parallel::wire::Writer) -> Option<()> {
                let $value = self;
                Option::map($put, drop)
            }

            fn get($r: &mut $crate::parallel::wire::Reader) -> Option<Self> {
                $get
            }
        }
    )*};
}

/// Types whose values are written as their places in a list.
macro_rules! choices {
    ($($ty:ty: $all:expr;)*) => {$crate::parallel::wire::forms! {$(
        $ty: |v, w| w.put(&$all.iter().position(|other| other == v)?), |r| $all.get(r.get::<usize>()?).copied();
    )*}};
}

/// Structs that are written as all their fields, in the order given.
macro_rules! records {
    ($($ty:ident { $($field:ident),* })*) => {$crate::parallel::wire::forms! {$(
        $ty: |v, w| Some(w$(.put(&v.$field)?)*), |r| Some($ty { $($field: r.get()?),* });
    )*}};
}

pub(super) use {choices, forms, records};

/// Appends what cannot fail.
fn with(w: &mut Writer, put: impl FnOnce(&mut Vec<u8>)) -> Option<&mut Writer> {
    put(&mut w.out);
    Some(w)
}

forms! {
    u64: |v, w| with(w, |out| put_u64(out, *v)), |r| r.bytes.u64().ok();
    u32: |v, w| w.put(&u64::from(*v)), |r| r.bytes.u32().ok();
    usize: |v, w| w.put(&(*v as u64)), |r| r.get::<u64>()?.try_into().ok();
    i32: |v, w| w.put(&v.cast_unsigned()), |r| r.get().map(u32::cast_signed);
    i64: |v, w| w.put(&v.cast_unsigned()), |r| r.get().map(u64::cast_signed);
    f64: |v, w| w.put(&v.to_bits()), |r| r.get().map(f64::from_bits);
    Bytes: |v, w| with(w, |out| put_bytes(out, v)), |r| r.bytes.bytes().ok();
    Vec<u8>: |v, w| with(w, |out| put_bytes(out, v)), |r| r.bytes.key().ok();
    String: |v, w| with(w, |out| put_bytes(out, v.as_bytes())), |r| String::from_utf8(r.get()?).ok();
    Timestamp: |v, w| with(w, |out| put_ts(out, *v)), |r| r.bytes.ts().ok();
    TxnId: |v, w| with(w, |out| put_txn(out, *v)), |r| r.bytes.txn().ok();
    Datum: |v, w| w.values([v]), |r| <[Datum; 1]>::try_from(r.values()?).ok().map(|[value]| value);
    Type: |v, w| {
        // The text of a tid may be a handle that only its session knows.
        let is_tid = v.element().unwrap_or(*v) == Type::Packed(Packed::Tid);
        Type::from_oid_typmod(v.oid(), v.typmod()).filter(|read| read == v && !is_tid)?;
        w.put(&v.oid())?.put(&v.typmod())
    }, |r| Type::from_oid_typmod(r.get()?, r.get()?);
    Batch: |v, w| {
        w.put(&Some(v.len()).filter(|rows| *rows <= ROWS_MAX)?)?.put(&v.width())?;
        (0..v.width()).try_for_each(|column| w.values(v.column(column)).map(drop))
    }, |r| {
        let rows = r.get().filter(|rows| *rows <= ROWS_MAX)?;
        let columns = (0..r.get::<usize>()?).map(|_| r.values().filter(|column| column.len() == rows));
        Some(Batch::from_columns(columns.collect::<Option<_>>()?, rows))
    };
}

choices! {
    bool: [false, true];
}

records! {
    KeyRange { start, end }
}

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, w: &mut Writer) -> Option<()> {
        w.list(self.iter()).map(drop)
    }

    fn get(r: &mut Reader) -> Option<Self> {
        (0..r.bytes.count(1).ok()?).map(|_| r.get()).collect()
    }
}

impl<T: Wire, const N: usize> Wire for [T; N] {
    fn put(&self, w: &mut Writer) -> Option<()> {
        w.list(self.iter()).map(drop)
    }

    fn get(r: &mut Reader) -> Option<Self> {
        r.get::<Vec<T>>()?.try_into().ok()
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, w: &mut Writer) -> Option<()> {
        w.list(self.iter()).map(drop)
    }

    fn get(r: &mut Reader) -> Option<Self> {
        if r.get()? { r.get().map(Some) } else { Some(None) }
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn put(&self, w: &mut Writer) -> Option<()> {
        w.put(&self.0)?.put(&self.1).map(drop)
    }

    fn get(r: &mut Reader) -> Option<Self> {
        Some((r.get()?, r.get()?))
    }
}

impl<T: Wire> Wire for Box<T> {
    fn put(&self, w: &mut Writer) -> Option<()> {
        T::put(self, w)
    }

    fn get(r: &mut Reader) -> Option<Self> {
        r.get().map(Box::new)
    }
}

impl<T: Wire> Wire for Arc<T> {
    fn put(&self, w: &mut Writer) -> Option<()> {
        T::put(self, w)
    }

    fn get(r: &mut Reader) -> Option<Self> {
        r.get().map(Arc::new)
    }
}
