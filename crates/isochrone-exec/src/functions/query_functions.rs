//! `ts_stat` and `ts_rewrite`, which run a query that is given as a text.

use isochrone_types::search::text_search::rewrite::{normalize, rewrite};
use isochrone_types::search::text_search::statistics::Statistics;
use isochrone_types::search::text_search::{TSQUERY, TSVECTOR};
use isochrone_types::{Datum, Error, Type};

use crate::Exec;
use crate::host::EachRow;

pub(crate) async fn read(
    query: &Datum,
    types: Option<&[Type]>,
    each: &mut EachRow<'_>,
    x: &mut Exec<'_>,
) -> Result<(), Error> {
    let outer = x.before_call()?;
    let result = x.txn.session()?.read_query(query.as_str().unwrap_or_default(), types, each).await;
    x.after_call(outer).and(result)
}

/// `ts_stat(query [, weights])`, as an array of records.
pub(crate) async fn lexeme_statistics(args: &[Datum], x: &mut Exec<'_>) -> Result<Datum, Error> {
    let mut statistics =
        Statistics::new(args.get(1).and_then(Datum::as_str).unwrap_or_default(), x.eval.settings);
    if !args.iter().any(Datum::is_null) {
        read(&args[0], Some(&[TSVECTOR]), &mut |row| statistics.add(&row[0]), x).await?;
    }
    statistics.finish()
}

/// `ts_rewrite(tsquery, query)`. Each row of the query is a target and its substitute.
pub(crate) async fn rewrite_by_rules(args: &[Datum], x: &mut Exec<'_>) -> Result<Datum, Error> {
    if args.iter().any(Datum::is_null) {
        return Ok(Datum::Null);
    }
    let (mut value, settings) = (args[0].clone(), x.eval.settings);
    let mut apply = |rule: &[Datum]| {
        if !rule.iter().any(Datum::is_null) {
            value = rewrite(&value, &rule[0], &rule[1], settings)?;
        }
        Ok(())
    };
    read(&args[1], Some(&[TSQUERY, TSQUERY]), &mut apply, x).await?;
    normalize(&value, settings)
}
