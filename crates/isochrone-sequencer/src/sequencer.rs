//! The sequencer: at the leader, it evaluates the waiting batches into one entry, logs that, and answers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use isochrone_base::{Bytes, bank, version};
use isochrone_kv::Error;
use isochrone_kv::sequence::{Rows, head};
use tokio::sync::{mpsc, oneshot};

use crate::answers::AnswerSlot;
use crate::calls::{Batch, Reply};
use crate::draft::Draft;
use crate::machine::Machine;
use crate::sequence::{Mode, RETRY_PAUSE, Sequence};
use crate::window::Window;

/// No further request is evaluated into an entry that has taken so long. The rest of a batch goes back to its gateway, behind urgent requests.
const ENTRY_TIME: Duration = Duration::from_millis(100);
/// No further request of a batch is evaluated when its answers have this size.
const ANSWERS_BYTES: usize = 8 << 20;

/// A batch that waits for the sequencer. Dropping it tells its gateway to ask again.
pub(crate) type Arrival = (Batch, oneshot::Sender<Reply>);

/// A batch whose number was admitted.
struct Begun {
    requests: VecDeque<Bytes>,
    answers: Vec<Bytes>,
    answers_bytes: usize,
    slot: AnswerSlot,
    reply: oneshot::Sender<Reply>,
}

impl Begun {
    fn answer(&mut self, answer: Bytes) {
        self.answers_bytes += answer.len();
        self.answers.push(answer);
        if self.answers_bytes >= ANSWERS_BYTES {
            self.requests.clear();
        }
    }
}

pub(crate) struct Sequencer<M> {
    sequence: Arc<Sequence>,
    machine: M,
    arrivals: mpsc::Receiver<Arrival>,
    /// The arrival that ended a wait.
    next: Option<Arrival>,
    /// The batch that the last entry had no room for, or whose request is unfinished.
    begun: Option<Begun>,
    /// That request waits for [`Machine::resume`].
    awaits_answer: bool,
    /// The last entry that it wrote.
    head: u64,
}

impl<M: Machine> Sequencer<M> {
    pub(crate) fn new(sequence: Arc<Sequence>, machine: M, arrivals: mpsc::Receiver<Arrival>) -> Self {
        Sequencer { sequence, machine, arrivals, next: None, begun: None, awaits_answer: false, head: 0 }
    }

    /// It rests while another node leads, and until the sequence is used for the first time. It listens to
    /// the signal before it looks, so it misses no change (SEQ6).
    pub(crate) async fn run(mut self) {
        let (signal, is_resident) = (self.sequence.signal.clone(), self.sequence.mode == Mode::Resident);
        loop {
            let changed = signal.notified();
            let is_used = |rows: &Arc<dyn Rows>| self.next.is_some() || is_resident && head(&**rows) != Ok(0);
            if let Some(rows) = self.sequence.rows_at_leader().filter(is_used) {
                let Err(error) = self.lead(rows).await;
                tracing::debug!(%error, "the sequencer has stopped");
                (self.next, self.begun, self.awaits_answer) = (None, None, false);
                while self.arrivals.try_recv().is_ok() {}
                self.sequence.env.timer.sleep(RETRY_PAUSE).await;
                continue;
            }
            self.next = None;
            tokio::select! {
                biased;
                arrival = self.arrivals.recv() => self.next = arrival,
                () = changed, if !bank::has("resting-sequencer-ignores-its-signal") => {}
            }
        }
    }

    async fn lead(&mut self, rows: Arc<dyn Rows>) -> Result<std::convert::Infallible, Error> {
        let sequence = self.sequence.clone();
        let has_memory = std::mem::replace(&mut self.head, head(&*rows)?) > 0;
        if self.head == 0 && sequence.mode == Mode::Resident {
            // A shard of its own, so that tables and their load do not move or split it.
            sequence.store.split_at(vec![sequence.key.clone()]).await?;
        }
        // SEQ3.
        let mut draft = Draft::new(rows);
        if !(has_memory && bank::has("sequencer-keeps-its-memory")) {
            self.machine.start(&mut draft, sequence.now())?;
        }
        self.log(draft).await?;
        loop {
            let rows = sequence.rows_at_leader().filter(|rows| head(&**rows) == Ok(self.head));
            let mut draft = Draft::new(rows.ok_or(Error::Unavailable("another node has led".into()))?);
            let mut replies = self.evaluate(&mut draft)?;
            let due = self.machine.finish(&mut draft, sequence.now())?;
            if bank::has("answered-before-applied") {
                replies.drain(..).for_each(|(to, reply)| drop(to.send(reply)));
            }
            if draft.bytes() > 0 {
                self.log(draft).await?;
            } else {
                drop(draft);
            }
            // SEQ2.
            for (to, mut reply) in replies {
                if let Reply::Done(head, _) = &mut reply {
                    *head = self.head;
                }
                let _gateway_may_have_left = to.send(reply);
            }
            if self.begun.is_some() || self.next.is_some() || self.machine.is_unfinished() {
                tokio::task::yield_now().await;
            } else if self.arrivals.is_empty() {
                tokio::select! {
                    biased;
                    arrival = self.arrivals.recv() => self.next = arrival,
                    () = sequence.env.timer.sleep(due.saturating_sub(sequence.now())) => {}
                }
            }
        }
    }

    async fn log(&mut self, draft: Draft) -> Result<(), Error> {
        let (sequence, number) = (self.sequence.key.clone(), self.head + 1);
        self.sequence.sequences().append(draft.into_entry(sequence, number)).await?;
        self.head = number;
        Ok(())
    }

    /// Fills an entry. Returns the replies that wait for it.
    fn evaluate(&mut self, draft: &mut Draft) -> Result<Vec<(oneshot::Sender<Reply>, Reply)>, Error> {
        let mut replies = Vec::new();
        if self.machine.is_unfinished() {
            let Some(answer) = self.machine.resume(draft)? else { return Ok(replies) };
            if std::mem::take(&mut self.awaits_answer)
                && let Some(begun) = &mut self.begun
            {
                begun.answer(answer);
            }
            // The entry ends here, so that background work gets its turn between two such requests.
            return Ok(replies);
        }
        let ends = self.sequence.now() + ENTRY_TIME;
        loop {
            if let Some(done) = self.begun.take_if(|begun| begun.requests.is_empty()) {
                if self.sequence.store.has_version(version::STORED_ANSWERS)
                    && !bank::has("answers-not-stored")
                {
                    done.slot.write(draft, &done.answers);
                }
                replies.push((done.reply, Reply::Done(0, done.answers)));
            }
            if draft.bytes() >= self.sequence.mode.entry_bytes()
                || (self.begun.is_none() && self.sequence.now() > ends)
            {
                return Ok(replies);
            }
            let Some(begun) = &mut self.begun else {
                let Some((batch, reply)) = self.next.take().or_else(|| self.arrivals.try_recv().ok()) else {
                    return Ok(replies);
                };
                // SEQ4.
                let mut window = Window::read(draft, batch.gateway)?;
                let slot = AnswerSlot::of(&batch, self.sequence.mode.answer_slots());
                if batch.number > 0 && (window.admit(batch.number) || bank::has("repeated-batch-runs-again"))
                {
                    window.write(draft, batch.gateway);
                    let requests = batch.requests.into();
                    self.begun = Some(Begun { requests, answers: Vec::new(), answers_bytes: 0, slot, reply });
                } else if let Some(answers) = slot.read(draft)? {
                    replies.push((reply, Reply::Done(0, answers)));
                } else {
                    replies.push((reply, Reply::Repeated(window.highest)));
                }
                continue;
            };
            // The clock is read after the request has arrived, so no time counts from before it was sent.
            let (request, now) = (begun.requests.pop_front().unwrap_or_default(), self.sequence.now());
            match self.machine.evaluate(draft, request, now)? {
                Some(answer) if now > ends => {
                    begun.answer(answer);
                    begun.requests.clear();
                }
                Some(answer) => begun.answer(answer),
                None => {
                    self.awaits_answer = true;
                    return Ok(replies);
                }
            }
        }
    }
}
