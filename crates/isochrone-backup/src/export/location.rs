//! The directory or the bucket of an export: its marker, its folders and its manifest.

use std::collections::BTreeSet;
use std::io;

use isochrone_types::{Error, SqlState};

use super::record::{Export, Exported, Part, Table};
use crate::{Backups, Storage, storage};

/// Spark passes over names that begin with an underscore.
const MARKER: &str = "_export";
const SUCCESS: &str = "_SUCCESS";
const MANIFEST: &str = "_manifest.json";

pub(super) struct Location<'a> {
    backups: &'a Backups,
    job: &'a Export,
    root: Box<dyn Storage>,
}

/// `schema.table`. A character that could mean something in a path or a URL is `@` and two digits.
fn folder_name(table: &Table) -> String {
    let escape = |c: char| match !c.is_ascii() || c.is_ascii_alphanumeric() || matches!(c, '_' | '-') {
        true => c.to_string(),
        false => format!("@{:02x}", u32::from(c)),
    };
    [&table.schema, &table.name].map(|name| String::from_iter(name.chars().map(escape))).join(".")
}

fn json_string(text: &str) -> String {
    let escape = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        '\0'..' ' => format!("\\u{:04x}", u32::from(c)),
        _ => c.to_string(),
    };
    format!("\"{}\"", String::from_iter(text.chars().map(escape)))
}

impl<'a> Location<'a> {
    /// Reaches nothing yet.
    pub fn new(backups: &'a Backups, job: &'a Export) -> Result<Location<'a>, Error> {
        Ok(Location { backups, job, root: storage::open(backups, &job.location, &job.query)? })
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.job.location.trim_end_matches('/'))
    }

    fn failed(&self, name: &str, error: io::Error) -> Error {
        Error::new(SqlState::IO_ERROR, format!("export file \"{}\": {error}", self.path(name)))
    }

    fn marker(&self) -> Vec<u8> {
        format!("{}\n", self.job.id).into()
    }

    /// Takes it for this job (XP3).
    pub async fn claim(&self) -> Result<(), Error> {
        if self.root.swap(MARKER, None, self.marker()).await.map_err(|e| self.failed(MARKER, e))? {
            return Ok(());
        }
        Err(Error::new(
            SqlState::DUPLICATE_FILE,
            format!("\"{}\" already holds an export", self.job.location),
        )
        .with_hint("Choose another location, or remove this one with all that it holds."))
    }

    /// Fails unless this node sees the job's marker there (XP3).
    pub async fn check(&self) -> Result<(), Error> {
        match self.root.get(MARKER).await {
            Ok(marker) if marker == self.marker() => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.failed(MARKER, error)),
            _ => Err(Error::invalid_parameter(format!(
                "node {} does not find this export in \"{}\", which must be the same directory on every node",
                self.backups.db.store().node().0,
                self.job.location
            ))),
        }
    }

    /// Stores a file in the folder of a table.
    pub async fn put(&self, table: &Table, name: &str, content: Vec<u8>) -> Result<(), Error> {
        let folder = folder_name(table);
        let storage = storage::open(self.backups, &self.path(&folder), &self.job.query)?;
        let stored = storage.publish(name, content, self.backups.db.env().random.next_u64()).await;
        stored.map_err(|error| self.failed(&format!("{folder}/{name}"), error))
    }

    /// Writes the markers of success, and then the manifest.
    pub async fn complete(&self, parts: &[Part]) -> Result<(), Error> {
        self.check().await?;
        let mut tables = Vec::new();
        for (at, table) in (0..).zip(&self.job.tables) {
            self.put(table, SUCCESS, Vec::new()).await?;
            let own = || parts.iter().filter(move |part| part.table == at);
            let files =
                own().flat_map(|part| (0..part.written.files).map(|n| json_string(&part.file_name(n))));
            let nodes = BTreeSet::from_iter(own().map(|part| part.node).filter(|node| *node > 0));
            tables.push(format!(
                "  {{\"schema\": {}, \"name\": {}, \"folder\": {}, \"rows\": {}, \"nodes\": {:?}, \"files\": [{}]}}",
                json_string(&table.schema),
                json_string(&table.name),
                json_string(&folder_name(table)),
                Exported::of(own()).rows,
 Vec::from_iter(nodes),
                Vec::from_iter(files).join(", ")
            ));
        }
        let Export { id, as_of, .. } = self.job;
        let manifest = format!(
            "{{\"version\": 1, \"job\": \"{id}\", \"as_of\": \"{as_of}\", \"tables\": [\n{}\n]}}\n",
            tables.join(",\n")
        );
        let stored =
            self.root.publish(MANIFEST, manifest.into(), self.backups.db.env().random.next_u64()).await;
        stored.map_err(|error| self.failed(MANIFEST, error))
    }
}
