//! How many threads of each kind a node starts (ADR 61).

/// Most cores that a node can be told to plan for.
pub const CORES_MAX: usize = 1_024;

/// The numbers of threads for a machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Threads {
    /// The cores that they are meant for. Each has a thread for sessions, and one for calls of other nodes.
    pub cores: usize,
    /// Raft loops. Each sends its own frames to a peer, so there are no more than it takes.
    pub raft: usize,
    /// Apply workers. There are at least two, so that one read of the disk does not hold up all shards.
    pub apply: usize,
    /// Threads that compact tables.
    pub compaction: usize,
}

impl Threads {
    /// For so many cores; 0: for those that this process may use.
    pub fn for_cores(cores: usize) -> Threads {
        let cores = match cores {
            0 => std::thread::available_parallelism().map_or(1, |n| n.get()),
            cores => cores,
        };
        Threads {
            cores,
            raft: (cores / 4).clamp(1, 16),
            apply: (cores / 2).clamp(2, 64),
            compaction: (cores / 4).clamp(1, 8),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_grow_with_the_cores_up_to_a_bound() {
        let counts = |cores| {
            let Threads { raft, apply, compaction, .. } = Threads::for_cores(cores);
            (raft, apply, compaction)
        };
        assert_eq!([1, 2, 16, CORES_MAX].map(counts), [(1, 2, 1), (1, 2, 1), (4, 8, 4), (16, 64, 8)]);
        assert!(Threads::for_cores(0).cores > 0);
    }
}
