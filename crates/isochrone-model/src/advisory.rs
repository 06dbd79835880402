//! An advisory lock whose managers are replaced, as a model of its own (ADR 98).
//!
//! Two gateways have one session each. They take and release one exclusive lock, and may give up an attempt
//! at any step. The second gateway's lease begins at any time. Offers and releases are repeated, and several
//! offers compete. A lost table is one that no further step reaches. Waiters, clocks and the end of a lease
//! are not modelled.
//!
//! The sessions never hold the lock together (ADL1), and a finished release leaves nothing behind (ADL4).

const GENERATIONS: usize = 3;
/// Requests and releases of both sessions together.
const TOGGLES_MAX: u8 = 3;

/// A way to get it wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mistake {
    /// The primary's grant is enough (ADL6).
    GrantNotCopied,
    /// The primary's release is enough (ADL6).
    ReleaseNotCopied,
    /// A repeated release is applied (ADL7).
    LateReleaseApplied,
    /// A table goes on after it was copied (ADL8).
    NotSealed,
    /// A repeated offer takes the place of a table that is in use, or was lost (ADL8).
    InstalledAgain,
    /// A reclaim does not wait for every lease (ADL10).
    GatewaySkipped,
    /// A gateway accepts answers after its report (ADL11).
    AcceptsAfterReport,
    /// A reclaim leaves the record open (ADL11).
    NotClosed,
}

/// What may happen. Manager 0 is the primary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The second gateway's lease begins.
    Start,
    /// A gateway reads the record, and begins its attempt anew.
    Read(usize),
    /// A gateway's request reaches a manager.
    Deliver(usize, usize),
    /// A gateway has both answers.
    Finish(usize),
    /// A session asks for the lock, or gives up the lock or its request.
    Toggle(usize),
    /// An old release of a gateway reaches a present manager.
    RepeatRelease(usize, usize),
    /// A present manager's table is sealed, and its entries are offered.
    Seal(usize),
    /// The record is closed, and the running leases are listed.
    Close,
    /// A gateway reports what it holds.
    Report(usize),
    /// The reports are offered.
    Collect,
    /// A next manager takes the latest offer.
    Install(usize),
    /// The first, empty offer reaches a manager again.
    RepeatInstall(usize),
    /// The record names the next managers.
    Swap,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Gateway {
    has_lease: bool,
    generation: Option<u8>,
    reported: Option<u8>,
    wants: bool,
    /// The managers that have applied its request. `None`: the request is finished.
    applied: Option<[bool; 2]>,
}

impl Gateway {
    fn holds(&self) -> bool {
        self.wants && self.applied.is_none()
    }
}

/// Which sessions have an entry.
type Entries = [bool; 2];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    generation: u8,
    toggles: u8,
    is_closed: bool,
    /// The tables that serve, or are about to. A sealed one lives on as the offer.
    tables: [[Option<Entries>; 2]; GENERATIONS],
    gateways: [Gateway; 2],
    /// The gateways that are yet to report, and what the others hold.
    reclaim: Option<([bool; 2], Entries)>,
    offer: Option<Entries>,
}

impl State {
    fn is_broken(&self) -> bool {
        let present = self.tables[usize::from(self.generation)];
        let is_left = |g: usize| {
            let is_idle = !self.gateways[g].wants && self.gateways[g].applied.is_none();
            is_idle && present[0].is_some_and(|entries| entries[g])
        };
        self.gateways.iter().all(Gateway::holds) || (0..2).any(is_left)
    }

    /// `None`: the step is not possible.
    fn after(mut self, step: Step, mistake: Option<Mistake>) -> Option<State> {
        let (is, need) = (|m| mistake == Some(m), |holds: bool| holds.then_some(()));
        let present = usize::from(self.generation);
        match step {
            Step::Start => self.gateways[1].has_lease = true,
            Step::Read(g) => {
                let gateway = &mut self.gateways[g];
                need(gateway.has_lease && !self.is_closed && gateway.applied.is_some())?;
                (gateway.generation, gateway.applied) = (Some(self.generation), Some([false; 2]));
            }
            Step::Deliver(g, m) => {
                let Gateway { generation, wants, applied, .. } = &mut self.gateways[g];
                let (entries, applied) =
                    (self.tables[usize::from((*generation)?)][m].as_mut()?, applied.as_mut()?);
                need(!*wants || if m == 0 { !entries[1 - g] } else { applied[0] })?;
                (entries[g], applied[m]) = (*wants, true);
            }
            Step::Finish(g) => {
                let gateway = &mut self.gateways[g];
                let [primary, secondary] = gateway.applied.take()?;
                let skips =
                    is(if gateway.wants { Mistake::GrantNotCopied } else { Mistake::ReleaseNotCopied });
                need(primary && (secondary || skips))?;
                need(gateway.generation > gateway.reported || is(Mistake::AcceptsAfterReport))?;
            }
            Step::Toggle(g) => {
                need(self.toggles < TOGGLES_MAX && self.gateways[g].has_lease)?;
                self.toggles += 1;
                let gateway = &mut self.gateways[g];
                (gateway.wants, gateway.applied) = (!gateway.wants, Some([false; 2]));
            }
            Step::RepeatRelease(g, m) => {
                need(is(Mistake::LateReleaseApplied))?;
                self.tables[present][m].as_mut()?[g] = false;
            }
            Step::RepeatInstall(m) => {
                need(is(Mistake::InstalledAgain))?;
                self.tables[0][m] = Some([false; 2]);
            }
            Step::Seal(_) | Step::Close if present + 1 == GENERATIONS => return None,

            Step::Seal(m) => {
                self.offer = Some(self.tables[present][m]?);
                self.tables[present][m].take_if(|_| !is(Mistake::NotSealed));
            }
            Step::Close => {
                self.is_closed = !is(Mistake::NotClosed);
                self.reclaim = Some((self.gateways.map(|gateway| gateway.has_lease), [false; 2]));
            }
            Step::Report(g) => {
                let (awaited, entries) = self.reclaim.as_mut().filter(|(awaited, _)| awaited[g])?;
                (awaited[g], entries[g]) = (false, self.gateways[g].holds());
                self.gateways[g].reported = Some(self.generation);
            }
            Step::Collect => {
                let (awaited, entries) = self.reclaim.take()?;
                need(awaited == [false; 2] || is(Mistake::GatewaySkipped))?;
                self.offer = Some(entries);
            }
            Step::Install(m) => _ = self.tables.get_mut(present + 1)?[m].get_or_insert(self.offer?),
            Step::Swap => {
                need(self.tables.get(present + 1)?.iter().all(Option::is_some))?;
                self = State {
                    generation: self.generation + 1,
                    is_closed: false,
                    reclaim: None,
                    offer: None,
                    ..self
                };
            }
        }
        // Tables that nobody can reach any more would only multiply the states.
        for old in (0..self.generation).filter(|old| self.gateways.iter().all(|g| g.generation != Some(*old)))
        {
            self.tables[usize::from(old)] = [None; 2];
        }
        Some(self)
    }
}

/// Searches all states. Answers how many there are, or the shortest way to one that is broken.
pub fn search(mistake: Option<Mistake>) -> Result<usize, Vec<Step>> {
    use Step::*;
    let mut steps = vec![Start, Close, Collect, Swap];
    for n in 0..2 {
        steps.extend([Read, Finish, Toggle, Seal, Report, Install, RepeatInstall].map(|step| step(n)));
        steps.extend((0..2).flat_map(|m| [Deliver(n, m), RepeatRelease(n, m)]));
    }
    let mut start = State::default();
    (start.tables[0], start.gateways[0].has_lease) = ([Some([false; 2]); 2], true);
    crate::shortest::search(start, &steps, |state, step| state.after(step, mistake), State::is_broken)
}

#[cfg(test)]
mod tests {
    use super::Mistake::*;
    use super::*;

    #[test]
    fn a_lock_has_one_holder_and_is_never_left_behind() {
        let states = search(None).unwrap();
        println!("{states} states");
        assert!(states > 10_000, "{states}");
    }

    #[test]
    fn every_mistake_is_found() {
        let of_tables = [GrantNotCopied, ReleaseNotCopied, LateReleaseApplied, NotSealed, InstalledAgain];
        for mistake in of_tables.into_iter().chain([GatewaySkipped, AcceptsAfterReport, NotClosed]) {
            let trace = search(Some(mistake)).expect_err(&format!("{mistake:?} is not found"));
            println!("{mistake:?}: {trace:?}");
        }
    }
}
