//! The control groups that this process is in, of version 1 and 2.

use std::path::{Path, PathBuf};

/// The directories of its own groups for a controller, and of all groups above them.
pub(crate) fn directories(controller: &str, read: &dyn Fn(&Path) -> Option<String>) -> Vec<PathBuf> {
    let [groups, mounts] =
        ["/proc/self/cgroup", "/proc/self/mountinfo"].map(|file| read(Path::new(file)).unwrap_or_default());
    let mut all = Vec::new();
    for line in groups.lines() {
        // number:controllers:path, without controllers in version 2.
        let Some((controllers, path)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(':'))
        else {
            continue;
        };
        let named = (!controllers.is_empty()).then_some(controller);
        if named.is_some() && !controllers.split(',').any(|c| c == controller) {
            continue;
        }
        for (root, point) in mounts.lines().filter_map(|mount| mounted(mount, named)) {
            // A namespace or a container may show a part of the tree only.
            let below = path.strip_prefix(root).unwrap_or("").trim_matches('/');
            let own = if below.split('/').any(|p| p == "..") { point.clone() } else { point.join(below) };
            all.extend(own.ancestors().take_while(|dir| dir.starts_with(&point)).map(Path::to_path_buf));
        }
    }
    all
}

/// Root and mount point, if the line is about this controller of version 1, or without one about version 2.
fn mounted<'a>(line: &'a str, controller: Option<&str>) -> Option<(&'a str, PathBuf)> {
    let (head, tail) = line.split_once(" - ")?;
    let mut tail = tail.split(' ');
    let (kind, options) = (tail.next()?, tail.nth(1)?);
    let counts = match controller {
        None => kind == "cgroup2",
        Some(controller) => kind == "cgroup" && options.split(',').any(|o| o == controller),
    };
    let mut head = head.split(' ').skip(3);
    counts.then_some((head.next()?, PathBuf::from(head.next()?)))
}
