//! Policies in the system catalogs. A condition is shown as it was written, with the present names of relations.

use isochrone_catalog::Names;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_types::Type;

use crate::source::array;
use crate::views::present_text;
use crate::{Rows, Source};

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

pub(crate) fn condition(table: &TableDescriptor, policy: u32, clause: &str, names: &Names) -> Option<String> {
    let policy = table.row_security.policies.iter().find(|p| p.oid == policy)?;
    let text = present_text(policy.conditions[usize::from(clause == CLAUSES[1])].as_ref()?, names).ok()?;
    // Without the clause's own brackets, or each dump would add a pair.
    let inner = text
        .strip_prefix('(')
        .and_then(|t| t.strip_suffix(')'))
        .filter(|t| t.starts_with('(') && t.ends_with(')'));
    Some(inner.unwrap_or(&text).to_owned())
}
