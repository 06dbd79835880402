//! Policies in the system catalogs. A condition is shown as it was written, with the present names of relations.

use isochrone_catalog::Names;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_catalog::oids::PG_CLASS;
use isochrone_plan::definition::{Site, shown};
use isochrone_types::Type;

use crate::depend::{dependency, of_definition};
use crate::source::array;
use crate::{Rows, Source};

pub(crate) const PG_POLICY: u32 = 3256;

/// How `pg_get_expr` is told of USING and of WITH CHECK.
const CLAUSES: [&str; 2] = ["USING", "WITH"];

pub(crate) fn pg_policy(s: &Source) -> Rows {
    let rows = s.tables().flat_map(|t| t.row_security.policies.iter().map(move |p| (t.oid, p))).map(|(table, p)| {
        let node = |n: usize| p.conditions[n].as_ref().map(|_| format!("{} {table} {}", CLAUSES[n], p.oid));
        row!(s; oid: p.oid, polname: &p.name, polrelid: table, polcmd: p.command.to_string(), polpermissive: !p.restrictive,
            polroles: array(Type::Oid, p.roles.iter().copied()), polqual: node(0), polwithcheck: node(1))
    });
    Ok(rows.collect())
}

pub(crate) fn pg_depend(s: &Source) -> Rows {
    let mut out = Vec::new();
    for table in s.tables() {
        for policy in &table.row_security.policies {
            let (this, whole) = ((PG_POLICY, policy.oid, 0), (PG_CLASS, table.oid, 0));
            let named = policy
                .conditions
                .iter()
                .flatten()
                .flat_map(|c| of_definition(s, Site::Policy(table, Some(c)), &c.query));
            out.push(dependency(s, this, whole, "a"));
            out.extend(named.filter(|on| *on != whole).map(|on| dependency(s, this, on, "n")));
        }
    }
    Ok(out)
}

pub(crate) fn condition(
    table: &std::sync::Arc<TableDescriptor>,
    policy: u32,
    clause: &str,
    names: &Names,
) -> Option<String> {
    let policy = table.row_security.policies.iter().find(|p| p.oid == policy)?;
    let condition = policy.conditions[usize::from(clause == CLAUSES[1])].as_ref()?;
    shown(names, Site::Policy(table, Some(condition)), &condition.query).ok()
}
