//! Chooses the centroids of lists by Lloyd's k-means algorithm on a sample. It works in short steps, between
//! which its caller lets others run.

use std::sync::Arc;

use isochrone_base::memory::{Account, Budget};

use super::distance::squared_distance;
use super::space::{Space, normalize, scramble};
use crate::Result;

const ITERATIONS: usize = 8;
/// The coordinates that one step compares.
const STEP_WORK: usize = 1 << 20;

/// The position of the centroid that is nearest to a point; the first of equal ones.
pub fn nearest<'a>(centroids: impl Iterator<Item = &'a [f32]>, point: &[f32]) -> Option<usize> {
    let distances = centroids.map(|centroid| squared_distance(centroid, point)).enumerate();
    distances.min_by(|a, b| a.1.total_cmp(&b.1)).map(|(at, _)| at)
}

/// A uniform sample of points, in random order.
pub struct Sample {
    space: Space,
    points: Vec<Vec<f32>>,
    capacity: usize,
    seen: u64,
    _memory: Account,
}

impl Sample {
    /// It keeps at most so many points, and no more than fit a quarter of a statement's memory.
    pub fn new(space: Space, wanted: usize, budget: &Arc<Budget>) -> Result<Sample> {
        let point_bytes = size_of::<Vec<f32>>() + size_of::<f32>() * space.width();
        let (capacity, mut memory) = (wanted.min(budget.share() / 4 / point_bytes).max(1), budget.account());
        // Training needs as much again at most.
        memory.grow(2 * capacity * point_bytes)?;
        Ok(Sample { space, points: Vec::new(), capacity, seen: 0, _memory: memory })
    }

    /// How many points it was offered.
    pub fn seen(&self) -> u64 {
        self.seen
    }

    /// Offers it the point of an entry, if that has one.
    pub fn add(&mut self, entry: &[u8]) {
        let Some(mut point) = self.space.point(entry) else { return };
        self.seen += 1;
        if let Some(kept) = self.points.get_mut((scramble(self.seen) % self.seen) as usize) {
            std::mem::swap(kept, &mut point);
        }
        if self.points.len() < self.capacity {
            self.points.push(point);
        }
    }
}

/// A run of k-means.
pub struct Training {
    space: Space,
    sample: Sample,
    centroids: Vec<Vec<f32>>,
    /// By centroid: how many points this iteration has given it, and their sum.
    members: Vec<(u64, Vec<f64>)>,
    assigned: usize,
    iteration: usize,
}

impl Training {
    /// Looks for so many centroids. It finds fewer if points are equal.
    pub fn new(sample: Sample, count: usize) -> Training {
        let (space, count) = (sample.space, count.min(sample.capacity.div_ceil(3)));
        let centroids = Vec::from_iter(sample.points.iter().take(count).cloned());
        let members = vec![(0, vec![0.0; space.width()]); centroids.len()];
        Training { space, sample, centroids, members, assigned: 0, iteration: 1 }
    }

    /// Does some of the work. False when none is left.
    pub fn step(&mut self) -> bool {
        let count = 1 + STEP_WORK / (self.centroids.len() * self.space.width()).max(1);
        for point in self.sample.points[self.assigned..].iter().take(count) {
            let Some(at) = nearest(self.centroids.iter().map(Vec::as_slice), point) else { return false };
            let (members, sums) = &mut self.members[at];
            sums.iter_mut().zip(point).for_each(|(sum, x)| *sum += f64::from(*x));
            *members += 1;
            self.assigned += 1;
        }
        if self.assigned == self.sample.points.len() {
            if self.iteration == ITERATIONS {
                return false;
            }
            self.move_centroids();
        }
        true
    }

    fn move_centroids(&mut self) {
        for (centroid, (members, sums)) in self.centroids.iter_mut().zip(&mut self.members) {
            let count @ 1.. = std::mem::take(members) else { continue };
            *centroid = sums.iter_mut().map(|sum| (std::mem::take(sum) / count as f64) as f32).collect();
            if self.space.is_spherical() {
                normalize(centroid);
            }
        }
        (self.assigned, self.iteration) = (0, self.iteration + 1);
    }

    /// Each centroid, and how many of all points that were offered are expected to be nearest to it.
    pub fn finish(self) -> Vec<(Vec<f32>, u64)> {
        let (seen, kept) = (self.sample.seen, self.sample.points.len() as u64);
        let expected = self.members.iter().map(|(members, _)| (members * seen).div_ceil(kept));
        self.centroids.into_iter().zip(expected).filter(|(_, expected)| *expected > 0).collect()
    }
}
