//! What text forms need of a catalog: the names behind `regclass` and its kin, and the labels of enums.
//!
//! Without a catalog, only numbers and the names of built-in types are read and written, and enums are 42704.

use std::sync::{Arc, Mutex, PoisonError};

use crate::{Datum, Error, Result, SqlState, Type};

/// A label of an enum.
#[derive(Clone, PartialEq, Debug)]
pub struct Label {
    /// Its oid in `pg_enum`.
    pub oid: u32,
    /// Its place among the labels. Values hold this number, so it never changes.
    pub order: f32,
    /// Its text.
    pub name: String,
}

/// A catalog, as a session sees it.
pub trait Catalog: Send + Sync {
    /// How an oid of a `reg` type is shown; `None` when it stands for nothing.
    fn name(&self, ty: Type, oid: u32) -> Option<String>;
    /// The oid that a name of a `reg` type stands for.
    fn oid(&self, ty: Type, name: &str) -> Result<u32>;
    /// The labels of an enum, in order.
    fn labels(&self, ty: u32) -> Option<Arc<[Label]>>;
}

/// The catalog that a session works with now. Clones are one.
#[derive(Clone, Default)]
pub struct CurrentCatalog(Arc<Mutex<Option<Stamped>>>);

type Stamped = ([u64; 2], Arc<dyn Catalog>);

impl std::fmt::Debug for CurrentCatalog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CurrentCatalog")
    }
}

impl CurrentCatalog {
    /// From now on it is the one with this stamp, which is made unless it is there already.
    pub fn set<C: Catalog + 'static>(&self, stamp: [u64; 2], make: impl FnOnce() -> C) {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if current.as_ref().is_none_or(|c| c.0 != stamp) {
            *current = Some((stamp, Arc::new(make())));
        }
    }

    /// Is there one?
    pub fn is_set(&self) -> bool {
        self.get().is_some()
    }

    fn get(&self) -> Option<Arc<dyn Catalog>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(|c| c.1.clone())
    }

    /// The text form of an oid of a `reg` type.
    pub fn name(&self, ty: Type, oid: u32) -> String {
        match Type::from_oid(oid).filter(|t| ty == Type::Regtype && !t.is_user_defined()) {
            Some(t) => t.base_sql_name(),
            None if oid == 0 => "-".to_owned(),
            None => self.get().and_then(|c| c.name(ty, oid)).unwrap_or_else(|| oid.to_string()),
        }
    }

    pub(crate) fn oid(&self, ty: Type, name: &str) -> Result<u32> {
        /// Longer than any qualified name with quotes and modifiers.
        const BYTES_MAX: usize = 1 << 10;
        match self.get() {
            _ if name.len() > BYTES_MAX => {
                Err(Error::new(SqlState::NAME_TOO_LONG, format!("the name of a {ty} is too long")))
            }
            Some(catalog) => catalog.oid(ty, name),
            None if ty == Type::Regtype => crate::text::parse_regtype(name),
            None => Err(Error::unsupported(format!("a name as {ty} here"))),
        }
    }

    /// The labels of an enum, in order. 42704 when there is no such type.
    pub fn labels(&self, ty: u32) -> Result<Arc<[Label]>> {
        self.get().and_then(|c| c.labels(ty)).ok_or_else(|| {
            Error::new(SqlState::UNDEFINED_OBJECT, format!("type with OID {ty} does not exist"))
        })
    }

    pub(crate) fn read_label(&self, ty: u32, text: &str) -> Result<Datum> {
        self.labels(ty)?.iter().find(|l| l.name == text).map(|l| Datum::Enum(ty, l.order)).ok_or_else(|| {
            let message =
                format!("invalid input value for enum {}: \"{text}\"", self.name(Type::Regtype, ty));
            Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
        })
    }

    pub(crate) fn write_label(&self, ty: u32, order: f32, out: &mut Vec<u8>) -> Result<()> {
        let labels = self.labels(ty)?;
        let label = labels.iter().find(|l| l.order == order).ok_or_else(|| {
            Error::new(SqlState::INVALID_BINARY_REPRESENTATION, "invalid internal value for enum")
        })?;
        out.extend_from_slice(label.name.as_bytes());
        Ok(())
    }
}
