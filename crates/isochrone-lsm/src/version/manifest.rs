//! The manifest names the tables of each level. Each change writes a whole new one, `v<N>`, and then replaces the
//! file `current`, which has its number and checksum.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use isochrone_base::bank;
use isochrone_env::{OpenMode, read_file, replace_file};
use xxhash_rust::xxh3::xxh3_128;

use super::{LEVELS, Version, is_run};
use crate::table::sections::{Builder, Sections, take};
use crate::table::{FIRST_VALUE_FILE, Files, LIBRARY_VERSION, Run, Table};
use crate::{Error, Result};

const CURRENT: &str = "current";
const FORMAT: u8 = 3;

/// Each level's runs, the newest first, and the id and the checksum of each table.
type Listing = Vec<Vec<Vec<(u64, u128)>>>;

/// The current manifest of a tree.
pub(crate) struct Manifest {
    files: Arc<Files>,
    number: u64,
}

impl Manifest {
    fn path(&self, number: u64) -> PathBuf {
        self.files.tree_folder().join(format!("v{number}"))
    }

    /// Makes an empty tree, over whatever an earlier attempt has left.
    pub fn create(files: &Arc<Files>) -> Result<()> {
        let (disk, manifest) = (&files.disk, Manifest { files: files.clone(), number: 0 });
        let created =
            disk.create_dir_all(&files.table_folder()).and_then(|()| disk.sync_dir(&files.directory));
        created.and_then(|()| manifest.write(0, &Version::default())).map_err(Error::io("create the tree"))
    }

    /// Opens the tables and value files, and removes what an interrupted job has left.
    pub fn open(files: &Arc<Files>) -> Result<(Manifest, Version)> {
        let failed = |error: io::Error| match error.kind() {
            ErrorKind::NotFound | ErrorKind::InvalidData => {
                Error::Corruption(format!("the manifest in {}: {error}", files.tree_folder().display()))
            }
            _ => Error::io("open the tree")(error),
        };
        let (manifest, listing) = Manifest::read(files).map_err(failed)?;
        let open = |(id, checksum)| Table::open(files.existing(id), checksum).map(Arc::new);
        let mut levels: [Vec<Arc<Table>>; LEVELS] = Default::default();
        // The library could leave several runs in a level. They and all above them go to level 0.
        let last_stacked = listing.iter().rposition(|runs| runs.len() > 1).unwrap_or(0);
        for (level, runs) in listing.into_iter().enumerate().rev() {
            for run in runs.into_iter().rev() {
                let run = run.into_iter().map(open).collect::<Result<Vec<_>>>()?;
                if !is_run(&run) {
                    return Err(failed(io::Error::new(
                        ErrorKind::InvalidData,
                        "the tables of a run overlap",
                    )));
                }
                levels[if level <= last_stacked { 0 } else { level }].extend(run);
            }
        }
        // The last process may have ended before its manifest was durable.
        if !bank::has("opening-trusts-the-page-cache") {
            files.disk.sync_dir(&files.tree_folder()).map_err(failed)?;
        }
        let (named, mut values) =
            (BTreeSet::from_iter(levels.iter().flatten().map(|t| t.id())), BTreeMap::new());
        for id in files.list().map_err(failed)? {
            if id >= FIRST_VALUE_FILE {
                values.insert(id, open((id, 0))?);
            } else if !named.contains(&id) {
                files.existing(id).keep(false);
            }
        }
        while files.remove_obsolete() {}
        manifest.remove_others().map_err(failed)?;
        Ok((manifest, Version::new(levels.map(Run::from), values)))
    }

    fn read(files: &Arc<Files>) -> io::Result<(Manifest, Listing)> {
        let damaged = |what| io::Error::new(ErrorKind::InvalidData, what);
        let current = read_file(&*files.disk, &files.tree_folder().join(CURRENT))?;
        let mut current = &current[..];
        let (Some(number), Some(checksum), [0]) = (take(&mut current), take(&mut current), current) else {
            return Err(damaged("the file `current` is damaged"));
        };
        let manifest = Manifest { files: files.clone(), number: u64::from_le_bytes(number) };
        let bytes = read_file(&*files.disk, &manifest.path(manifest.number))?;
        if xxh3_128(&bytes) != u128::from_le_bytes(checksum) {
            return Err(damaged("its checksum is wrong"));
        }
        let part = |place: std::ops::Range<u64>| &bytes[place.start as usize..place.end as usize];
        let sections = Sections::read(bytes.len() as u64, |place| Ok(part(place).to_vec()))?;
        let section = |name| sections.get(name).map(part);
        let is_ours = section("format_version") == Some(&[FORMAT]) && section("tree_type") == Some(&[0]);
        let listing = section("tables").filter(|_| is_ours).and_then(decode);
        Ok((manifest, listing.ok_or_else(|| damaged("no release has written it"))?))
    }

    fn remove_others(&self) -> io::Result<()> {
        for path in self.files.disk.list(&self.files.tree_folder())? {
            let number =
                path.file_name().and_then(|name| name.to_str()?.strip_prefix('v')?.parse::<u64>().ok());
            if number.is_some_and(|number| number != self.number) {
                self.files.disk.remove(&path)?;
            }
        }
        Ok(())
    }

    /// Makes a version durable. After an error, a later opening finds either it or the one before.
    pub fn store(&mut self, version: &Version) -> Result<()> {
        self.write(self.number + 1, version).map_err(Error::io("write the manifest"))?;
        let _removed_at_the_next_opening = self.files.disk.remove(&self.path(self.number));
        self.number += 1;
        Ok(())
    }

    fn write(&self, number: u64, version: &Version) -> io::Result<()> {
        let (disk, folder, path) = (&*self.files.disk, self.files.tree_folder(), self.path(number));
        if disk.exists(&path)? {
            disk.remove(&path)?;
        }
        let (bytes, file) = (encode(version), disk.open(&path, OpenMode::CreateNew)?);
        file.write_all_at(&bytes, 0)?;
        file.sync_data()?;
        disk.sync_dir(&folder)?;
        let current = [&number.to_le_bytes()[..], &xxh3_128(&bytes).to_le_bytes(), &[0]].concat();
        replace_file(disk, &folder.join(CURRENT), &current)
    }
}

fn encode(version: &Version) -> Vec<u8> {
    let mut file = Builder::default();
    file.begin("format_version").push(FORMAT);
    file.begin("crate_version").extend(LIBRARY_VERSION.as_bytes());
    file.begin("tree_type").push(0);
    file.begin("level_count").push(LEVELS as u8);
    file.begin("filter_hash_type").push(0);
    let out = file.begin("tables");
    out.push(LEVELS as u8);
    let lower = version.levels[1..].iter().map(|run| &std::slice::from_ref(run)[..run.len().min(1)]);
    for runs in [&version.runs[..version.depth]].into_iter().chain(lower) {
        out.push(u8::try_from(runs.len()).expect("writes wait long before level 0 has so many runs"));
        for run in runs {
            out.extend((run.len() as u32).to_le_bytes());
            for table in run.iter() {
                out.extend(
                    [&table.id().to_le_bytes()[..], &[0], &table.checksum.to_le_bytes(), &[0; 8]].concat(),
                );
            }
        }
    }
    file.begin("blob_files").extend([0; 4]);
    file.begin("blob_gc_stats").extend([0; 4]);
    file.finish();
    file.bytes
}

fn decode(mut bytes: &[u8]) -> Option<Listing> {
    fn list<T>(count: u32, bytes: &mut &[u8], item: impl Fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
        (0..count).map(|_| item(bytes)).collect()
    }
    let table = |bytes: &mut &[u8]| match (take(bytes)?, take(bytes)?, take(bytes)?, take(bytes)?) {
        (id, [0], checksum, [0, 0, 0, 0, 0, 0, 0, 0]) => {
            Some((u64::from_le_bytes(id), u128::from_le_bytes(checksum)))
        }
        _ => None,
    };
    let run = |bytes: &mut &[u8]| list(u32::from_le_bytes(take(bytes)?), bytes, table);
    let level = |bytes: &mut &[u8]| list(u8::from_le_bytes(take(bytes)?).into(), bytes, run);
    bytes = bytes.strip_prefix(&[LEVELS as u8])?;
    list(LEVELS as u32, &mut bytes, level)
}
