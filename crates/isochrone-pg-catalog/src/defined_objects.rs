//! Users' aggregates, operators, casts and statistics objects in the system catalogs.

use isochrone_catalog::objects::{Definition, ExtendedStatistics, SchemaObject};
use isochrone_catalog::registry::Found;
use isochrone_catalog::{Names, SessionView};
use isochrone_syntax::ast::{CastMethod, CastUse};
use isochrone_syntax::quote_ident;
use isochrone_types::{Datum, Type};

use crate::functions::oid;
use crate::source::array;
use crate::standard::simple;
use crate::{Rows, Source};

pub(crate) fn pg_aggregate(s: &Source) -> Rows {
    let mut out = Vec::new();
    for routine in s.names.snapshot.routines.all() {
        let Some(a) = &routine.aggregate else { continue };
        let (plain, letter) = (&a.plain, |byte: u8| char::from(byte).to_string());
        let mut row = row!(s; aggfnoid: routine.oid, aggkind: "n", aggtransfn: plain.transition,
            aggfinalfn: plain.finish, aggcombinefn: a.partial[0], aggserialfn: a.partial[1],
            aggdeserialfn: a.partial[2], aggfinalextra: plain.has_extra, aggfinalmodify: letter(plain.modify),
            aggmfinalmodify: "r", aggsortop: a.sort_operator, aggtranstype: plain.state.oid(),
            aggtransspace: plain.space, agginitval: plain.initial.as_ref());
        if let Some(moving) = &a.moving {
            set!(s, row; aggmtransfn: moving.transition, aggminvtransfn: moving.inverse,
                aggmfinalfn: moving.finish, aggmfinalextra: moving.has_extra,
                aggmfinalmodify: letter(moving.modify), aggmtranstype: moving.state.oid(),
                aggmtransspace: moving.space, aggminitval: moving.initial.as_ref());
        }
        out.push(row);
    }
    Ok(out)
}

pub(crate) fn pg_operator(s: &Source) -> Rows {
    let rows = s.names.snapshot.objects.all().filter_map(|object| {
        let Definition::Operator(o) = &object.definition else { return None };
        Some(row!(s; oid: object.oid, oprname: &object.name, oprnamespace: object.schema,
            oprowner: s.owner(object.oid), oprkind: if o.operands[0] == 0 { "l" } else { "b" },
            oprcanmerge: o.merges, oprcanhash: o.hashes, oprleft: o.operands[0], oprright: o.operands[1],
            oprresult: o.result, oprcom: o.partners[0], oprnegate: o.partners[1], oprcode: o.function,
            oprrest: o.estimators[0], oprjoin: o.estimators[1]))
    });
    Ok(rows.collect())
}

pub(crate) fn pg_cast(s: &Source) -> Rows {
    let rows = s.names.snapshot.objects.casts().map(|(oid, cast)| {
        let (method, function) = match cast.method {
            CastMethod::Function(function) => ("f", function),
            CastMethod::InOut => ("i", 0),
            CastMethod::Binary => ("b", 0),
        };
        let context = match cast.context {
            CastUse::Explicit => "e",
            CastUse::Assignment => "a",
            CastUse::Implicit => "i",
        };
        row!(s; oid: oid, castsource: cast.source.oid(), casttarget: cast.target.oid(), castfunc: function,
            castcontext: context, castmethod: method)
    });
    Ok(rows.collect())
}

pub(crate) fn pg_statistic_ext(s: &Source) -> Rows {
    let rows = s.names.snapshot.objects.all().filter_map(|object| {
        let Definition::Statistics(x) = &object.definition else { return None };
        Some(row!(s; oid: object.oid, stxrelid: x.table, stxname: &object.name, stxnamespace: object.schema,
            stxowner: s.owner(object.oid), stxstattarget: x.target.map_or(-1, u32::cast_signed),
            stxkeys: array(Type::Int2, x.columns.iter().map(|id| *id as i16)),
            stxkind: array(Type::InternalChar, x.kinds.chars().map(String::from)),
            stxexprs: expressions(x, s.names, false).map(|all| all.join(", "))))
    });
    Ok(rows.collect())
}

/// `None` if it has none.
fn expressions(statistics: &ExtendedStatistics, names: &Names, pretty: bool) -> Option<Vec<String>> {
    let table = &names.snapshot.table_by_oid(statistics.table)?.table;
    let shown = |text: &String| {
        isochrone_plan::scalar::deparse::shown(&SessionView::detached(names), table, text, Type::Text, pretty)
    };
    statistics.expressions.first().map(|_| statistics.expressions.iter().map(shown).collect())
}

/// What follows ON. Only columns and calls go without brackets.
fn keys(statistics: &ExtendedStatistics, names: &Names) -> Option<String> {
    let table = &names.snapshot.table_by_oid(statistics.table)?.table;
    let columns = statistics.columns.iter().filter_map(|id| Some(quote_ident(&table.column(*id)?.name)));
    let enclosed = |text: String| {
        let tree = isochrone_syntax::parser::parse_stored_expression(&text);
        let is_call = tree.is_ok_and(|e| matches!(&e.kind, isochrone_syntax::ast::ExprKind::Call(_)));
        if is_call { text } else { format!("({text})") }
    };
    Some(
        Vec::from_iter(
            columns.chain(expressions(statistics, names, true).into_iter().flatten().map(enclosed)),
        )
        .join(", "),
    )
}

fn definition(object: &SchemaObject, statistics: &ExtendedStatistics, names: &Names) -> Option<String> {
    let all = ExtendedStatistics::KINDS;
    let kinds =
        Vec::from_iter(all.iter().filter(|kind| statistics.kinds.contains(kind.1)).map(|kind| kind.0));
    let kinds = if (1..all.len()).contains(&kinds.len()) {
        format!(" ({})", kinds.join(", "))
    } else {
        String::new()
    };
    let (schema, name) = (quote_ident(names.schema_name(object.schema)?), quote_ident(&object.name));
    let (keys, table) = (keys(statistics, names)?, names.shown(statistics.table)?);
    Some(format!("CREATE STATISTICS {schema}.{name}{kinds} ON {keys} FROM {table}"))
}

/// The functions that describe a statistics object.
pub(crate) fn find(name: &str, arguments: usize, names: &Names) -> Option<Found> {
    type Describe = fn(&SchemaObject, &ExtendedStatistics, &Names) -> Option<Datum>;
    let (ty, describe): (Type, Describe) = match (name.strip_prefix("pg_get_statisticsobjdef")?, arguments) {
        ("", 1) => (Type::Text, |object, x, names| definition(object, x, names).map(Datum::from)),
        ("_columns", 1) => (Type::Text, |_, x, names| keys(x, names).map(Datum::from)),
        ("_expressions", 1) => {
            (Type::Array(&Type::Text), |_, x, names| Some(array(Type::Text, expressions(x, names, false)?)))
        }
        _ => return None,
    };
    let names = names.clone();
    simple(&[Type::Oid], ty, move |a, _| {
        let object = names.snapshot.objects.get(oid(&a[0]))?;
        if let Definition::Statistics(x) = &object.definition { describe(object, x, &names) } else { None }
    })
}
