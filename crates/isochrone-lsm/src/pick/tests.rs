use isochrone_base::Bytes;
use isochrone_env::fake::MemDisk;

use super::*;
use crate::histories::parts;
use crate::scan::Write;
use crate::table::{Files, Kind, Writer};

struct Scene {
    files: Arc<Files>,
    levels: [Vec<Arc<Table>>; LEVELS],
    running: Vec<Arc<Plan>>,
    garbage: Garbage,
    is_idle: bool,
    free_bytes: u64,
}

impl Scene {
    fn new() -> Scene {
        let config = Config { table_bytes: 64 << 10, memtable_bytes: 64 << 10, ..Config::default() };
        let (files, (levels, running, garbage)) =
            (Files::new(&parts(MemDisk::new()), config), Default::default());
        Scene { files, levels, running, garbage, is_idle: false, free_bytes: u64::MAX }
    }

    /// A table with these two keys. Ids count from 0.
    fn add(&mut self, level: usize, keys: &str, kib: usize) -> &mut Scene {
        let mut writer = Writer::create(&self.files, Kind::Plain).unwrap();
        for key in keys.bytes() {
            writer
                .push(Write { key: Bytes::from(vec![key]), value: Some(vec![0; kib << 9].into()), seqno: 1 })
                .unwrap();
        }
        self.levels[level].push(Arc::new(writer.finish().unwrap()));
        self
    }

    fn version(&self) -> Version {
        Version::new(self.levels.clone().map(Into::into), BTreeMap::new())
    }

    /// The next plan, which then runs.
    fn pick(&mut self) -> Option<(Action, Vec<u64>, usize)> {
        let plan = pick(&Situation {
            config: &self.files.config,
            version: &self.version(),
            running: &self.running,
            garbage: &self.garbage,
            damaged: &BTreeSet::new(),
            is_idle: self.is_idle,
            free_bytes: self.free_bytes,
        })?;
        let chosen = (plan.action, plan.input_ids().into_iter().collect(), plan.level);
        self.running.push(Arc::new(plan));
        Some(chosen)
    }
}

#[test]
fn a_large_table_moves_down_until_something_overlaps_it() {
    let mut scene = Scene::new();
    scene
        .add(6, "ac", 64)
        .add(5, "ef", 64)
        .add(0, "bd", 32)
        .add(0, "xy", 32)
        .add(0, "yz", 32)
        .add(0, "mn", 1);
    assert_eq!(scene.pick(), Some((Action::Move, vec![2], 5)));
    assert_eq!(scene.pick(), Some((Action::Move, vec![3], 6)));
    assert!(scene.pick().is_none_or(|(action, ..)| action != Action::Move));
}

#[test]
fn a_merge_leaves_the_tables_between_its_inputs_and_does_not_span_them() {
    let mut scene = Scene::new();
    scene.add(6, "ab", 20).add(6, "lm", 64).add(6, "wx", 1).add(0, "yz", 1);
    (0..4).for_each(|_| _ = scene.add(0, "ac", 1));
    assert_eq!(scene.pick(), Some((Action::Merge, vec![0, 2, 3, 4, 5, 6, 7], 6)));
    assert_eq!(scene.running[0].fences(&scene.version(), &scene.files.config, &scene.files.layout), [b"l"]);
}

#[test]
fn ls4_nothing_enters_a_range_that_a_running_job_writes() {
    let mut scene = Scene::new();
    (0..4).for_each(|_| _ = scene.add(0, "ab", 1).add(0, "yz", 1));
    assert_eq!(scene.pick(), Some((Action::Merge, (0..8).collect(), 6)));
    assert_eq!(scene.add(0, "mn", 32).pick(), None);
    (0..3).for_each(|_| _ = scene.add(0, "az", 1));
    assert_eq!(scene.pick(), Some((Action::Merge, (8..12).collect(), 0)));
}

#[test]
fn garbage_is_collected_if_it_pays_and_the_disk_has_room() {
    let mut scene = Scene::new();
    scene.add(6, "az", 64).add(0, "bc", 1).garbage.hidden_by.insert(1, 16 << 10);
    assert_eq!(scene.pick(), None);
    (scene.is_idle, scene.free_bytes) = (true, 280 << 10);
    assert_eq!(scene.pick(), None);
    scene.free_bytes = 400 << 10;
    assert_eq!(scene.pick(), Some((Action::Collect, vec![0, 1], 6)));
}
