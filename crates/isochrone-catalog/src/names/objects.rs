//! Looks up operators, casts and the other objects of schemas.

use std::sync::Arc;

use isochrone_syntax::ast::ObjectKind;
use isochrone_syntax::name::Name;
use isochrone_syntax::quote_ident;

use crate::Names;
use crate::objects::{SchemaObject, is_built_in, noun};
use crate::routines::Declared;
use crate::schemas::{SYSTEM, is_temporary};

impl Names {
    /// The objects that a name may stand for, in the order of the path. Each comes with whether `pg_catalog`
    /// is searched before it. A bare name never means a temporary object.
    pub fn objects(&self, kind: ObjectKind, name: &Name) -> Vec<(&Arc<SchemaObject>, bool)> {
        let named = || self.snapshot.objects.named(kind, &name.name);
        let (mut found, mut after_built_ins) = (Vec::new(), false);
        if named().next().is_none() {
            return found;
        }
        for schema in name.schema.as_deref().map_or_else(|| self.schemas(true), |schema| vec![schema]) {
            after_built_ins |= schema == SYSTEM;
            let oid =
                self.snapshot.schema_oid(schema).filter(|_| name.schema.is_some() || !is_temporary(schema));
            let here = named().filter(|object| Some(object.schema) == oid && self.admits(schema, object.oid));
            found.extend(here.map(|object| (object, after_built_ins)));
        }
        found
    }

    /// The object that a name stands for, if a user made it. `is_built_in` says whether `pg_catalog` has one
    /// of that name, which hides those that come later in the path.
    pub fn find_object(
        &self,
        kind: ObjectKind,
        name: &Name,
        is_built_in: bool,
    ) -> Option<&Arc<SchemaObject>> {
        let (object, after_built_ins) = self.objects(kind, name).into_iter().next()?;
        (!(is_built_in && after_built_ins)).then_some(object)
    }

    /// Whether its bare name finds it.
    pub fn is_object_visible(&self, object: &SchemaObject) -> bool {
        let mut all = self.objects(object.definition.kind(), &Name::bare(&object.name)).into_iter();
        all.find(|(other, _)| other.definition.operands() == object.definition.operands()).is_some_and(
            |(first, after_built_ins)| {
                first.oid == object.oid && !(after_built_ins && has_built_in_twin(object))
            },
        )
    }

    /// Its name, with quotes and with its schema where it needs them.
    pub fn object_shown(&self, object: &SchemaObject) -> String {
        let is_symbol = object.definition.kind() == ObjectKind::Operator;
        let name = if is_symbol { object.name.clone() } else { quote_ident(&object.name) };
        match self.schema_name(object.schema).filter(|_| !self.is_object_visible(object)) {
            Some(schema) => format!("{}.{name}", quote_ident(schema)),
            None => name,
        }
    }

    /// The name of an operand's type, or `NONE`.
    pub fn operand_name(&self, oid: u32) -> String {
        Declared::from_oid(oid).map_or_else(|| "NONE".to_owned(), |ty| self.declared_name(ty))
    }

    /// An object as messages name it.
    pub fn describe_object(&self, object: &SchemaObject) -> String {
        let [first, second] = object.definition.operands().map(|oid| self.operand_name(oid));
        match object.definition.kind() {
            ObjectKind::Cast => format!("cast from {first} to {second}"),
            ObjectKind::Operator => format!("operator {}({first},{second})", self.object_shown(object)),
            kind => format!("{} {}", noun(kind), self.object_shown(object)),
        }
    }
}

/// Whether `pg_catalog` has an object of the same kind, name and operands.
fn has_built_in_twin(object: &SchemaObject) -> bool {
    is_built_in(object.definition.kind(), &object.name, object.definition.operands())
}
