//! `pg_get_partition_constraintdef`: the bounds of a partition and its ancestors as a condition on its rows.

use isochrone_catalog::Names;
use isochrone_catalog::descriptor::{PartitionBound, PartitionStrategy, RangeValue};
use isochrone_catalog::hierarchy::PartitionMap;
use isochrone_catalog::relation::CatalogView;
use isochrone_catalog::type_names::format_type;
use isochrone_types::{Datum, Settings};

use crate::hierarchy::{key_parts, literal};

/// `None` for a table that takes every row.
pub(crate) fn definition(view: &dyn CatalogView, oid: u32, settings: &Settings) -> Option<String> {
    let names = view.names()?;
    let (mut table, mut conditions) = (&names.snapshot.table_by_oid(oid)?.table, Vec::new());
    for parent in names.snapshot.partition_ancestors(table) {
        let map = names.snapshot.partition_map(parent.oid)?;
        let level = Level { names, settings, oid: parent.oid, map, keys: key_parts(view, parent)? };
        conditions.splice(..0, level.conditions(table.inheritance.bound.as_deref()?));
        table = parent;
    }
    joined(conditions, "AND")
}

fn joined(mut conditions: Vec<String>, word: &str) -> Option<String> {
    match conditions.len() {
        0 | 1 => conditions.pop(),
        _ => Some(format!("({})", conditions.join(&format!(" {word} ")))),
    }
}

/// One partitioned table. The lists that its methods give are conditions that must all hold.
struct Level<'a> {
    names: &'a Names,
    settings: &'a Settings,
    oid: u32,
    map: &'a PartitionMap,
    /// The text of each part of its key.
    keys: Vec<String>,
}

impl Level<'_> {
    fn conditions(&self, bound: &PartitionBound) -> Vec<String> {
        match bound {
            PartitionBound::Hash { modulus, remainder } => {
                let (oid, keys) = (self.oid, self.keys.join(", "));
                vec![format!("satisfies_hash_partition('{oid}'::oid, {modulus}, {remainder}, {keys})")]
            }
            PartitionBound::List(values) => self.listed(values.iter(), values.iter().any(Datum::is_null)),
            PartitionBound::Range { from, to } => [self.not_null(), self.between(from, to)].concat(),
            PartitionBound::Default if self.map.in_order().len() == 1 => Vec::new(),
            PartitionBound::Default => {
                Vec::from_iter(joined(self.in_any_bound(), "AND").map(|taken| format!("(NOT {taken})")))
            }
        }
    }

    fn in_any_bound(&self) -> Vec<String> {
        if self.map.key.strategy == PartitionStrategy::List {
            return self.listed(self.map.values.iter().map(|(value, _)| value), self.map.null.is_some());
        }
        let ranges = self.map.ranges.iter().filter_map(|r| joined(self.between(&r.from, &r.to), "AND"));
        self.not_null().into_iter().chain(joined(ranges.collect(), "OR")).collect()
    }

    fn not_null(&self) -> Vec<String> {
        self.keys.iter().map(|key| format!("({key} IS NOT NULL)")).collect()
    }

    fn constant(&self, part: usize, value: &Datum) -> String {
        let ty = self.map.key.parts[part].ty;
        match literal(value, ty, self.settings) {
            text if text.starts_with('\'') => {
                format!("{text}::{}", format_type(self.names, self.settings, ty.oid(), Some(ty.typmod())))
            }
            text => text,
        }
    }

    fn comparison(&self, part: usize, operator: &str, value: &Datum) -> String {
        format!("({} {operator} {})", self.keys[part], self.constant(part, value))
    }

    fn listed<'v>(&self, values: impl Iterator<Item = &'v Datum>, takes_null: bool) -> Vec<String> {
        let (key, values) = (&self.keys[0], Vec::from_iter(values.filter(|value| !value.is_null())));
        let among = if values.len() > 1 && self.map.key.parts[0].ty.element().is_none() {
            let items = Vec::from_iter(values.iter().map(|value| self.constant(0, value)));
            Some(format!("({key} = ANY (ARRAY[{}]))", items.join(", ")))
        } else {
            joined(values.iter().map(|value| self.comparison(0, "=", value)).collect(), "OR")
        };
        match takes_null {
            true => {
                Vec::from_iter(joined([format!("({key} IS NULL)")].into_iter().chain(among).collect(), "OR"))
            }
            false => self.not_null().into_iter().chain(among).collect(),
        }
    }

    fn between(&self, from: &[RangeValue], to: &[RangeValue]) -> Vec<String> {
        let common = from.iter().zip(to).enumerate().map_while(|(part, pair)| match pair {
            (RangeValue::Value(a), RangeValue::Value(b)) if a == b => Some(self.comparison(part, "=", a)),
            _ => None,
        });
        let mut all = Vec::from_iter(common);
        let first = all.len();
        all.extend(self.inside(from, first, true).into_iter().chain(self.inside(to, first, false)));
        all
    }

    /// The key is on the inner side of an end, given that the parts before `first` are equal to it.
    fn inside(&self, end: &[RangeValue], first: usize, is_lower: bool) -> Option<String> {
        let (mut equal, mut ways) = (Vec::new(), Vec::new());
        for (part, value) in end.iter().enumerate().skip(first) {
            let RangeValue::Value(value) = value else { break };
            let operator = match (is_lower, end.get(part + 1)) {
                (true, None | Some(RangeValue::Min)) => ">=",
                (true, _) => ">",
                (false, Some(RangeValue::Max)) => "<=",
                (false, _) => "<",
            };
            ways.extend(joined(
                [equal.clone(), vec![self.comparison(part, operator, value)]].concat(),
                "AND",
            ));
            equal.push(self.comparison(part, "=", value));
        }
        joined(ways, "OR")
    }
}
