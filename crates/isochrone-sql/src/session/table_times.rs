//! FOR SYSTEM_TIME AS OF: the moments at which a statement reads single tables.

use isochrone_gateway::database::Database;
use isochrone_gateway::past::Past;
use isochrone_syntax::ast::{Dml, FromItem};
use isochrone_syntax::moment::Moment;
use isochrone_syntax::stack::Tree;
use isochrone_syntax::visit::{Visitor, Walk};
use isochrone_types::{Error, SqlState};

use super::as_of::{self, AsOf};

/// The different times of one statement, each of which may load a catalog. One more is 54000.
const TIMES_MAX: usize = 8;

/// A time as the binder prints it, and what it asks for.
pub(super) type TableTime = (String, Moment);

struct Finder(Vec<Result<TableTime, Error>>);

impl Visitor for Finder {
    fn table(&mut self, item: &mut FromItem) {
        self.0.extend(item.system_time.as_deref().map(|time| match AsOf::new(time)? {
            AsOf::Exact(moment) => Ok((time.to_string(), moment)),
            AsOf::Since(_) => Err(Error::unsupported("a bound on staleness in FOR SYSTEM_TIME")),
        }));
    }
}

/// The times of a statement's tables. `text` is what it was parsed from.
pub(super) fn find(tree: &Tree<Dml>, text: &str) -> Result<Vec<TableTime>, Error> {
    if !as_of::is_mentioned(text) {
        return Ok(Vec::new());
    }
    let mut finder = Finder(Vec::new());
    tree.depth().run(|| Dml::clone(tree).walk(&mut finder));
    let mut times = finder.0.into_iter().collect::<Result<Vec<_>, _>>()?;
    times.sort_by(|a, b| a.0.cmp(&b.0));
    times.dedup();
    if times.len() > TIMES_MAX {
        let message = format!("a statement can read tables at {TIMES_MAX} different times");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(times)
}

/// The moments of the running statement, each under the text of its time.
#[derive(Default)]
pub(super) struct TableTimes(pub Vec<(String, Past)>);

impl TableTimes {
    /// Fixes the moments and loads their catalogs. A time that is open already keeps its moment.
    pub async fn open(&mut self, db: &Database, times: &[TableTime]) -> Result<(), Error> {
        let (now, mut opened) = (db.store().now(), Vec::new());
        for (text, moment) in times {
            let past = match self.0.iter().find(|open| open.0 == *text) {
                Some((_, past)) if !past.is_outdated(db) => past.clone(),
                Some((_, past)) => Past::open(db, past.ts).await?,
                None => Past::open(db, moment.resolve(now)?).await?,
            };
            opened.push((text.clone(), past));
        }
        self.0 = opened;
        Ok(())
    }

    /// Whether DDL has come since they were opened.
    pub fn is_outdated(&self, db: &Database) -> bool {
        self.0.iter().any(|(_, past)| past.is_outdated(db))
    }
}
