//! `crosstab` of `tablefunc`, which makes one row of consecutive rows that have the same name.
//!
//! The source query gives a name, further columns, a category and a value. All are handled as text.

use std::collections::BTreeMap;

use isochrone_types::containers::record::{self, Fields};
use isochrone_types::{Datum, Error, SqlState, Type};

use crate::Exec;
use crate::functions::query_functions::read;

/// The position of each category. There are fewer than `width`.
async fn categories(query: &Datum, width: usize, x: &mut Exec<'_>) -> Result<BTreeMap<String, usize>, Error> {
    let (mut all, mut memory) = (BTreeMap::new(), x.activity.account());
    let mut add = |row: &[Datum]| {
        let [Datum::Text(name)] = row else {
            return Err(Error::syntax("the query of categories must return one column, without nulls"));
        };
        memory.grow(name.len())?;
        if all.insert(name.to_string(), all.len()).is_some() {
            return Err(Error::new(SqlState::DUPLICATE_OBJECT, "duplicate category name"));
        }
        if all.len() < width { Ok(()) } else { Err(wrong_width()) }
    };
    read(query, None, &mut add, x).await?;
    Ok(all)
}

fn wrong_width() -> Error {
    Error::syntax("the column definition list does not match the categories of crosstab")
}

/// The arguments are the number of result columns, the source query, and perhaps the query of categories.
/// Without that, values fill the columns from the left. Gives an array of records.
pub(crate) async fn run(args: &[Datum], x: &mut Exec<'_>) -> Result<Datum, Error> {
    if args.iter().any(Datum::is_null) {
        return Ok(Datum::array(Type::Record, Vec::new()));
    }
    let width = args[0].as_i64().unwrap_or(0) as usize;
    let categories = match args.get(2) {
        Some(query) => Some(categories(query, width, x).await?),
        None => None,
    };
    let (mut rows, mut current, mut filled) = (Vec::new(), Vec::<Datum>::new(), 0);
    let mut memory = x.activity.account();
    let mut add = |source: &[Datum]| {
        let (head, category, value) = match source {
            [head @ .., category, value] if head.len() == 1 || head.len() > 1 && categories.is_some() => {
                (head, category, value)
            }
            _ => {
                return Err(Error::invalid_parameter("the query must return a name, a category and a value"));
            }
        };
        if width <= head.len() || categories.as_ref().is_some_and(|all| head.len() + all.len() != width) {
            return Err(wrong_width());
        }
        if current.first() != head.first() {
            rows.push(std::mem::replace(&mut current, head.to_vec()));
            current.resize(width, Datum::Null);
            memory.grow(current.iter().map(Datum::memory_bytes).sum())?;
            filled = 0;
        }
        let at = categories.as_ref().map_or(Some(filled), |all| all.get(category.as_str()?).copied());
        filled += 1;
        if let Some(cell) = at.and_then(|at| current.get_mut(head.len() + at)) {
            memory.grow(value.extent())?;
            *cell = value.clone();
        }
        Ok(())
    };
    read(&args[1], None, &mut add, x).await?;
    let fields: Fields = vec![("".into(), Type::Text); width].into();
    let rows = rows.into_iter().chain([current]).filter(|row| !row.is_empty());
    let records = rows.map(|row| record::construct(fields.clone(), row, x.eval.settings));
    Ok(Datum::array(Type::Record, records.collect::<Result<_, _>>()?))
}
