//! Judges backups by the records of their jobs. Each schedule is judged by itself, so that the success of one
//! hides no failure of another.

use std::collections::{BTreeMap, BTreeSet};

use isochrone_base::Timestamp;

use crate::job::{Job, Kind, SUCCEEDED};
use crate::schedule::Schedule;

/// The state of a cluster's backups.
#[derive(Clone, Default)]
pub struct BackupHealth {
    /// The moment that the newest backup holds.
    pub last_success: Option<Timestamp>,
    /// The start of the newest backup that is listed as failed.
    pub last_failure: Option<Timestamp>,
    /// The start of the newest failed BACKUP statement whose data has had no backup since.
    pub failed_statement: Option<Timestamp>,
    /// By name.
    pub schedules: Vec<ScheduleHealth>,
    /// The jobs whose records must stay for these figures to hold.
    pub(crate) needed_jobs: BTreeSet<u64>,
}

/// The state of one schedule.
#[derive(Clone)]
pub struct ScheduleHealth {
    /// The schedule's name.
    pub name: String,
    /// The start of its newest failed backup, unless a later one into its directory has succeeded.
    pub failed: Option<Timestamp>,
    /// When the first backup that it lacks was, or will be, due.
    pub due: Timestamp,
}

/// Does this backup make up for one that has failed? An older release records no database.
fn replaces(success: &Job, failure: &Job) -> bool {
    let is_same_database =
        failure.database != 0 && failure.database == success.database && !failure.options.cluster;
    success.started > failure.started
        && (success.archive == failure.archive || success.options.cluster || is_same_database)
}

/// The last of these jobs for each directory.
fn by_directory<'a>(jobs: &[&'a Job]) -> BTreeMap<u64, &'a Job> {
    jobs.iter().map(|job| (job.archive, *job)).collect()
}

impl BackupHealth {
    /// Takes all stored jobs and schedules.
    pub fn of(jobs: &[Job], schedules: &[Schedule]) -> BackupHealth {
        let mut backups = Vec::from_iter(jobs.iter().filter(|job| job.kind() == Kind::Backup));
        backups.sort_by_key(|job| job.started);
        let successes = Vec::from_iter(backups.iter().copied().filter(|job| job.sqlstate == SUCCEEDED));
        let failures = Vec::from_iter(backups.iter().copied().filter(|job| job.is_failed_backup()));
        let [succeeded, failed] = [&successes, &failures].map(|jobs| by_directory(jobs));
        backups.reverse();
        let first = by_directory(&backups);

        let newest = successes.iter().max_by_key(|job| job.as_of);
        let mut needed_jobs = BTreeSet::from_iter(newest.map(|job| job.id));
        let judge = |schedule: &Schedule| {
            let [success, failure, first] =
                [&succeeded, &failed, &first].map(|jobs| jobs.get(&schedule.job.archive));
            let failure = failure.filter(|job| success.is_none_or(|success| success.started < job.started));
            needed_jobs.extend(success.or(first).into_iter().chain(failure).map(|job| job.id));
            let due = match success {
                Some(job) => schedule.due_after(job.started),
                None => first.map_or(schedule.next, |job| job.started),
            };
            ScheduleHealth {
                name: schedule.name.clone(),
                failed: failure.map(|job| job.started),
                due: due.max(schedule.first_due()),
            }
        };
        let schedules = schedules.iter().map(judge).collect();
        let failed_statement = failures.iter().rfind(|job| {
            job.options.full_since.is_none() && !succeeded.values().any(|success| replaces(success, job))
        });
        BackupHealth {
            last_success: newest.map(|job| job.as_of),
            last_failure: failures.last().map(|job| job.started),
            failed_statement: failed_statement.map(|job| job.started),
            schedules,
            needed_jobs,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A backup as it is read back from its record. Its id is its time.
    fn job(at: u64, archive: u64, database: u32, error: &str) -> Job {
        let (started, sqlstate) =
            (Timestamp::from_micros(at), if error.is_empty() { SUCCEEDED } else { "58030" });
        let (sqlstate, error) = (sqlstate.into(), error.into());
        let job =
            Job { id: at, started, as_of: started, archive, database, sqlstate, error, ..Job::default() };
        Job::decode(Some(job.encode())).unwrap()
    }

    #[test]
    fn each_schedule_is_judged_by_its_own_directory() {
        let schedules = [1, 2, 3].map(|archive| {
            let mut schedule = Schedule::default();
            (schedule.every_us, schedule.next, schedule.job.archive) =
                (10, Timestamp::from_micros(50), archive);
            schedule
        });
        let jobs = [job(11, 1, 5, ""), job(21, 1, 5, "full"), job(32, 2, 5, "full"), job(42, 2, 5, "")];
        let health = BackupHealth::of(&jobs, &schedules);
        let states = health.schedules.iter().map(|s| (s.failed.map(Timestamp::micros), s.due.micros()));
        assert_eq!(Vec::from_iter(states), [(Some(21), 20), (None, 50), (None, 50)]);
        assert_eq!(health.needed_jobs, [11, 21, 42].into());
    }

    #[test]
    fn only_a_later_backup_of_the_same_data_clears_a_failed_statement() {
        let clears =
            |other| BackupHealth::of(&[job(20, 1, 5, "full"), other], &[]).failed_statement.is_none();
        let mut of_cluster = job(30, 2, 6, "");
        of_cluster.options.cluster = true;
        let others = [job(10, 1, 5, ""), job(30, 2, 6, ""), job(30, 2, 5, ""), of_cluster];
        assert_eq!(others.map(clears), [false, false, true, true]);
    }
}
