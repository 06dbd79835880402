//! Nodes that lose everything, or go back to an old copy of their disk, and keep their identity.

use std::path::Path;
use std::time::Duration;

use isochrone_base::NodeId;
use isochrone_base::version::NEWEST;
use isochrone_env::Env;
use isochrone_env::fake::MemDisk;
use isochrone_node::datadir::{Flag, has_flag, set_flag};
use isochrone_shard::lifecycle::merge::RIGHT_HALF_LOST;
use isochrone_wal::Position;

use super::Fleet;
use crate::life::DIR;
use crate::world::Found;

/// SIM31. Longer than a node is down and a partition lasts.
const NOTICED_MAX: Duration = Duration::from_secs(25);

/// What a node's disk held after a power cut.
pub(super) struct Copy {
    node: NodeId,
    disk: MemDisk,
    log_end: Position,
}

impl Fleet {
    /// May this node lose what it holds? Answers its world.
    fn may_lose(&self, node: NodeId) -> Option<Env> {
        let is_new = |n: NodeId| self.world.machines[&n].version().has(NEWEST);
        let is_spare = self.is_complete()
            && self.rotting.is_empty()
            && self.world.founders().len() > 1
            && self.others_are_whole(node);
        self.life(node)
            .filter(|_| is_spare && self.world.nodes().into_iter().all(is_new))
            .map(|life| life.node.env.clone())
    }

    pub(crate) fn inject(&mut self, node: NodeId, disk: &MemDisk) {
        self.end(node, true);
        self.world.machines[&node].disk.restore(disk);
        self.mark_damaged(node);
    }

    /// As a server leaves its directory after damage.
    fn set_aside(&mut self, node: NodeId, env: &Env) {
        self.world.fault("refill", &[u64::from(node.0)]);
        self.inject(node, &MemDisk::new());
        for flag in [Flag::Amnesic, Flag::VoteRecovery] {
            set_flag(env, Path::new(DIR), flag, true).expect("the disk is new");
        }
    }

    pub(crate) fn refill(&mut self, node: NodeId) {
        if let Some(env) = self.may_lose(node) {
            self.set_aside(node, &env);
        }
    }

    /// Takes a copy of this node's disk, or puts the one back that was taken before.
    pub(crate) fn copy_or_restore(&mut self, node: NodeId) {
        self.copy.take_if(|copy| self.were_damaged.contains(&copy.node) || !self.world.is_present(copy.node));
        let node = self.copy.as_ref().map_or(node, |copy| copy.node);
        if self.may_lose(node).is_none() {
            return;
        }
        let known = self
            .moving()
            .filter(|life| life.node.id != node)
            .map(|life| life.node.cluster.witnessed(node))
            .min();
        if let Some(copy) = self.copy.take_if(|copy| Some(copy.log_end) < known) {
            self.world.fault("old copy", &[u64::from(node.0)]);
            self.inject(node, &copy.disk);
            self.restored = Some((node, self.now));
        } else if self.copy.is_none() {
            self.end(node, true);
            let disk = self.world.machines[&node].disk.fork();
            let log = crate::rot::contents(&disk, &self.world.options.tuning);
            self.copy = log.ok().map(|(report, _)| Copy { node, disk, log_end: report.end });
        }
    }

    /// Meanwhile the witnesses must not forget.
    pub(crate) fn runs_old_copy(&self) -> bool {
        self.restored.is_some()
    }

    /// SIM31; and starts nodes again that ask for it.
    pub(super) fn look_after_restored(&mut self) -> Result<(), Found> {
        if let Some((node, since)) = self.restored {
            if let Some(life) = self
                .life(node)
                .filter(|life| has_flag(&life.node.env, Path::new(DIR), Flag::Amnesic).unwrap_or(false))
            {
                life.look_again();
                self.restored = None;
            } else if self.now > since + NOTICED_MAX {
                return Err(Found::new("SIM31", format!("node {node} goes on with an old copy of its disk")));
            }
        }
        let asks = self.moving().map(|life| &life.node).find_map(|n| {
            Some((n.cluster.damage().or(n.cluster.restart().get())?.clone(), n.id, n.env.clone()))
        });
        match asks {
            Some((why, node, _)) if !self.were_damaged.contains(&node) => {
                return Err(Found::new("SIM31", format!("node {node} has lost nothing: {why}")));
            }
            Some((why, node, env)) if why == RIGHT_HALF_LOST => self.set_aside(node, &env),
            Some((_, node, _)) => self.end(node, false),
            None => {}
        }
        Ok(())
    }
}
