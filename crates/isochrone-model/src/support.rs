//! Extended node leases (LV3 to LV8) as a model of their own: one holder, three supporters and one reader.
//!
//! The invariant: a lease that counts as over at T never reaches above T. Requests arrive late or never, one
//! renewal changes the supporters and may stay without an answer, and one supporter restarts. There are no
//! clocks. The model assumes that a restarted supporter's uptime bounds the promises that it has forgotten,
//! and that the meta range keeps T5.

const SUPPORTERS: usize = 3;
/// The supporters before and after the renewal, as bits.
const OLD: u8 = 0b111;
const NEW: u8 = 0b110;
/// Leases end at timestamps from 1 to this.
const END_MAX: u8 = 4;

/// A way to get it wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mistake {
    /// The holder's next process takes the recorded end for the end of the lease before (LV3).
    SuccessorTrustsRecord,
    /// One promise extends the lease (LV4).
    MinorityExtends,
    /// The reader asks nobody (LV5).
    ReaderTrustsRecord,
    /// One answer is enough for the reader (LV5).
    ReaderAsksTooFew,
    /// A supporter promises after it has answered the reader (LV6).
    PromiseAfterWithdrawal,
    /// A restarted supporter promises before its own lease has begun (LV7).
    WithdrawalForgotten,
    /// A restarted supporter counts as having promised nothing (LV7).
    PromiseForgotten,
    /// Only the old supporters count while the renewal has no answer (LV8).
    OnlyOldSupporters,
    /// The renewal records less than the old supporters have promised (LV8).
    RenewalBelowExtension,
}

/// What may happen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The holder asks for an extension.
    Ask,
    /// A supporter receives that request, and promises.
    Promise(usize),
    /// The holder counts the promises, and extends its lease.
    Extend,
    /// It sends the renewal.
    Propose,
    /// The renewal commits.
    Commit,
    /// The holder receives the answer.
    Confirm,
    /// The reader finds the record expired at this timestamp.
    Read(u8),
    /// A supporter answers the reader.
    Withdraw(usize),
    /// A supporter restarts.
    Restart(usize),
    /// Its own lease begins, above every read of the records.
    Begin(usize),
    /// The holder restarts, and all supporters answer its next process.
    Succeed,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Record {
    expires: u8,
    supporters: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Supporter {
    promised: u8,
    withdrawn: u8,
    is_starting: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    record: Record,
    supporters: [Supporter; SUPPORTERS],
    has_restarted: bool,
    /// The end of the lease, as its holder knows it.
    held: u8,
    /// The end that the latest request extends by one, and who has promised that.
    asked: u8,
    promises: u8,
    /// The end of the lease when the renewal was sent.
    renewal: Option<u8>,
    is_confirmed: bool,
    /// The reader's timestamp, and the supporters that it has found.
    read: Option<(u8, u8)>,
    /// Who has answered it with no promise above that.
    denials: u8,
    /// From where on somebody counts the lease as over.
    over_at: Option<u8>,
}

fn is_majority(nodes: u8, of: u8) -> bool {
    2 * (nodes & of).count_ones() > of.count_ones()
}

impl State {
    /// `None`: the step is not possible.
    fn after(mut self, step: Step, mistake: Option<Mistake>) -> Option<State> {
        let is = |m| mistake == Some(m);
        let read_at = self.read.map_or(0, |(at, _)| at);
        match step {
            Step::Ask if self.held < END_MAX => (self.asked, self.promises) = (self.held, 0),
            Step::Promise(n) => {
                let supporter = &mut self.supporters[n];
                (self.asked > supporter.withdrawn || is(Mistake::PromiseAfterWithdrawal)).then_some(())?;
                (!supporter.is_starting || is(Mistake::WithdrawalForgotten)).then_some(())?;
                supporter.promised = supporter.promised.max(self.asked + 1);
                self.promises |= 1 << n;
            }
            Step::Extend => {
                let agree = |set| match is(Mistake::MinorityExtends) {
                    true => self.promises & set != 0,
                    false => is_majority(self.promises, set),
                };
                let needs_new =
                    self.is_confirmed || (self.renewal.is_some() && !is(Mistake::OnlyOldSupporters));
                ((self.is_confirmed || agree(OLD)) && (!needs_new || agree(NEW))).then_some(())?;
                self.held = self.held.max(self.asked + 1);
            }
            Step::Propose if self.renewal.is_none() => self.renewal = Some(self.held),
            Step::Commit => {
                // It commits above the read (T5), and within the lease (LV1).
                let held = self.renewal.filter(|held| *held > read_at)?;
                let expires = if is(Mistake::RenewalBelowExtension) { self.record.expires } else { held };
                self.record = Record { expires, supporters: NEW };
            }
            Step::Confirm if self.record.supporters == NEW => self.is_confirmed = true,
            Step::Read(at) if self.read.is_none() && self.record.expires <= at => {
                self.read = Some((at, self.record.supporters));
                self.over_at = is(Mistake::ReaderTrustsRecord).then_some(at);
            }
            Step::Withdraw(n) => {
                let (at, set) = self.read?;
                self.supporters[n].withdrawn = at;
                self.denials |= u8::from(self.supporters[n].promised <= at) << n;
                if !is_majority(!self.denials, set) || (is(Mistake::ReaderAsksTooFew) && self.denials != 0) {
                    self.over_at = Some(at);
                }
            }
            Step::Restart(n) if !self.has_restarted => {
                let promised = if is(Mistake::PromiseForgotten) { 0 } else { self.supporters[n].promised };
                self.supporters[n] = Supporter { promised, withdrawn: 0, is_starting: true };
                self.has_restarted = true;
            }
            Step::Begin(n) if self.supporters[n].is_starting => {
                self.supporters[n] =
                    Supporter { withdrawn: read_at, is_starting: false, ..self.supporters[n] };
            }
            Step::Succeed => {
                let is_last = |end: &u8| {
                    let above = (0..SUPPORTERS).map(|n| u8::from(self.supporters[n].promised > *end) << n);
                    !is_majority(above.sum(), self.record.supporters) || is(Mistake::SuccessorTrustsRecord)
                };
                // The earlier process does nothing more, so only a wrong end is worth a state.
                let before = (self.record.expires..self.held).find(is_last)?;
                self.over_at = Some(before);
            }
            _ => return None,
        }
        Some(self)
    }
}

/// Searches all states. Answers how many there are, or the shortest way to a lease that outlasts its end.
pub fn search(mistake: Option<Mistake>) -> Result<usize, Vec<Step>> {
    let mut steps = vec![Step::Ask, Step::Extend, Step::Propose, Step::Commit, Step::Confirm, Step::Succeed];
    steps.extend((1..END_MAX).map(Step::Read));
    for n in 0..SUPPORTERS {
        steps.extend([Step::Promise(n), Step::Withdraw(n), Step::Restart(n), Step::Begin(n)]);
    }
    crate::shortest::search(
        State { record: Record { expires: 1, supporters: OLD }, held: 1, ..State::default() },
        &steps,
        |state, step| state.after(step, mistake),
        |state| state.over_at.is_some_and(|at| state.held > at),
    )
}

#[cfg(test)]
mod tests {
    use super::Mistake::*;
    use super::*;

    #[test]
    fn a_lease_that_is_over_stays_over() {
        let states = search(None).unwrap();
        println!("{states} states");
        assert!(states > 10_000, "{states}");
    }

    #[test]
    fn every_mistake_is_found() {
        for mistake in [
            SuccessorTrustsRecord,
            MinorityExtends,
            ReaderTrustsRecord,
            ReaderAsksTooFew,
            PromiseAfterWithdrawal,
            WithdrawalForgotten,
            PromiseForgotten,
            OnlyOldSupporters,
            RenewalBelowExtension,
        ] {
            let trace = search(Some(mistake)).expect_err(&format!("{mistake:?} is not found"));
            println!("{mistake:?}: {trace:?}");
        }
    }
}
