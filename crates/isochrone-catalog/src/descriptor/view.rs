//! What makes a table's descriptor that of a view: the text of a query, and what its names stood for when it was written.
//!
//! Its relations are resolved by [`ViewSource`]s alone, so renames, added columns and search paths do not
//! change its meaning. A plain view has no rows and no key; a materialized one is stored as any table is.

use super::TableDescriptor;

/// The definition of a view.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ViewDescriptor {
    /// The stored text of the query ([`crate::bound`]).
    pub query: String,
    /// The relations that it names.
    pub sources: Vec<ViewSource>,
    /// The names that the query gives its columns.
    pub outputs: Vec<String>,
    /// Its rows are stored.
    pub materialized: bool,
    /// WITH NO DATA: it cannot be read before a REFRESH.
    pub unpopulated: bool,
    /// Names and values of WITH (..), `check_option` among them.
    pub options: Vec<(String, String)>,
}

/// A name of a relation, a type or a routine in a view, a policy or a SQL-standard body.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ViewSource {
    /// The schema that the relation was in.
    pub schema: String,
    /// The text has that schema.
    pub qualified: bool,
    /// The name in the text.
    pub name: String,
    /// The relation; 0 for one of the system, which keeps its name.
    pub oid: u32,
    /// The columns that it had.
    pub columns: Vec<SourceColumn>,
    /// A GROUP BY relies on its primary key.
    pub needs_key: bool,
    /// The body of a routine inserts into it, updates it or deletes from it.
    pub is_target: bool,
    /// For nodes of cluster version 2: the bytes that name it, and whether an alias follows.
    pub places: Vec<(u32, u32, bool)>,
}

/// A column as a view knows it.
#[derive(Clone, PartialEq, Debug)]
pub struct SourceColumn {
    /// Its id in the table.
    pub id: u32,
    /// The name that it had.
    pub name: String,
    /// The query uses it, so it cannot go or change its type.
    pub used: bool,
}

impl ViewDescriptor {
    /// The value of an option.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().find(|(n, _)| n == name).map(|(_, value)| value.as_str())
    }
}

impl ViewSource {
    /// Is this the name that the text has?
    pub fn is_written(&self, schema: Option<&str>, name: &str) -> bool {
        self.name == name && schema == self.qualified.then_some(&*self.schema)
    }

    /// Does the query use the column of this id?
    pub fn uses(&self, column: u32) -> bool {
        self.columns.iter().any(|c| c.used && c.id == column)
    }
}

impl TableDescriptor {
    /// `table`, `topic`, `view` or `materialized view`.
    pub fn kind(&self) -> &'static str {
        self.view.as_ref().map_or(if self.topic.is_some() { "topic" } else { "table" }, |v| {
            if v.materialized { "materialized view" } else { "view" }
        })
    }

    /// Its definition, if it is a view without rows of its own.
    pub fn plain_view(&self) -> Option<&ViewDescriptor> {
        self.view.as_deref().filter(|v| !v.materialized)
    }

    /// Can rows be stored in it? Not in a plain view or a topic.
    pub fn holds_rows(&self) -> bool {
        self.plain_view().is_none() && self.topic.is_none()
    }

    /// What it reads, if it is a view.
    pub fn sources(&self) -> &[ViewSource] {
        self.view.as_ref().map_or(&[], |v| &v.sources)
    }
}
