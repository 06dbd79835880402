//! What the catalogs say of domains, composite types and ranges.

use isochrone_catalog::descriptor::AccessMethod;
use isochrone_catalog::oids::{PG_CLASS, PG_CONSTRAINT, PG_NAMESPACE, PG_TYPE};
use isochrone_catalog::stored::node;
use isochrone_catalog::types::TypeDescriptor;
use isochrone_plan::scalar::deparse;
use isochrone_types::Type;

use crate::constraints::{Kind, shown_constraints};
use crate::depend::{dependency, made_type, of_definition};
use crate::relations::{class, table_attribute};
use crate::types::{collation, function, type_rows};
use crate::{Rows, Source, opclass};

fn all<'a>(s: &Source<'a>) -> impl Iterator<Item = &'a TypeDescriptor> + use<'a> {
    s.types().into_iter().map(|t| &**t)
}

pub(crate) fn pg_type(s: &Source) -> Rows {
    let rows = |t: &TypeDescriptor| {
        let like = |ty| type_rows(s, t.ty.oid(), &t.name, t.schema, ty);
        match t.ty {
            _ if let Some(value) = s.names.domain_value(t.ty) => {
                let (mut rows, base, default) = (like(value.ty), value.declared(), value.default.as_ref());
                set!(s, rows[0]; typtype: "d", typcategory: value.ty.category().letter().to_string(),
                    typbasetype: base.oid(), typtypmod: base.typmod(), typndims: i32::from(base.element().is_some()),
                    typinput: function("domain_in"), typreceive: function("domain_recv"), typnotnull: value.not_null,
                    typmodin: 0_u32, typmodout: 0_u32, typsubscript: 0_u32,
                    typdefaultbin: default.map(|_| node("DEFAULT", t.parts.oid, value.id)),
                    typdefault: default.map(|text| deparse::shown(s.context.catalog, &t.parts, text, value.ty, false)));
                if let Some(oid) = value.collation.as_ref().map(|collation| collation.oid()) {
                    set!(s, rows[0]; typcollation: oid);
                    set!(s, rows[1]; typcollation: oid);
                }
                if let Type::Enum(_) = value.ty {
                    set!(s, rows[0]; typoutput: function("enum_out"), typsend: function("enum_send"));
                }
                rows
            }
            Type::Composite(_) => {
                let mut rows = like(Type::Record);
                set!(s, rows[0]; typtype: "c", typcategory: "C", typrelid: t.parts.oid);
                rows
            }
            ty => like(ty),
        }
    };
    Ok(all(s).flat_map(rows).collect())
}

pub(crate) fn pg_class(s: &Source) -> Rows {
    let row = |t: &TypeDescriptor| {
        let mut row = class(
            s,
            t.parts.oid,
            s.names.type_name(t.ty).0,
            &t.name,
            "c",
            t.parts.next_column_id as usize - 1,
        );
        set!(s, row; reltype: t.ty.oid(), relowner: s.owner(t.ty.oid()));
        row
    };
    Ok(all(s).filter(|t| t.ty.is_row()).map(row).collect())
}

pub(crate) fn pg_attribute(s: &Source) -> Rows {
    Ok(all(s)
        .filter(|t| t.ty.is_row())
        .flat_map(|t| (1..t.parts.next_column_id).map(|id| table_attribute(s, &t.parts, id)))
        .collect())
}

pub(crate) fn pg_constraint(s: &Source) -> Rows {
    let mut out = Vec::new();
    for t in all(s) {
        for c in shown_constraints(s, &t.parts) {
            let mut row = row!(s; oid: c.oid, conname: &*c.name, connamespace: t.schema, contype: c.type_names().0,
                contypid: t.ty.oid(), convalidated: !c.not_valid(), conislocal: true,
                confupdtype: " ", confdeltype: " ", confmatchtype: " ");
            if let Kind::Check(n, _) = c.kind {
                set!(s, row; conbin: node("CHECK", t.parts.oid, n));
            }
            out.push(row);
        }
    }
    Ok(out)
}

pub(crate) fn pg_range(s: &Source) -> Rows {
    let row = |t: &TypeDescriptor| {
        let (range, multirange, subtype) = t.ty.range_family().filter(|family| family.0 == t.ty)?;
        Some(row!(s; rngtypid: range.oid(), rngsubtype: subtype.oid(), rngmultitypid: multirange.oid(),
            rngcollation: range_collation(s, subtype),
            rngsubopc: opclass::oid(AccessMethod::Btree, None, subtype),
            rngsubdiff: t.difference.as_deref().map_or(0, function)))
    };
    Ok(all(s).filter_map(row).collect())
}

pub(crate) fn pg_depend(s: &Source) -> Rows {
    let mut out = Vec::new();
    let mut add = |this, on, kind| out.push(dependency(s, this, on, kind));
    for t in all(s) {
        let (this, parts) = ((PG_TYPE, t.ty.oid(), 0), &t.parts);
        let named = |text| {
            let site = isochrone_plan::definition::Site::Row(parts, Type::Unknown);
            of_definition(s, site, text).into_iter().filter(|on| on.1 != parts.oid)
        };
        add(this, (PG_NAMESPACE, t.schema, 0), "n");
        add((PG_TYPE, t.ty.array_oid(), 0), this, "i");
        match (t.ty, t.ty.range_family()) {
            (Type::Composite(_), _) => add((PG_CLASS, parts.oid, 0), this, "i"),
            (Type::Multirange(_), Some((range, ..))) => add(this, (PG_TYPE, range.oid(), 0), "i"),
            _ => {}
        }
        for c in &parts.columns {
            for on in made_type(c.declared())
                .into_iter()
                .chain(crate::collations::made(&c.collation))
                .chain(c.default.as_deref().into_iter().flat_map(named))
            {
                add(if t.ty.is_row() { (PG_CLASS, parts.oid, c.id) } else { this }, on, "n");
            }
        }
        for c in shown_constraints(s, parts) {
            add((PG_CONSTRAINT, c.oid, 0), this, "a");
            if let Kind::Check(_, check) = c.kind {
                named(&check.expr).for_each(|on| add((PG_CONSTRAINT, c.oid, 0), on, "n"));
            }
        }
    }
    Ok(out)
}

/// Ranges are in the order of code points. If the default is not, they have "C", like the type `name`.
fn range_collation(s: &Source, subtype: Type) -> u32 {
    collation(if s.names.snapshot.collator(None, subtype).is_some() { Type::Name } else { subtype })
}
